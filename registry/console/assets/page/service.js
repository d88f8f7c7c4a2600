// One service: its versions and instances, what is wrong with them, its callers, its history and its policy.

import { DismissButton, OBSTACLES } from "./actions.js";
import { useAnswer } from "./answer.js";
import { path } from "./api.js";
import { useBreakers } from "./breakers.js";
import { CallerNames, Callers, Calls, FailingCalls, ReportedCalls, andGivenUp, failureOf, figures, givenUp, hasGivenUp, isRemoteService, isServiceName, useCallers } from "./callers.js";
import { useCatalog } from "./catalog.js";
import { LineSample } from "./chart.js";
import { Copyable } from "./copy.js";
import { html, useMemo } from "./dom.js";
import { FIELDS, filterOf } from "./filter.js";
import { History } from "./history.js";
import { LastHour, chartedOf, useLastHour } from "./lasthour.js";
import { LateCopies } from "./linked.js";
import { Leader } from "./locks.js";
import { Policy } from "./policy.js";
import { homeOf, isRemote, isStandIn, plainName } from "./remotenames.js";
import { go, link, replace } from "./router.js";
import { Filter } from "./services.js";
import { Expectation, Findings, Headline, StateCard, useServiceState } from "./servicestate.js";
import { may, session } from "./session.js";
import { Sharing } from "./sharing.js";
import { Tabs } from "./tabs.js";
import { byLevel, hasBreakerCause, isBadVerdict, judge, reason, verdictOf } from "./verdicts.js";
import { Versions, useInstanceTraffic, useLineStyles, useVersions } from "./versions.js";
import { FindNote, LongList, useKeptScroll, useNarrow } from "./virtual.js";
import { LABELS, Mark, Since, address, capitalized, duration, plural, exactTime } from "./words.js";

const NONE = new Map();
// Heartbeats cause no events, so we poll their times.
const HEARTBEATS_MS = 10_000;
const MANY = 1_000, MANY_MS = 60_000;

// A text that changes whenever one of these instances changes.
export function stateOf(instances) {
  let newest = 0;
  for (const { index } of instances.values()) if (index > newest) newest = index;
  return `${newest} ${instances.size}`;
}

// True if this page follows the service. The page's address may limit it to other services.
const isFollowed = ({ query, tooMany, chosen }, name) => query !== null && !tooMany && (!chosen.length || chosen.includes(name));

const places = new WeakMap(); // instance -> its address, padded so that 10.0.0.9 comes before 10.0.0.10

function placeOf(instance) {
  if (!places.has(instance)) places.set(instance, address(instance).replace(/\d+/g, (digits) => digits.padStart(5, "0")));
  return places.get(instance);
}

// [level, word, why]. The registry's verdict on a version also stands in the rows of its listed instances.
// bad: version -> its row in the table of versions, if it does badly. calls: the instance's own traffic.
function stateIn(bad, one, calls) {
  const [level, word] = judge(one), version = level === "ok" && bad.get(one.version ?? "");
  if (version) return ["bad", word, `${verdictOf(version)[1]} version: ${version.reason}`];
  const failure = level === "ok" && failureOf(calls);
  return failure ? [failure[0], word, one.breaker ? reason(one) : failure[1]] : [level, word, reason(one)];
}

// The instances that are in trouble themselves come before those of a bad version, which may be hundreds.
function problemsFirst(bad) {
  const isOfBad = (one) => bad.has(one.version ?? "");
  return (one, other) => byLevel(judge(one)[0], judge(other)[0]) || isOfBad(other) - isOfBad(one) || (placeOf(one) < placeOf(other) ? -1 : 1);
}

// service_id -> time of the last heartbeat, as of `at`.
function useHeartbeats(name, count) {
  const { body, at } = useAnswer(count && `${path("services", name)}?status=all`, "", count > MANY ? MANY_MS : HEARTBEATS_MS);
  const times = useMemo(() => new Map(body?.instances.map((one) => [one.service_id, one.sync ? "" : one.last_heartbeat])), [body]);
  return (id) => {
    const time = times.get(id);
    return time && html`<time datetime=${time} title=${`last heartbeat or passing check: ${exactTime(time)}`}>${duration(Math.max(0, (at - Date.parse(time)) / 1000))}</time>`;
  };
}

// [title, what a row shows, width]; a column that is empty for all instances is left out.
const EXTRAS = [
  ...LABELS.map((label) => [capitalized(label), (one) => one[label], label === "version" ? "minmax(6rem, 1fr)" : "minmax(6rem, .6fr)"]),
  ["Weight", (one) => String(one.weight), "4rem"],
  ["Origin", (one) => !one.datacenter && one.origin, "minmax(6rem, 1.5fr)"],
];
const FIGURES = ["Calls", "Errors", "p95"];

// A screen reader reads a row as one link, without the titles of the columns, so each value brings its own.
const Cell = ({ title, children, ...rest }) => html`<span ...${rest}>${children && html`<span class="spoken">${title} </span>`}${children}</span>`;

// traffic: see useVersions(). styleOf: the result of useLineStyles().
export function Instances({ name, instances, query, traffic, styleOf }) {
  const isNarrow = useNarrow();
  const state = stateOf(instances), text = query.toString();
  const bad = new Map(traffic?.versions.filter(isBadVerdict).map((one) => [one.version, one]));
  const sorted = useMemo(() => [...instances.values()].sort(problemsFirst(bad)), [instances, state, JSON.stringify([...bad.keys()])]);
  const shown = useMemo(() => {
    const matches = filterOf(query);
    return matches ? sorted.filter(matches) : sorted;
  }, [sorted, text]);
  const extras = useMemo(() => EXTRAS.filter(([, of]) => sorted.some(of)), [sorted]);
  const standIns = useMemo(() => sorted.filter(isStandIn).length, [sorted]);
  const known = useMemo(() => new Map([[name, instances]]), [name, instances]);
  const breakerOf = useBreakers(name, state, sorted.some((one) => one.breaker));
  const heartbeatOf = useHeartbeats(name, isNarrow || isRemote(name) ? 0 : instances.size);
  const hasCalls = Boolean(traffic?.versions.some((one) => one.traffic));
  const titles = !hasCalls ? [] : traffic.versions.some((one) => hasGivenUp(one.traffic)) ? [...FIGURES, "Given up"] : FIGURES;
  const trafficOf = useInstanceTraffic(name, hasCalls);
  const hasBrief = isNarrow && (hasCalls || extras.some(([title]) => title === "Version"));
  // The figures take the room of the cause, which then gets a line of its own.
  const widths = ["minmax(11rem, 2fr) 7.5rem", hasCalls ? "" : "minmax(8rem, 3fr)", "4rem", ...extras.map(([, , width]) => width), ...titles.map(() => "4.5rem"), "5.5rem"];
  const grid = isNarrow ? {} : { gridTemplateColumns: widths.join(" ") };
  const height = hasBrief ? 80 : isNarrow ? 64 : hasCalls ? 56 : 40, box = useKeptScroll(height);
  const changed = (next) => {
    box.ref.current.scrollTop = 0;
    replace(["services", name], next);
  };
  const versionOf = ({ version }) => version && html`${traffic?.versions.length > 1 && html`<${LineSample} style=${styleOf(version)} />`}${version}`;
  const row = (one) => {
    const calls = trafficOf(address(one), one.version), [level, word, why] = stateIn(bad, one, calls);
    const [rate, errors, p95] = figures(calls);
    return html`
      <a class="row instance" data-level=${level} style=${grid} href=${link(["services", homeOf(one), one.service_id])}>
        <b>${address(one)}</b>
        <${Mark} level=${level}>${word}<//>
        <span class="why" title=${why}>${why}</span>
        <${Cell} title="Since" class="since"><${Since} time=${hasBreakerCause(one) ? breakerOf(one)?.since : one.since} /><//>
        ${hasBrief && html`
          <span class="brief">
            <${Cell} title="Version" class="version">${versionOf(one)}<//>
            ${calls && html`<span class="dim">${rate} · ${errors} errors${andGivenUp(calls) || ` · ${p95}`}</span>`}
          </span>`}
        ${!isNarrow && html`
          ${extras.map(([title, of]) => html`<${Cell} title=${title} class="dim">${title === "Version" ? versionOf(one) : of(one)}<//>`)}
          ${titles.map((title, place) => html`<${Cell} title=${title}>${[rate, errors, p95, givenUp(calls)][place]}<//>`)}
          <${Cell} title="Heartbeat" class="dim">${heartbeatOf(one.service_id)}<//>`}
      </a>`;
  };
  const counted = plural(sorted.length - standIns, "instance") + (standIns ? ` here, ${plural(standIns, "stand-in")}` : "");
  const isFiltered = shown.length < sorted.length;
  return html`
    <section aria-label="Instances">
      ${(instances.size > 1 || text) && html`
        <div class="filters">
          <input type="search" name="text" aria-label="Search these instances" placeholder="Address, id, cause …" autocomplete="off" spellcheck="false"
            value=${query.get("text") ?? ""} onInput=${(event) => changed({ ...Object.fromEntries(query), text: event.target.value })} />
          <${Filter} query=${query} services=${known} changed=${changed} />
          <span class="dim" role="status">${isFiltered ? `${shown.length.toLocaleString("en")} of ${counted}` : counted}</span>
        </div>`}
      <${FindNote} count=${shown.length} instead="The search above" />
      <div class=${hasCalls && !isNarrow ? "table scrolls two-lines" : "table scrolls"} ...${box}>
        ${!isNarrow && shown.length > 0 && html`
          <div class="columns" style=${grid} aria-hidden="true">
            ${["Address", "State", ...(hasCalls ? [] : ["Why"]), "Since", ...extras.map(([title]) => title), ...titles, "Heartbeat"].map((title) => html`<span>${title}</span>`)}
          </div>`}
        <${LongList} items=${shown} height=${height} keyOf=${address} label="Instances" draw=${row} />
      </div>
      ${hasCalls && html`<p class="usage-notes">Calls, errors and p95 of instances cover the last minute.</p>`}
      ${!shown.length && html`<p>None of the ${plural(sorted.length, "instance")} matches this filter.</p>`}
    </section>`;
}

function Register({ name, isMain }) {
  const why = OBSTACLES.register(name);
  return html`
    <button class=${isMain ? "main" : ""} type="button" disabled=${Boolean(why)} title=${why || undefined}
      onClick=${() => go(["register"], { name })}>Register an instance</button>`;
}

// usage: the answer of GET /services/NAME/callers.
function UnknownName({ usage }) {
  const { service_name: name, nearest } = usage;
  return html`
    <section class="card service-notice" data-level="warn" aria-label="Unknown name">
      <h2>Asked for, but never registered</h2>
      <${DismissButton} name=${name} />
      <p>The name is mistyped in the caller, or the service has not started yet.</p>
      <dl class="known">
        ${nearest && html`<dt>Nearest name</dt><dd><a href=${link(["services", nearest])}>${nearest}</a></dd>`}
        <dt>Callers</dt><dd><${CallerNames} usage=${usage} hasLinks /></dd>
      </dl>
    </section>`;
}

function HowToRegister({ name }) {
  return html`
    <section class="card">
      <h2>Register an instance</h2>
      <p>Services normally register themselves when they start, with the client library or one HTTP request. To register one by hand:</p>
      <${Copyable} text=${`registry register ${name} HOST PORT`} />
      <${Register} name=${name} isMain />
    </section>`;
}

// Why this page cannot show a service; null if it can.
export function forbidden(catalog, name) {
  if (!isServiceName(name) && !isRemoteService(name)) return html`<p>This is not a valid service name: only letters, digits and ._:~- are allowed.</p>`;
  if (!may("discover", name)) return html`
    <p>Your token may not see this service. It needs <code>discover = ["${plainName(name)}"]</code>; it has ${session.access.discover.join(", ") || "none"}.</p>`;
  if (!isRemote(name) && !isFollowed(catalog, name)) return html`
    <p>This page has not loaded this service. <a href=${`?${new URLSearchParams({ service: name })}${location.hash}`}>Load only ${name}</a></p>`;
  return null;
}

export const Up = () => html`<nav class="up" aria-label="Up"><a href=${link(["services"])}>Services</a></nav>`;

export function Service({ name, query }) {
  const catalog = useCatalog();
  const instances = catalog.picture.services.get(name) ?? NONE;
  const state = stateOf(instances), refusal = forbidden(catalog, name);
  const told = useServiceState(!refusal && name, state), health = told.state?.health;
  const { body: usage, refused } = useCallers(!refusal && name, `${state} ${catalog.writes}`);
  const versions = useVersions(!refusal && name, state), { traffic } = versions;
  const lastHour = useLastHour(traffic && name, `${traffic?.policy_etag} ${traffic?.versions.length} ${health}`);
  const charted = chartedOf(lastHour.body, traffic?.canary);
  const styleOf = useLineStyles(name, [...traffic?.versions ?? [], ...charted].map((one) => one.version));
  const hindrance = refusal ?? (catalog.picture.isKnown ? null : html`<p role="status">Loading …</p>`);
  if (hindrance) return html`<${Up} /><h1 tabindex="-1">${name}</h1>${hindrance}`;
  const hasInstances = instances.size > 0;
  const isUnknown = !hasInstances && usage?.state === "unknown" && usage.callers.length + usage.hidden_callers > 0;
  const isTypo = isUnknown && Boolean(usage.nearest);
  const kept = new URLSearchParams(FIELDS.filter((field) => query.get(field)).map((field) => [field, query.get(field)]));
  const status = html`
    <${LastHour} answer=${lastHour} charted=${charted} styleOf=${styleOf} />
    ${hasInstances && html`<${Instances} key=${`instances ${name}`} name=${name} instances=${instances} query=${kept} traffic=${traffic} styleOf=${styleOf} />`}
    <${Leader} name=${name} instances=${instances} state=${told.state} changes=${state} />
    <${Versions} told=${versions} styleOf=${styleOf} />
    ${!hasInstances && !["down", "idle", "dismissed"].includes(health) && !isUnknown && html`<p>No instance of ${name} is registered now, so calls to it fail.</p>`}
    ${isUnknown ? html`<${UnknownName} usage=${usage} />` : html`<${Findings} name=${name} told=${told} instances=${instances} changes=${`${state} ${[...catalog.picture.lateLinks.keys()]}`} />`}
    ${told.state && health !== "unknown" && html`<${Expectation} state=${told.state} />`}
    ${hasInstances ? html`<${Sharing} key=${name} name=${name} state=${state} />` : !isTypo && html`<${HowToRegister} name=${name} />`}`;
  const callers = html`
    ${usage?.traffic && html`<${ReportedCalls} traffic=${usage.traffic} />`}
    <${Callers} usage=${usage} refused=${refused} />
    ${usage?.calls.length > 0 && html`<${Calls} usage=${usage} />`}`;
  const tabs = [
    { id: "status", title: "Status", content: status },
    { id: "calls", title: "Calls", content: callers },
    !isTypo && { id: "history", title: "History", content: html`<${History} name=${name} state=${state} />` },
    !isTypo && { id: "policy", title: "Policy", content: html`<${Policy} name=${name} tag=${traffic?.policy_etag} />` },
  ].filter(Boolean);
  const choose = (tab) => replace(["services", name], { ...Object.fromEntries(kept), tab: tab !== "status" && tab });
  return html`
    <${Up} />
    <div class="title">
      <h1 tabindex="-1">${name}</h1>
      <${Headline} ...${told} traffic=${usage?.traffic} />
      ${usage?.callers.length + usage?.calls.length > 0 && html`<a class="to-map" href=${link(["map", name])}>Show on the map</a>`}
      ${hasInstances && html`<${Register} name=${name} />`}
    </div>
    <${LateCopies} picture=${catalog.picture} name=${name} />
    <${StateCard} told=${told} />
    <${FailingCalls} traffic=${usage?.traffic} state=${told.state} />
    <${Tabs} label=${name} tabs=${tabs} chosen=${query.get("tab")} choose=${choose} />`;
}
