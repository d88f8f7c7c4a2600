// The top of a service's page: its state, from GET /services/NAME/state, and how many instances are expected.

import { DismissButton, expect, OBSTACLES, removeExpectation } from "./actions.js";
import { useAnswer } from "./answer.js";
import { path } from "./api.js";
import { catalog } from "./catalog.js";
import { html } from "./dom.js";
import { outages } from "./outages.js";
import { CalledBy, Contact, lastChangeText, problemText } from "./problems.js";
import { isTroubled, levelOf, troubleOf } from "./states.js";
import { Advice, capitalized, clock, localTime, Mark, plural, Since } from "./words.js";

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
    (answer.body && answer.isOverdue ? "waiting for a new answer from this replica" : "");
  return { state: trouble ? null : answer.body, trouble, last: answer.body, heardAt: answer.heardAt };
}

// "degraded: 1 listed, 1 lost 3 min ago"
export function Headline({ state, trouble }) {
  if (!state) return trouble && html`<${Mark} level="calm">unknown<//>`;
  const { health, summary } = state;
  return health !== "unknown" && html`<${Mark} level=${levelOf(health)}>${health}: ${summary}<//>`;
}

function Problems({ state }) {
  const { service_name: name, health, since } = state;
  const item = (one) => html`<p>${problemText(one)}<br /><${Advice}>${one.advice}<//></p>`;
  return html`
    <h2 title=${since ? `since ${localTime(since)}` : undefined}>
      ${since ? html`${name} has been ${health} for <${Since} time=${since} />` : `${name} is ${health}`}
    </h2>
    ${state.can_dismiss && html`<${DismissButton} name=${name} state=${state} />`}
    <div class="told">
      ${state.problems.map(item)}
      <p><${CalledBy} of=${state} /></p>
      <${Contact} state=${state} />
    </div>`;
}

function Quiet({ state: { service_name: name, health, last_change: last } }) {
  return html`
    <h2>${health === "dismissed" ? `The outage of ${name} was dismissed` : `${name} is idle`}</h2>
    <div class="told">
      <p>It lists no instance${outages.areRecorded ? ", and that is no outage" : ". Outages are recorded only after the upgrade is finalized"}.</p>
      ${last && html`<p>${lastChangeText(last)} <span class="dim"><${Since} time=${last.at} /> ago</span></p>`}
    </div>`;
}

function Unknown({ name, trouble, last, heardAt }) {
  return html`
    <h2>The state of ${name} is unknown</h2>
    <div class="told">
      <p>${capitalized(trouble)}.</p>
      ${isTroubled(last?.health) && html`<p>At ${clock(heardAt)} it was ${last.health}. ${last.problems.map(problemText).join(" ")}</p>`}
    </div>`;
}

// told: the result of useServiceState(). A healthy service has no card.
export function StateCard({ name, told }) {
  const { state, trouble } = told;
  if (state ? ["healthy", "unknown"].includes(state.health) : !trouble) return null;
  const View = isTroubled(state?.health) ? Problems : Quiet;
  return html`
    <section class="card service-notice" data-level=${levelOf(state?.health)} aria-label="State" id="state">
      ${state ? html`<${View} state=${state} />` : html`<${Unknown} name=${name} ...${told} />`}
    </section>`;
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
