// The last changes of a service or of one of its instances: GET /services/{name}/history.

import { useAnswer } from "./answer.js";
import { path } from "./api.js";
import { html, useState } from "./dom.js";
import { link } from "./router.js";
import { Mark, Since, address, causeText } from "./words.js";

const FIRST = 10;
const MAX_CHANGES = 50; // the registry keeps this many for each service
const LEVELS = {
  healthy: "ok", unhealthy: "bad", starting: "calm", draining: "calm", "": "warn",
  "breaker:open": "bad", "breaker:half_open": "warn", "breaker:forced_open": "warn", "breaker:closed": "ok",
  "leader:elected": "ok", "leader:none": "warn", "failover:on": "warn", "failover:off": "calm",
};
const WORDS = { "": "gone", "leader:none": "no leader", draining: "drained", "breaker:disabled": "breaker forced closed", "breaker:monitor": "breaker would open" };

// [level, new state, cause] of a line of the history. The cause of a policy change ("policy replaced by …") begins with the new state.
export function changeOf({ to, cause }) {
  if (to.startsWith("policy:")) return ["calm", cause.split(/[ :]/, 2).join(" "), cause.replace(/^\S+ \w+:? ?/, "")];
  if (to.startsWith("failover:")) return [LEVELS[to], cause, ""];
  return [LEVELS[to] ?? "calm", WORDS[to] ?? to.replace(/[:_]/g, " "), causeText(cause)];
}

// state: see useAnswer(). of: selects the lines to show; by default all.
export function History({ name, state, of = () => true }) {
  const { body, refused } = useAnswer(path("services", name, "history"), state);
  const [isWhole, setWhole] = useState(false);
  const lines = (body?.history ?? []).filter(of);
  const isFull = body?.history.length === MAX_CHANGES;
  const isShared = (line) => lines.some((other) => other.host === line.host && other.port === line.port && other.service_id !== line.service_id);
  return html`
    <section class="card" aria-label="History">
      <h2>History</h2>
      ${refused && html`<p class="refused">The history cannot be shown now: ${refused.message}.</p>`}
      ${!lines.length && !refused && html`<p class="dim">${!body ? "Loading …" : isFull ? "None of the service's last 50 changes concerns this instance." : "No changes are recorded."}</p>`}
      <ol class="history">${lines.slice(0, isWhole ? undefined : FIRST).map((line) => {
        const [level, word, cause] = changeOf(line);
        return html`
        <li key=${`${line.index} ${line.service_id} ${line.host} ${line.port} ${line.to}`}>
          <${Since} time=${line.at} />
          <${Mark} level=${level}>${word}<//>
          ${line.service_id && html`<a href=${link(["services", name, line.service_id])}>${address(line)}</a>`}
          <span class="dim">${isShared(line) && `${line.service_id} · `}${cause}</span>
        </li>`;
      })}</ol>
      ${lines.length > FIRST && html`
        <button type="button" onClick=${() => setWhole(!isWhole)}>${isWhole ? "Show less" : `Show all ${lines.length}`}</button>`}
      ${isWhole && isFull && html`<p class="dim">Older changes are in the logs of the replicas.</p>`}
    </section>`;
}
