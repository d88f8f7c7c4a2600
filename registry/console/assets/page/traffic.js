// The requests that this replica has answered in the last minutes: GET /activity.

import { useAnswer } from "./answer.js";
import { Charts } from "./chart.js";
import { html } from "./dom.js";
import { latency, perSecond } from "./words.js";

const ASK_EACH_MS = 5_000;
const TITLE = "Requests to this replica";

export function Traffic() {
  const { body, refused } = useAnswer("activity", "", ASK_EACH_MS);
  const trouble = refused && html`<p class="refused">The charts are not being updated: ${refused.message}.</p>`;
  if (!body) return trouble;
  const chart = (title, format, lines) => ({
    title,
    format,
    least: 1,
    lines: Object.entries(lines).map(([label, values]) => ({ label, values })),
  });
  const charts = [
    chart("Requests", perSecond, { all: body.requests }),
    chart("Errors", perSecond, { "failed (5xx)": body.errors, "refused (4xx)": body.refused }),
    chart("Response time", latency, { p99: body.p99_ms, median: body.p50_ms }),
  ];
  return html`
    <${Charts} title=${TITLE} charts=${charts} lastMs=${Date.parse(body.at)} stepMs=${body.every_seconds * 1_000}
      ranges=${[5, 15]} isFresh=${!refused} below=${() => trouble} />`;
}
