// The overview's cards of the services that are down, degraded or slow, and of the unknown names that callers ask for.
// `state` is one service of GET /states.

import { DismissButton } from "./actions.js";
import { andMore, CallerName, callerText } from "./callers.js";
import { html, useState } from "./dom.js";
import { outages } from "./outages.js";
import { link } from "./router.js";
import { levelOf, states } from "./states.js";
import { capitalized, causeText, clock, latency, Mark, plural, Since, some, withLocalTimes } from "./words.js";

const MAX_DESCRIBED = 5; // services on a card
const MAX_LINKS = 50; // further services on a card, and in a line
const FIRST_UNKNOWN = 3;
const MAX_CALLERS = 5;
// If the registry names fewer than MAX_NAMED callers, the others are hidden from the token.
const { MAX_NAMED, IN_THE_PAST } = /* from files.py */ {};

const serviceLink = (name) => html`<a key=${name} href=${link(["services", name])}>${name}</a>`;
const serviceLinks = (names) => names.flatMap((name, place) => (place ? [", ", serviceLink(name)] : serviceLink(name)));

// "Called by shop, mail and 3 more." draw(caller) returns what is shown for a caller; the result is a list of parts.
export function calledBy({ callers, caller_count: count }, draw = callerText) {
  if (!callers.length)
    return [count ? `It has ${plural(count, "caller")} that your token may not see.` : "No caller is known."];
  const shown = callers.slice(0, MAX_CALLERS);
  const hidden = callers.length < MAX_NAMED ? count - callers.length : 0;
  const names = shown.flatMap((one, place) => [place ? ", " : "Called by ", draw(one)]);
  return [...names, andMore(count - shown.length - hidden, hidden), "."];
}

export const CalledBy = ({ of }) => calledBy(of, (one) => html`<${CallerName} caller=${one} hasLink />`);

// The drain behind a service's cause may be over.
const pastCause = (cause) =>
  IN_THE_PAST.reduce((text, [pattern, words]) => text.replace(new RegExp(`^${pattern}`), words), causeText(cause));

// "Its last instance was lost (10.0.0.7:80, crashed: exit code 3)."
export function problemText({ text, detail, address, cause }, place = 0, all = []) {
  const former = address && all[place - 1]?.address === address && all[place - 1];
  const last = [former ? "the same instance" : address, former.cause !== cause && pastCause(cause), detail].filter(
    Boolean,
  );
  return `${capitalized(text)}${last.length ? ` (${last.join(", ")})` : ""}.`;
}

// The parts of a state's `summary` that a problem's text says, too. The cause of an outage is worded differently.
const SAID = { lost: / lost/, unhealthy: / unhealthy$/, cut_off: / cut off$/, too_few: / (expected|retired)$/ };
const SAID_IF_DOWN = { lost: /^none listed$|^1 lost/, unhealthy: /^none listed$/, missed: /^none listed$/ };
const ALWAYS_SAID = { no_leader: /^no leader$/, failed_over: /^failed over/ };

// Returns a sentence for each problem of a state, and the counts that these sentences leave out.
export function factsOf({ health, since, summary, problems, failed_over_to: there }) {
  let parts = summary.split(/, (?!the last)/);
  const merged = problems.map((one, place) => {
    const isOutage = health === "down" && place === 0;
    const pattern = ALWAYS_SAID[one.code] ?? (isOutage ? SAID_IF_DOWN : SAID)[one.code];
    const said = parts.filter((part) => pattern?.test(part));
    parts = parts.filter((part) => !said.includes(part));
    // For these two, the summary knows more: the numbers, and a time that is not that of the state.
    const isLater = one.code === "lost" && one.since !== since;
    if (!said.length || !(isLater || one.code === "too_few")) return one;
    return { ...one, text: said.join(", ") + (isLater ? ", and not replaced" : "") };
  });
  return { sentences: merged.map(problemText), counts: parts.join(", ").replace("from there", `from ${there}`) };
}

// "Last change: 10.0.0.7:80, it was drained: new disk."
export const lastChangeText = ({ address, cause }) =>
  `Last change: ${[address, pastCause(cause)].filter(Boolean).join(", ")}.`;

// Empty unless the service is slow.
export const slowText = ({ slow }) =>
  slow ? `It is slow: p95 ${latency(slow.p95_ms)}, usually ${latency(slow.usual_p95_ms)}.` : "";

// What changed at a likely cause. A service's name keeps its spelling at the start of the sentence.
const changeText = ({ change, service_name: name }) =>
  change && withLocalTimes(` ${change.startsWith(`${name} `) ? change : capitalized(change)}.`);

// The registry's sentences on the service that probably makes this one fail; empty without evidence.
export const likelyCauseText = ({ likely_cause: cause }) =>
  cause ? `${withLocalTimes(cause.text)}.${changeText(cause)}` : "";

// The cause has no name if the token may not see it.
export function LikelyCause({ state }) {
  if (!state.likely_cause) return null;
  const name = state.likely_cause.service_name !== state.service_name && state.likely_cause.service_name;
  return html`<p class="likely-cause">${likelyCauseText(state)} ${name && html`<a href=${link(["services", name])}>Open ${name}</a>`}</p>`;
}

// Empty unless the service is a likely cause.
export function victimsText(name) {
  const names = states.victims.get(name)?.map((one) => one.service_name);
  return names ? `It probably makes ${some(names)} fail.` : "";
}

// A cause may be on another card than its victims, or on none, so the overview names the causes first.
export function Causes() {
  if (!states.victims.size) return null;
  const item = ([name, victims]) => {
    const state = states.unwell.get(name);
    const names = victims.slice(0, MAX_DESCRIBED).map((one) => one.service_name);
    return html`
      <li key=${name}>
        <div><b>${serviceLink(name)}</b> ${state && html`<${StateMark} state=${state} />`}</div>
        <p>It probably makes ${serviceLinks(names)}${andMore(victims.length - names.length)} fail.${changeText(victims[0].likely_cause)}</p>
      </li>`;
  };
  const more = states.victims.size - MAX_DESCRIBED;
  return html`
    <section class="card state" data-level="bad" aria-label="Likely causes" id="causes">
      <h2>${states.victims.size > 1 ? "Likely causes" : "Likely cause"}</h2>
      <ul class="outages">${[...states.victims].slice(0, MAX_DESCRIBED).map(item)}</ul>
      ${more > 0 && html`<p class="others"><a href=${link(["services"])}>${plural(more, "more cause")}</a></p>`}
    </section>`;
}

// "down for 3 min", "degraded"
export const StateMark = ({ state: { health, since } }) =>
  health === "down"
    ? html`<${Mark} level="down">down${since && html` for <${Since} time=${since} />`}<//>`
    : html`<${Mark} level=${levelOf(health)}>${health}<//>`;

// The registry gives `runbook_url` only for http and https. Any other runbook stays text.
export function Contact({ state: { owner, runbook, runbook_url: url } }) {
  if (!owner && !runbook) return null;
  const book = url ? html`<a href=${url} target="_blank" rel="noreferrer noopener">${runbook}</a>` : runbook;
  return html`
    <p class="contact">
      ${owner && html`<span><span class="dim">Owner:</span> ${owner}</span>`}${" "}
      ${runbook && html`<span><span class="dim">Runbook:</span> ${book}</span>`}
    </p>`;
}

export const Together = ({ isCurrent }) =>
  isCurrent &&
  states.together &&
  html`<p class="banner" id="together"><b>${withLocalTimes(states.together.text)}.</b></p>`;

// A filter sees only registered instances. Without this line, a team's bookmark would hide exactly its problems.
export function Unmatched({ health, names }) {
  if (!names.length) return null;
  return html`
    <p class="banner unmatched" data-level=${levelOf(health)}>
      <b>${capitalized(health)}: ${serviceLinks(names.slice(0, MAX_LINKS))}${andMore(names.length - MAX_LINKS)}.</b>${" "}
      The filter cannot judge instances that are gone, so ${names.length === 1 ? "this service" : "these services"} may belong in this list.
    </p>`;
}

function Troubled({ state, isCurrent }) {
  const { service_name: name, health, since } = state;
  const { sentences, counts } = factsOf(state);
  const level = health === "down" ? health : levelOf(health);
  const mark = isCurrent && since && html`<${Mark} level=${level}>for <${Since} time=${since} /><//>`;
  return html`
    <li>
      <div><b>${serviceLink(name)}</b> ${mark} ${(health !== "down" || state.listed > 0) && html`<span>${counts}</span>`}</div>
      <${LikelyCause} state=${state} />
      <p>${sentences.join(" ")} <${CalledBy} of=${state} /></p>
      <${Contact} state=${state} />
      ${isCurrent && state.can_dismiss && html`<${DismissButton} name=${name} state=${state} />`}
    </li>`;
}

// The services in one state: the first in full, the next by name. count: all, also those beyond the registry's answer.
// If the states are not current, the card stays, in grey and with its time: the last news may be all that there is.
export function Problems({ health, count, isCurrent }) {
  if (!count) return null;
  const all = [...states.unwell.values()].filter((one) => one.health === health);
  const named = all.slice(MAX_DESCRIBED, MAX_DESCRIBED + MAX_LINKS).map((one) => one.service_name);
  const more = count - Math.min(all.length, MAX_DESCRIBED) - named.length;
  const level = levelOf(health);
  return html`
    <section class="card state" data-level=${isCurrent ? level : "calm"} aria-label=${`Services that are ${health}`} id=${health}>
      <h2>${isCurrent ? capitalized(health) : `Last known as ${health}, at ${clock(states.heardAt)}`}</h2>
      <ul class="outages">
        ${all.slice(0, MAX_DESCRIBED).map((one) => html`<${Troubled} key=${one.service_name} state=${one} isCurrent=${isCurrent} />`)}
      </ul>
      ${
        named.length + more > 0 &&
        html`
          <p class="others">
            <span>${named.length ? ["Also: ", serviceLinks(named), andMore(more)] : `${plural(more, "service")} left out`}.</span>${" "}
            ${isCurrent && html`<a href=${link(["services"], { level })}>Show the list</a>`}
          </p>`
      }
    </section>`;
}

// Slowness is no state, so these services may be on the card of the degraded ones, too.
export function SlowServices() {
  if (!states.slow.size) return null;
  const all = [...states.slow.values()];
  const named = all.slice(MAX_DESCRIBED, MAX_DESCRIBED + MAX_LINKS).map((one) => one.service_name);
  const item = (state) => html`
    <li key=${state.service_name}>
      <div><b>${serviceLink(state.service_name)}</b> <${Mark} level="warn">for <${Since} time=${state.slow.since} /><//></div>
      <p>${slowText(state)}</p>
      <${LikelyCause} state=${state} />
      <${Contact} state=${state} />
    </li>`;
  return html`
    <section class="card state" data-level="warn" aria-label="Services that are slow" id="slow">
      <h2>Slow</h2>
      <ul class="outages">${all.slice(0, MAX_DESCRIBED).map(item)}</ul>
      ${named.length > 0 && html`<p class="others">Also: ${serviceLinks(named)}${andMore(states.slowCount - MAX_DESCRIBED - named.length)}.</p>`}
    </section>`;
}

export function UnknownNames({ names }) {
  const [isWhole, setWhole] = useState(false);
  if (!names.length) return null;
  const item = (one) => html`
    <li key=${one.service_name}>
      <div><b>${serviceLink(one.service_name)}</b> <${Mark} level="warn">last <${Since} time=${one.last_seen} /> ago<//></div>
      <p>${one.nearest && html`This may be a typo for ${serviceLink(one.nearest)}. `}<${CalledBy} of=${one} /></p>
      <${DismissButton} name=${one.service_name} />
    </li>`;
  return html`
    <section class="card state" data-level="warn" aria-label="Unknown names" id="unknown-names">
      <h2>Asked for, but never registered</h2>
      <ul class="outages">${names.slice(0, isWhole ? undefined : FIRST_UNKNOWN).map(item)}</ul>
      ${isWhole && outages.moreUnknown > 0 && html`<p class="dim">Callers ask for ${plural(outages.moreUnknown, "more unknown name")}.</p>`}
      ${names.length > FIRST_UNKNOWN && html`<button type="button" onClick=${() => setWhole(!isWhole)}>${isWhole ? "Show less" : "Show more"}</button>`}
    </section>`;
}
