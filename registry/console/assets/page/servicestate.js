// The top of a service's page: its state, from GET /services/NAME/state, and how many instances are expected.

import { DismissButton, expect, OBSTACLES, removeExpectation } from "./actions.js";
import { useAnswer } from "./answer.js";
import { path } from "./api.js";
import { levelBeside } from "./callers.js";
import { catalog } from "./catalog.js";
import { html } from "./dom.js";
import { Explanation } from "./explanation.js";
import { outages } from "./outages.js";
import {
  CalledBy,
  Contact,
  factsOf,
  LikelyCause,
  lastChangeText,
  problemText,
  slowText,
  victimsText,
} from "./problems.js";
import { isTroubled, levelOf, troubleOf } from "./states.js";
import { reason } from "./verdicts.js";
import { Advice, capitalized, causeText, clock, Mark, plural, Since } from "./words.js";

const ASK_EACH_MS = 3_000;
const LEAST_MS = 500;

// Returns { state, trouble, last, heardAt }. state is null unless it is current; then `trouble` says why, if the
// first answer is not just awaited. last: the last answer, however old. changes: see useAnswer().
export function useServiceState(name, changes) {
  const options = { leastMs: LEAST_MS, isCostly: true };
  const answer = useAnswer(
    name && path("services", name, "state"),
    `${changes} ${catalog.writes}`,
    ASK_EACH_MS,
    options,
  );
  const trouble =
    troubleOf(answer) ||
    catalog.lag ||
    (answer.body && answer.isOverdue ? "waiting for a response from this replica" : "");
  return { state: trouble ? null : answer.body, trouble, last: answer.body, heardAt: answer.heardAt };
}

// "degraded for 3 min: 1 listed". The card below repeats none of this.
export function Headline({ state, trouble, traffic }) {
  if (!state) return trouble && html`<${Mark} level="calm">state unknown<//>`;
  if (state.health === "unknown") return null;
  const { counts } = factsOf(state);
  const time = state.since && html` for <${Since} time=${state.since} />`;
  return html`<${Mark} level=${levelBeside(levelOf(state.health), traffic)}>${state.health}${time}${counts && `: ${counts}`}<//>`;
}

function Problems({ state }) {
  const { sentences } = factsOf(state);
  const advice = state.problems.map((one) => html`<p><${Advice}>${one.advice}<//></p>`);
  return html`
    ${state.can_dismiss && html`<${DismissButton} name=${state.service_name} state=${state} />`}
    <${LikelyCause} state=${state} />
    ${sentences.slice(0, -1).map((text) => html`<p>${text}</p>`)}
    <p>${sentences.at(-1)} ${slowText(state)} <${CalledBy} of=${state} /> ${victimsText(state.service_name)}</p>
    <${Contact} state=${state} />
    ${advice.length > 1 || state.likely_cause ? html`<details class="raw"><summary>Advice</summary>${advice}</details>` : advice}`;
}

const Slow = ({ state }) => html`
  <${LikelyCause} state=${state} />
  <p>${slowText(state)} <span class="dim">For <${Since} time=${state.slow.since} /></span></p>
  <${Contact} state=${state} />`;

function Quiet({ state: { health, last_change: last } }) {
  const text = health === "dismissed" ? "An operator has accepted the outage" : "This is no outage";
  return html`
    <p>${outages.onlyAfter ? `Outages are recorded ${outages.onlyAfter}` : text}.</p>
    ${last && html`<p>${lastChangeText(last)} <span class="dim"><${Since} time=${last.at} /> ago</span></p>`}`;
}

const Unknown = ({ trouble, last, heardAt }) => html`
  <p>${capitalized(trouble)}.</p>
  ${isTroubled(last?.health) && html`<p>At ${clock(heardAt)} the service was ${last.health}. ${last.problems.map(problemText).join(" ")}</p>`}`;

// told: the result of useServiceState(). A healthy service has no card, unless it is slow.
export function StateCard({ told }) {
  const { state, trouble } = told;
  if (state ? ["healthy", "unknown"].includes(state.health) && !state.slow : !trouble) return null;
  const View = isTroubled(state?.health) ? Problems : state?.slow ? Slow : Quiet;
  return html`
    <section class="card service-notice" data-level=${state?.slow ? "warn" : levelOf(state?.health)} aria-label="State" id="state">
      ${state ? html`<${View} state=${state} />` : html`<${Unknown} ...${told} />`}
    </section>`;
}

// What GET /why adds to the card and to the rows of the instances. changes: see useAnswer().
export function Findings({ name, told: { state, trouble }, instances, changes }) {
  const { health, problems = [], last_change: last } = state ?? {};
  const without = [
    "asked_for",
    // Without a state, as from an older replica, the findings say that the service is down.
    !trouble && ["down", "dismissed", "none_healthy"],
    state && health !== "unknown" && "policy_failover",
    state?.failed_over_to && "failed_over",
    health === "down" && problems[0]?.code === "unrouted" && "unrouted",
    (health === "down" || last) && "gone",
    instances.size ? ["gone", "expired", "draining"] : "none_left",
  ].flat();
  const onlyAdvice = problems.some((one) => one.code === "cut_off") ? ["panic"] : [];
  const onCard = (at) => causeText([...problems, last].find((one) => one?.address === at)?.cause);
  const causeAt = (at = last?.address) => (instances.has(at) ? reason(instances.get(at)) : onCard(at));
  return html`<${Explanation} query=${name} state=${changes} ...${{ without, onlyAdvice, causeAt }} isService />`;
}

function expectationText({ expected, expected_by: by }) {
  if (expected === null) return "No number of instances is expected.";
  const who = by === "operator" ? "an operator" : "its metadata (registry-expect)";
  return `${expected ? `Expected: ${plural(expected, "instance")}` : "It may be empty"}, as declared by ${who}.`;
}

export function Expectation({ state }) {
  const why = OBSTACLES.drain(state.service_name);
  const button = (label, act) =>
    html`<button type="button" disabled=${Boolean(why)} title=${why || undefined} onClick=${() => act(state)}>${label}</button>`;
  return html`
    <section class="expectation" aria-label="Expected instances">
      <span>${expectationText(state)}</span>
      ${button("Expect …", expect)}
      ${state.expected_by === "operator" && button("Remove the expectation …", removeExpectation)}
      ${state.notes.map((note) => html`<p class="refused">${capitalized(note)}.</p>`)}
    </section>`;
}
