// Charts of the last hour of a service, by version. `history` is the answer of GET /services/NAME/traffic/history.

import { useAnswer } from "./answer.js";
import { path } from "./api.js";
import { html, useState } from "./dom.js";
import { Graph } from "./graph.js";
import { troubleOf } from "./states.js";
import { versionName } from "./verdicts.js";
import { capitalized, duration, exactTime, latency, minuteOf, naturally, percent, perSecond, plural } from "./words.js";

const ASK_EACH_MS = 10_000; // as often as the replicas share their counts
const LEAST_STEPS = 11; // so that the first minutes are not squeezed into a corner
const MAX_LINES = 6;
const FIRST_MARKS = 4;
const SIGNS = { version: "▲", policy: "◆", outage: "■" };

// least: the lowest top of the scale.
const LISTED = { field: "listed", title: "Listed instances", least: 2, format: (count) => count.toLocaleString("en") };
const OF_CALLS = [
  { field: "calls_per_second", title: "Calls", least: 1, format: perSecond },
  { field: "error_ratio", title: "Errors", least: 0.01, format: percent },
  { field: "p95_ms", title: "p95 latency", least: 1, format: latency },
];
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

function Marks({ marks, place }) {
  const [isWhole, setWhole] = useState(false);
  const item = ({ at, until, kind, sign, text, from, to }) => html`
    <li data-kind=${kind} data-pointed=${place !== null && from <= place && place <= to}>
      <i aria-hidden="true">${sign}</i>
      <time datetime=${at} title=${exactTime(at)}>${minuteOf(at)}${kind === "outage" && (until ? `, for ${duration((Date.parse(until) - Date.parse(at)) / 1_000)}` : " until now")}</time>
      <span>${text}</span>
    </li>`;
  return html`
    <ol class="marks" aria-label="Events in the charts">${marks.slice(0, isWhole ? undefined : FIRST_MARKS).map(item)}</ol>
    ${marks.length > FIRST_MARKS && html`<button type="button" onClick=${() => setWhole(!isWhole)}>${isWhole ? "Show less" : `Show all ${marks.length}`}</button>`}`;
}

// answer: the result of useLastHour(). charted: of chartedOf(). styleOf: of useLineStyles().
export function LastHour({ answer, charted, styleOf }) {
  const [time, look] = useState(null); // the selected moment, which stays selected while new steps arrive
  if (!charted.length) return null;
  const { since, step_seconds: everySeconds, known_since: knownSince, versions, marks: events } = answer.body;
  const trouble = troubleOf(answer);
  const stepMs = everySeconds * 1_000;
  const steps = [...charted[0].listed.keys()];
  const stepOf = (at) => Math.min(steps.length - 1, Math.max(0, Math.floor((at - Date.parse(since)) / stepMs)));
  // The charts begin with the first thing that there is to show.
  const active = steps.findIndex((step) => charted.some((series) => isActive(series, step)));
  const first = Math.min(Math.max(0, active), ...events.map((one) => stepOf(Date.parse(one.at))));
  const count = steps.length - first;
  const placeOf = (at) => Math.max(0, stepOf(at) - first);
  const timeOf = (place) => Date.parse(since) + (first + place) * stepMs;
  const marks = events.map((one) => {
    const from = placeOf(Date.parse(one.at));
    const to = one.kind !== "outage" ? from : one.until ? placeOf(Date.parse(one.until)) : count - 1;
    return { ...one, from, to, sign: SIGNS[one.kind] ?? "●" };
  });
  marks.reverse().sort((a, b) => Date.parse(b.at) - Date.parse(a.at));

  const place = time === null ? null : placeOf(time);
  const point = (next) => look(next === null ? null : timeOf(next));
  const shared = { everySeconds, timeOf, place, point, marks, leastSamples: LEAST_STEPS, isFresh: !trouble };
  const isCalled = (step) => charted.some((series) => hasCalls(series, step));
  const hasAnyCalls = steps.some(isCalled);
  const hasGivenUp = charted.some((series) => series.given_up_ratio?.some(Boolean));
  // The first few calls of a step say little, so they are left out until half of it is over.
  const ageMs = (Date.parse(answer.headers.get("Date")) || answer.heardAt) - timeOf(count - 1);
  const isTooYoung = ageMs < stepMs / 2 && isCalled(steps.length - 2);
  const graph = ({ field, ...chart }) => {
    const newest = count - (isTooYoung && field !== LISTED.field ? 2 : 1);
    const lines = charted.map((series) => ({
      label: versionName(series.version),
      style: styleOf(series.version),
      values: series[field].slice(first).fill(null, newest + 1),
    }));
    return html`<${Graph} key=${field} lines=${lines} missing="no data" ...${chart} ...${shared} newest=${newest} />`;
  };
  const notes = [
    !hasAnyCalls && "No caller has reported a call.",
    Date.parse(knownSince) > Date.parse(since) && `This replica has no figures from before ${minuteOf(knownSince)}.`,
    versions.length > charted.length && `The charts leave out ${plural(versions.length - charted.length, "version")}.`,
  ].filter(Boolean);
  return html`
    <section class="card last-hour" aria-label="The last hour">
      <h2>The last hour</h2>
      ${trouble && html`<p class="refused">${capitalized(trouble)}, so the charts may be out of date.</p>`}
      <div class="graphs">${graph(LISTED)}${hasAnyCalls && OF_CALLS.map(graph)}${hasGivenUp && graph(GIVEN_UP)}</div>
      ${marks.length > 0 && html`<${Marks} marks=${marks} place=${place} />`}
      ${notes.length > 0 && html`<p class="usage-notes">${notes.join(" ")}</p>`}
    </section>`;
}
