// What this replica did in the last minutes: GET /activity.

import { useAnswer } from "./answer.js";
import { html, useState } from "./dom.js";
import { Graph } from "./graph.js";
import { duration, latency, perSecond } from "./words.js";

const ASK_EACH_MS = 5_000;

export function Traffic() {
  const { body, refused, at } = useAnswer("activity", "", ASK_EACH_MS);
  const [time, look] = useState(null); // the selected moment, which stays selected while new samples arrive
  if (!body) return html`
    <section class="card" aria-label="Requests"><h2>Requests</h2>
      <p class="dim">${refused ? `The graphs cannot be shown now: ${refused.message}.` : "Loading …"}</p></section>`;
  const count = body.requests.length, everyMs = body.every_seconds * 1_000;
  const newest = Date.parse(body.at);
  const timeOf = (place) => newest - (count - 1 - place) * everyMs;
  const place = time === null ? null : Math.max(0, count - 1 - Math.round((newest - time) / everyMs));
  const shared = {
    everySeconds: body.every_seconds, timeOf, place, isFresh: !refused,
    point: (next) => look(next === null ? null : timeOf(next)),
  };
  return html`
    <section class="card" aria-label="Requests">
      <h2>Requests</h2>
      <p class="dim">Requests to this replica (${body.node_id}) only.</p>
      ${refused && html`<p class="refused">The graphs are not being updated: ${refused.message}.</p>`}
      ${!count ? html`<p class="dim">The replica has just started. The first values appear within ${duration(body.every_seconds)}.</p>` : html`
        <div class="graphs">
          <${Graph} title="Requests" format=${perSecond} least=${1} ...${shared} lines=${[{ label: "all", values: body.requests }]} />
          <${Graph} title="Errors" format=${perSecond} least=${1} ...${shared}
            lines=${[{ label: "failed (5xx)", values: body.errors }, { label: "refused (4xx)", values: body.refused }]} />
          <${Graph} title="Response time" format=${latency} least=${1} ...${shared}
            lines=${[{ label: "p99", values: body.p99_ms }, { label: "median", values: body.p50_ms }]} />
        </div>`}
    </section>`;
}
