// Who calls a service, what it calls, and how the reported calls went. `usage` is the answer of GET /services/NAME/callers.

import { useAnswer } from "./answer.js";
import { path } from "./api.js";
import { catalog } from "./catalog.js";
import { html, useState } from "./dom.js";
import { plainName } from "./remotenames.js";
import { link } from "./router.js";
import { levelOf, states } from "./states.js";
import { countsText } from "./verdicts.js";
import { Fraction, Mark, Since, latency, perSecond, percent, plural, some } from "./words.js";

export const ASK_EACH_MS = 5_000;
const MAX_NAMES = 8; // in a sentence
const MAX_SERVICES = 6; // at a time in a dialog; each costs a request
const MANY_ERRORS = 0.05, MOST_ERRORS = 0.5;

export const isServiceName = (name) => /^[A-Za-z0-9_][A-Za-z0-9._:~-]{0,254}$/.test(name);
export const isRemoteService = (name) => /^[^@]+@[a-z0-9_-]{1,63}$/.test(name) && isServiceName(plainName(name));

export const useCallers = (name, state) => useAnswer(name && path("services", name, "callers"), state, ASK_EACH_MS);

// Why a question about callers has no answer.
export function whyUnknown(refused) {
  if (refused.code === "upgrade_pending") return "the registry notes callers only after its upgrade is finalized";
  return refused.status === 404 ? "this replica runs an older version" : refused.message;
}

// [level, state, details] for a name. told: `health` in an answer about callers, which also covers services without instances and
// those that this page does not follow; null if an older replica has left it out; undefined for a caller, which need not be a service.
export function healthOf(name, told) {
  if (catalog.has(name)) {
    const health = catalog.health(name), there = catalog.failedOverTo(name);
    if (there && ["degraded", "healthy"].includes(health)) return [levelOf(health), `failed over to ${there}`, ""];
    return [levelOf(health), health, health === "unknown" ? "" : states.unwell.get(name)?.summary ?? countsText(catalog.instancesOf(name))];
  }
  if (told === undefined) return ["calm", "caller", ""];
  if (!told || !catalog.knowsStates) return ["calm", "unknown", ""];
  return told === "unknown" ? ["warn", "unknown name", ""] : [levelOf(told), told, ""];
}

// How many instances a service lists, of those that it has, has lost or should have.
// state: from GET /states, if that names the service. instances: see describe().
export function Listed({ state, instances }) {
  const own = state ? state.listed + state.unhealthy + state.cut_off + state.starting + state.drained + state.lost : instances.total;
  const listed = state ? state.listed : instances.listed - instances.standIns;
  const retired = (state?.expected && state.retired) || 0; // these do not count for an expectation
  return html`
    <${Fraction} part=${listed - retired} whole=${Math.max(own - retired, state?.expected ?? 0)} sentence=${state?.summary ?? countsText(instances)} />
    ${instances.standIns > 0 && html`<small class="dim"> + ${instances.standIns.toLocaleString("en")} remote</small>`}`;
}

// -- reported calls

const rate = (traffic) => perSecond(traffic.calls_per_second);
const errors = (traffic) => percent(traffic.error_ratio);

// Older replicas do not count given-up calls.
export const hasGivenUp = (traffic) => traffic?.given_up_ratio > 0;
export const givenUp = (traffic) => hasGivenUp(traffic) ? percent(traffic.given_up_ratio) : "–";
export const andGivenUp = (traffic) => hasGivenUp(traffic) ? ` · ${givenUp(traffic)} given up` : "";

export const hasManyErrors = (traffic) => traffic?.error_ratio >= MANY_ERRORS;

// "status 500", "refused" or "timeout"; empty if no call failed, or the replica does not say how.
export const commonestError = ({ commonest_error: error = "" }) => /^\d/.test(error) ? `status ${error}` : error.replaceAll("_", " ");
const mostOften = (traffic) => commonestError(traffic) && ` (most often: ${commonestError(traffic)})`;

// Nothing is green beside many errors. A state or a verdict then turns grey, as yellow and red stand for other states.
export const levelBeside = (level, traffic) => level === "ok" && hasManyErrors(traffic) ? "calm" : level;

// [level, why] for a listed instance whose own calls fail; otherwise false.
export const failureOf = (traffic) => hasManyErrors(traffic)
  && [traffic.error_ratio >= MOST_ERRORS ? "bad" : "warn", `${errors(traffic)} of its calls failed in the last minute`];

export const trafficText = (traffic) =>
  `${rate(traffic)} · ${errors(traffic)} errors${andGivenUp(traffic)}${mostOften(traffic)}${traffic.p95_ms === null ? "" : ` · p95 ${latency(traffic.p95_ms)}`}`;

export const Errors = ({ traffic }) => hasManyErrors(traffic) ? html`<b class="refused">${errors(traffic)}</b>` : errors(traffic);

// The cells of a row: rate, errors and p95.
export const figures = (traffic) => traffic ? [rate(traffic), html`<${Errors} traffic=${traffic} />`, latency(traffic.p95_ms)] : ["–", "–", "–"];

export const ReportedCalls = ({ traffic }) => html`
  <section class="card reported" aria-label="Reported calls">
    <h2>Calls reported in the last minute</h2>
    <dl>
      <div><dt>Rate</dt><dd>${rate(traffic)}</dd></div>
      <div><dt>Errors</dt><dd><${Errors} traffic=${traffic} /></dd></div>
      ${commonestError(traffic) && html`<div><dt>Commonest error</dt><dd>${commonestError(traffic)}</dd></div>`}
      ${hasGivenUp(traffic) && html`<div><dt>Given up by callers</dt><dd>${givenUp(traffic)}</dd></div>`}
      <div><dt>Median latency</dt><dd>${latency(traffic.p50_ms)}</dd></div>
      <div><dt>p95 latency</dt><dd>${latency(traffic.p95_ms)}</dd></div>
      <div><dt>p99 latency</dt><dd>${latency(traffic.p99_ms)}</dd></div>
    </dl>
  </section>`;

// For errors that are no problem of the service's state, or not yet.
export const FailingCalls = ({ traffic, state }) => hasManyErrors(traffic) && !state?.problems.some((one) => one.code === "calls_fail") && html`
  <p class="refused" id="failing-calls">${errors(traffic)} of the calls failed in the last minute${mostOften(traffic)}.</p>`;

// -- callers

export const isUnnamed = (caller) => caller.named_by === "address";
export const alphabetically = new Intl.Collator("en", { numeric: true }).compare;

export const callerText = (caller) => caller.named_by === "token" ? `the token ${caller.name}` : caller.name;

const sorted = (callers) => [...callers].sort((a, b) => isUnnamed(a) - isUnnamed(b) || alphabetically(a.name, b.name));

const ServiceLink = ({ name }) => html`<a href=${link(["services", name])}>${name}</a>`;
export const CallerName = ({ caller, hasLink }) => hasLink && !isUnnamed(caller) && catalog.has(caller.name)
  ? html`<a href=${link(["services", caller.name])}>${callerText(caller)}</a>` : html`<span>${callerText(caller)}</span>`;

// The end of a list of callers.
export const andMore = (more, hidden) =>
  (more > 0 ? ` and ${more.toLocaleString("en")} more` : "") + (hidden > 0 ? ` and ${hidden.toLocaleString("en")} that your token may not see` : "");

// "cart, web and 3 more"
export function CallerNames({ usage, hasLinks }) {
  const shown = sorted(usage.callers).slice(0, MAX_NAMES), hidden = usage.hidden_callers;
  if (!shown.length && hidden) return `${plural(hidden, "caller")} that your token may not see`;
  if (!shown.length) return usage.has_more ? "not known, because the registry's list of callers is full" : "none seen in the last day";
  return html`
    ${shown.map((one, place) => html`${place ? ", " : ""}<${CallerName} caller=${one} hasLink=${hasLinks} />`)}
    ${andMore(usage.callers.length - shown.length, hidden)}${usage.has_more && ", and perhaps others"}`;
}

const NAMED_BY = { itself: "itself", token: "its token", service: "the service" };

function namedBy(caller) {
  if (!isUnnamed(caller)) return `${NAMED_BY[caller.named_by]}${caller.address && `${caller.named_by === "service" ? " at" : ", from"} ${caller.address}`}`;
  return caller.services_at_address?.length ? `its address, which runs ${some(caller.services_at_address)}` : "its address only";
}

// rows: callers or calls. titles and cells(row): the first two columns.
function Table({ titles, rows, cells }) {
  const hasTraffic = rows.some((row) => row.traffic), showsGivenUp = rows.some((row) => hasGivenUp(row.traffic));
  const namesErrors = rows.some((row) => row.traffic?.commonest_error);
  const columns = [...titles, "Looks up by", "Last seen", ...(hasTraffic ? ["Rate", "Errors", "p95"] : []), ...(showsGivenUp ? ["Given up"] : [])];
  return html`
    <div class="usage scrolls"><table>
      <thead><tr>${columns.map((title) => html`<th scope="col">${title}</th>`)}${namesErrors && html`<th scope="col" class="commonest">Commonest error</th>`}</tr></thead>
      <tbody>${rows.map((row) => html`
        <tr>
          ${cells(row).map((cell) => html`<td>${cell}</td>`)}
          <td class="dim">${row.ways.join(", ").replace("dns", "DNS")}</td>
          <td class="dim"><${Since} time=${row.last_seen} /> ago</td>
          ${hasTraffic && figures(row.traffic).map((cell) => html`<td>${cell}</td>`)}
          ${showsGivenUp && html`<td>${givenUp(row.traffic)}</td>`}
          ${namesErrors && html`<td>${commonestError(row.traffic ?? {}) || "–"}</td>`}
        </tr>`)}</tbody>
    </table></div>`;
}

const fetchers = (usage) => some(sorted(usage.fetch_everything).map(callerText));

// What the list of callers leaves out.
export function Notes({ usage }) {
  const notes = [
    usage.hidden_callers > 0 && `Not shown: ${plural(usage.hidden_callers, "caller")} that your token may not see.`,
    usage.has_more && "The registry's list of callers is full, so some may be missing.",
    usage.fetch_everything.length > 0 && `These clients fetch all services, so they may call this one: ${fetchers(usage)}.`,
    ...usage.notes,
  ].filter(Boolean);
  return notes.length > 0 && html`<ul class="usage-notes">${notes.map((text) => html`<li>${text}</li>`)}</ul>`;
}

export function Callers({ usage, refused }) {
  const cells = (one) => [html`<${CallerName} caller=${one} hasLink />`, html`<span class="dim">${namedBy(one)}</span>`];
  return html`
    <section class="card" aria-label="Callers">
      <h2>Callers</h2>
      ${refused && html`<p>${usage ? "This list may be out of date" : "The callers are not known"}: ${whyUnknown(refused)}.</p>`}
      ${!usage && !refused && html`<p class="dim">Loading …</p>`}
      ${usage && html`
        ${usage.callers.length
          ? html`<${Table} titles=${["Caller", "Named by"]} rows=${sorted(usage.callers)} cells=${cells} />`
          : !usage.hidden_callers && !usage.has_more && html`<p>No caller has looked up ${usage.service_name} in the last day.</p>`}
        <${Notes} usage=${usage} />`}
    </section>`;
}

export function Calls({ usage }) {
  const isBad = (one) => healthOf(one.service_name, one.health ?? null)[0] === "bad";
  const rows = [...usage.calls].sort((a, b) => isBad(b) - isBad(a) || alphabetically(a.service_name, b.service_name));
  const cells = (one) => {
    const [level, word, details] = healthOf(one.service_name, one.health ?? null);
    const listed = details && html`<${Listed} state=${states.unwell.get(one.service_name)} instances=${catalog.instancesOf(one.service_name)} />`;
    return [html`<${ServiceLink} name=${one.service_name} />`, html`<${Mark} level=${levelBeside(level, one.traffic)}>${word}<//> ${listed}`];
  };
  return html`
    <section class="card" aria-label="What it calls">
      <h2>What it calls</h2>
      <${Table} titles=${["Service", "State"]} rows=${rows} cells=${cells} />
    </section>`;
}

function Affected({ name }) {
  const { body: usage, refused } = useAnswer(path("services", name, "callers"));
  const names = usage ? html`<b><${CallerNames} usage=${usage} /></b>.` : refused ? `not known, because ${whyUnknown(refused)}.` : "loading …";
  return html`
    <li class="affected">Affected callers of ${name}: ${names}
      ${usage?.fetch_everything.length > 0 && ` Clients that fetch all services may call it, too: ${fetchers(usage)}.`}</li>`;
}

// Items for the list of facts in a dialog. names: of services, the worst affected first.
export function AffectedCallers({ names }) {
  const [count, setCount] = useState(MAX_SERVICES);
  return html`
    ${names.slice(0, count).map((name) => html`<${Affected} key=${name} name=${name} />`)}
    ${names.length > count && html`
      <li class="affected">The callers of ${plural(names.length - count, "more service")} are affected, too.${" "}
        <button type="button" onClick=${() => setCount(count + MAX_SERVICES)}>Show more</button></li>`}`;
}
