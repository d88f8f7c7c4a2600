// The versions of a service side by side, as in `registry canary`. The registry judges them; this page never does.
// `traffic` is the answer of GET /services/NAME/traffic.

import { useAnswer } from "./answer.js";
import { path } from "./api.js";
import { Errors, levelBeside } from "./callers.js";
import { catalog } from "./catalog.js";
import { LineSample } from "./chart.js";
import { html, useMemo, useState } from "./dom.js";
import { ignoringText, ReleaseButtons, trafficPath } from "./release.js";
import { troubleOf } from "./states.js";
import { isBadVerdict, verdictOf, versionName } from "./verdicts.js";
import { capitalized, duration, Fraction, latency, Mark, naturally, percent, plural } from "./words.js";

const ASK_EACH_MS = 3_000;
const LEAST_MS = 500;
const INSTANCES_EACH_MS = 10_000; // as often as the replicas share their counts
const ALL_EACH_MS = 5_000;
const MAX_INSTANCES = 5_000; // the registry's limit
const FIRST_ROWS = 6;

const whyOutdated = (answer) =>
  troubleOf(answer) || catalog.lag || (answer.isOverdue ? "this replica responds late" : "");

// Returns { traffic, trouble }. traffic is null until a replica has answered; one of an older version never does.
// trouble says why it is out of date. changes: see useAnswer().
export function useVersions(name, changes) {
  const options = { leastMs: LEAST_MS, isCostly: true };
  const answer = useAnswer(name && trafficPath(name), `${changes} ${catalog.writes}`, ASK_EACH_MS, options);
  return { traffic: answer.body, trouble: whyOutdated(answer) };
}

// Returns { byName, gap }. byName: service -> { traffic, canary } of GET /traffic; empty unless the answer is current.
// gap: a sentence on what is missing, if anything is.
export function useAllTraffic() {
  const answer = useAnswer("traffic", "", ALL_EACH_MS, { isCostly: true });
  const trouble = whyOutdated(answer);
  const body = trouble ? null : answer.body;
  const byName = useMemo(() => new Map(body?.services.map((one) => [one.service_name, one])), [body]);
  if (trouble) return { byName, gap: `Calls, errors and p95 are unknown: ${trouble}.` };
  return { byName, gap: body?.left_out ? `Traffic metrics omit ${plural(body.left_out, "service")}.` : "" };
}

// Returns a function: instance -> its calls of the last minute, if there are any and the answer is current.
export function useInstanceTraffic(name, isNeeded) {
  const at = `${path("services", name, "traffic")}?instances=${MAX_INSTANCES}`;
  const { body, refused, isOverdue } = useAnswer(isNeeded && at, "", INSTANCES_EACH_MS, { isCostly: true });
  const found = useMemo(
    () => new Map(body?.instances.map((one) => [`${one.address} ${one.version}`, one.traffic])),
    [body],
  );
  return (address, version = "") => (refused || isOverdue ? undefined : found.get(`${address} ${version}`));
}

// Returns a function: version -> the number of its line's colour and dashes. A version keeps its number while it is shown.
export function useLineStyles(name, versions) {
  const styles = useMemo(() => new Map(), [name]);
  const shown = new Set(versions);
  for (const version of styles.keys()) if (!shown.has(version)) styles.delete(version);
  const taken = new Set(styles.values());
  let free = 0;
  for (const version of [...shown].filter((one) => !styles.has(one)).sort(naturally)) {
    while (taken.has(free)) free += 1;
    styles.set(version, free++);
  }
  return (version) => styles.get(version);
}

function releaseText({ version, phase, pct, step_age_seconds: age }, versions) {
  const ago = age === null ? "" : ` ${duration(age)} ago`;
  if (phase === "promoted") return `${version} was promoted${ago}.`;
  const own = versions.find((one) => one.version === version);
  if (phase === "rolled_back" && own?.share_pct)
    return `${version} is retired, but still gets calls, as no other version can take them.`;
  if (phase === "rolled_back" && own?.has_only_matched_calls)
    return `${version} was rolled back${ago}, but routes with a match still send calls to it.`;
  if (phase === "rolled_back") return `${version} was rolled back${ago}.`;
  return `${version} is the canary at ${percent(pct / 100)}${ago && `, a step that began${ago}`}.`;
}

// The reason of a verdict, and what it rests on. Older replicas send only the reason.
function basisText(one) {
  const parts = [
    one.reason,
    one.given_up && `${plural(one.given_up, "call")} given up`,
    one.client_errors && `${plural(one.client_errors, "call")} with 4xx`,
    one.calls && one.compared?.length && `compared: ${one.compared.join(", ")}`,
    ...(one.not_compared ?? []).filter((text) => !one.reason.includes(text)),
  ];
  return parts.filter(Boolean).join("; ");
}

function Row({ one, style, isCurrent }) {
  const [judged, word] = isCurrent ? verdictOf(one) : ["calm", "unknown"];
  const level = levelBeside(judged, one.traffic);
  const own = one.instances - (one.remote ?? 0);
  const here = html`<${Fraction} part=${one.listed} whole=${own} sentence=${`${one.listed} of ${own} listed`} />`;
  const figures = {
    Instances: one.remote ? html`${here} + ${one.remote} remote` : here,
    Share: percent(one.share_pct / 100),
    Calls: one.calls.toLocaleString("en"),
    Errors: one.calls ? html`<${Errors} traffic=${{ error_ratio: one.errors / one.calls }} />` : "–",
    p95: latency(one.p95_ms),
  };
  return html`
    <tr data-level=${level}>
      <th scope="row"><${LineSample} style=${style} />${versionName(one.version)}</th>
      ${Object.entries(figures).map(([title, text]) => html`<td data-title=${title}>${text}</td>`)}
      <td><${Mark} level=${level}>${word}<//> ${isCurrent && html`<span class="dim">${basisText(one)}</span>`}</td>
    </tr>`;
}

// told: the result of useVersions(). styleOf: the result of useLineStyles().
export function Versions({ told: { traffic, trouble }, styleOf }) {
  const [isWhole, setWhole] = useState(false);
  const { versions = [], canary } = traffic ?? {};
  const isRunning = canary?.phase === "running";
  if (versions.length < 2 && !isRunning) return null;
  const all = [...versions].sort((a, b) => naturally(a.version, b.version));
  const mayFold = (one, place) => place >= FIRST_ROWS && one.version !== canary?.version && !isBadVerdict(one);
  const folded = all.filter(mayFold).length;
  const shown = isWhole ? all : all.filter((one, place) => !mayFold(one, place));
  const titles = ["Version", "Instances", "Share", "Calls", "Errors", "p95", "Verdict"];
  const period = Math.max(...versions.map((one) => one.period_seconds ?? 0));
  const notes = [
    period > 0 && `Calls, errors and p95 cover the last ${duration(period)}.`,
    traffic.versions_left_out > 0 && `The table leaves out ${plural(traffic.versions_left_out, "version")}.`,
    canary && ignoringText(traffic),
  ];
  return html`
    <section class="card versions" aria-label="Versions">
      <h2>Versions</h2>
      ${trouble && html`<p class="refused">${capitalized(trouble)}, so these traffic metrics may be out of date.</p>`}
      <table>
        <thead><tr>${titles.map((title) => html`<th scope="col">${title}</th>`)}</tr></thead>
        <tbody>
          ${shown.map((one) => html`<${Row} key=${one.version} one=${one} style=${styleOf(one.version)} isCurrent=${!trouble} />`)}
        </tbody>
      </table>
      ${folded > 0 && html`<button type="button" onClick=${() => setWhole(!isWhole)}>${isWhole ? "Show less" : `Show ${folded} more`}</button>`}
      <div class="release">
        ${canary && html`<p>${releaseText(canary, traffic.versions)}</p>`}
        <${ReleaseButtons} traffic=${traffic} />
      </div>
      <p class="usage-notes">${notes.filter(Boolean).join(" ")}</p>
    </section>`;
}
