// Charts of the last hour: of a service by version, and of all services together.
// `history` is the answer of GET /services/NAME/traffic/history.

import { useAnswer } from "./answer.js";
import { path } from "./api.js";
import { Charts } from "./chart.js";
import { html, useState } from "./dom.js";
import { may, maySeeAny } from "./session.js";
import { troubleOf } from "./states.js";
import { versionName } from "./verdicts.js";
import { capitalized, duration, exactTime, latency, minuteOf, naturally, percent, perSecond, plural } from "./words.js";

const ASK_EACH_MS = 10_000; // as often as the replicas share their counts
const RANGES = [5, 15, 60];
const MAX_LINES = 6;
const SIGNS = { version: "▲", policy: "◆", outage: "■" };

// least: the lowest top of the scale.
const LISTED = { field: "listed", title: "Listed instances", least: 2, format: (count) => count.toLocaleString("en") };
const CALLS = { field: "calls_per_second", title: "Calls", least: 1, format: perSecond };
const ERRORS = { field: "error_ratio", title: "Errors", least: 0.01, format: percent };
const P95 = { field: "p95_ms", title: "p95 latency", least: 1, format: latency };
const GIVEN_UP = { field: "given_up_ratio", title: "Given up", least: 0.01, format: percent };

export const useLastHour = (name, changes) =>
  useAnswer(name && path("services", name, "traffic", "history"), changes, ASK_EACH_MS, { isCostly: true });

const hasCalls = (series, step) => series.calls_per_second[step] > 0;
const isActive = (series, step) => series.listed[step] > 0 || hasCalls(series, step);

// The versions that get a line: the canary, then those that were there last, then those with the most calls.
export function chartedOf(history, canary) {
  const ranked = (history?.versions ?? []).map((series) => {
    const last = series.listed.findLastIndex((_, step) => isActive(series, step));
    const calls = series.calls_per_second.reduce((sum, rate) => sum + rate, 0);
    return { series, last: series.version === canary?.version ? series.listed.length : last, calls };
  });
  ranked.sort((a, b) => b.last - a.last || b.calls - a.calls);
  const charted = ranked.slice(0, MAX_LINES).map((one) => one.series);
  return charted.sort((a, b) => naturally(a.version, b.version));
}

// One line: the event under the cursor, or else the newest.
function Marks({ marks, time }) {
  const [isWhole, setWhole] = useState(false);
  const isPointed = ({ from, to }) => from <= time && time <= to;
  const item = ({ at, until, kind, sign, text, ...steps }) => html`
    <li data-kind=${kind} data-pointed=${isPointed(steps)}>
      <i aria-hidden="true">${sign}</i>
      <time datetime=${at} title=${exactTime(at)}>${minuteOf(at)}${kind === "outage" && (until ? `, for ${duration((Date.parse(until) - Date.parse(at)) / 1_000)}` : " until now")}</time>
      <span>${text}</span>
    </li>`;
  return html`
    <ol class="marks" aria-label="Events in the charts">${(isWhole ? marks : [marks.find(isPointed) ?? marks[0]]).map(item)}</ol>
    ${marks.length > 1 && html`<button type="button" onClick=${() => setWhole(!isWhole)}>${isWhole ? "Show less" : `Show all ${marks.length}`}</button>`}`;
}

// all: the series of the answer that are drawn. charts: as for Charts. notes: sentences, or false.
// youngMs: the first few calls of a step say little, so they are left out for this time.
function Hour({ title, answer, all, charts, notes, youngMs }) {
  const { since, step_seconds: stepSeconds, known_since: knownSince, marks: events = [] } = answer.body;
  const trouble = troubleOf(answer);
  const stepMs = stepSeconds * 1_000;
  const last = all[0].calls_per_second.length - 1;
  const lastMs = Date.parse(since) + last * stepMs;
  const stepAt = (at) => Math.min(lastMs, Math.floor(Date.parse(at) / stepMs) * stepMs);
  const marks = events.toReversed().map((one) => {
    const to = one.kind !== "outage" ? stepAt(one.at) : one.until ? stepAt(one.until) : lastMs;
    return { ...one, from: stepAt(one.at), to, sign: SIGNS[one.kind] ?? "●" };
  });
  const ageMs = (Date.parse(answer.headers.get("Date")) || answer.heardAt) - lastMs;
  const isTooYoung = ageMs < youngMs && all.some((series) => hasCalls(series, last - 1));
  const settled = (chart) => {
    if (!isTooYoung || chart.field === LISTED.field) return chart;
    const lines = chart.lines.map((line) => ({ ...line, values: line.values.with(last, null) }));
    return { ...chart, lines, isLastHidden: true };
  };
  const told = [
    !all.some((series) => series.calls_per_second.some(Boolean)) && "No caller has reported a call.",
    Date.parse(knownSince) > Date.parse(since) && `This replica has no data before ${minuteOf(knownSince)}.`,
    ...notes,
  ].filter(Boolean);
  const below = (time) => html`
    ${trouble && html`<p class="refused">${capitalized(trouble)}, so the charts may be out of date.</p>`}
    <div class="charts-foot">
      ${marks.length > 0 && html`<${Marks} marks=${marks} time=${time} />`}
      ${told.length > 0 && html`<p class="dim">${told.join(" ")}</p>`}
    </div>`;
  return html`
    <${Charts} ...${{ title, lastMs, stepMs, marks, below }} charts=${charts.map(settled)} ranges=${RANGES} isFresh=${!trouble} />`;
}

// answer: the result of useLastHour(). charted: of chartedOf(). styleOf: of useLineStyles().
export function LastHour({ answer, charted, styleOf }) {
  if (!charted.length) return null;
  const has = ({ field }) => charted.some((series) => series[field]?.some(Boolean));
  const kinds = [...(has(CALLS) ? [CALLS, ERRORS, P95] : []), ...[GIVEN_UP].filter(has), LISTED];
  const line = (field) => (series) => ({
    label: versionName(series.version),
    style: styleOf(series.version),
    values: series[field],
  });
  const charts = kinds.map((kind) => ({ ...kind, lines: charted.map(line(kind.field)) }));
  const leftOut = answer.body.versions.length - charted.length;
  const notes = [leftOut > 0 && `The charts leave out ${plural(leftOut, "version")}.`];
  return html`<${Hour} title="Traffic" ...${{ answer, charts, notes }} all=${charted} youngMs=${30_000} />`;
}

// The sum of the services that the token may see: GET /traffic/history.
export function AllCalls() {
  const answer = useAnswer(maySeeAny() && "traffic/history", "", ASK_EACH_MS, { isCostly: true });
  const total = answer.body;
  if (!total) return null;
  const line = (label, { field }) => ({ label, values: total[field] });
  const charts = [
    { ...CALLS, lines: [line("reported by callers", CALLS)] },
    { ...ERRORS, lines: [line("failed", ERRORS), line("given up", GIVEN_UP)] },
  ];
  const title = may("discover") ? "Calls to all services" : "Calls to your services";
  return html`<${Hour} ...${{ title, answer, charts }} all=${[total]} notes=${[]} youngMs=${15_000} />`;
}
