// The overview's cards of the services that are down, and of the unknown names that callers ask for.

import { DismissButton } from "./actions.js";
import { CallerName, andMore, callerText } from "./callers.js";
import { html, useState } from "./dom.js";
import { outages } from "./outages.js";
import { link } from "./router.js";
import { outageText } from "./verdicts.js";
import { Mark, Since, capitalized, plural } from "./words.js";

const MAX_DOWN = 5;
const FIRST_UNKNOWN = 3;
const MAX_CALLERS = 5;
const MAX_NAMED = 10; // by GET /outages; if it names fewer callers, the others are hidden
const MAX_UNMATCHED = 50;

const serviceLink = (name) => html`<a href=${link(["services", name])}>${name}</a>`;

// "Called by shop, mail and 3 more." draw(caller) returns what is shown for a caller; the result is a list of parts.
export function calledBy({ callers, caller_count: count }, draw = callerText) {
  if (!callers.length) return [count ? `It has ${plural(count, "caller")} that your token may not see.` : "No caller is known."];
  const shown = callers.slice(0, MAX_CALLERS), hidden = callers.length < MAX_NAMED ? count - callers.length : 0;
  return [...shown.flatMap((one, place) => [place ? ", " : "Called by ", draw(one)]), andMore(count - shown.length - hidden, hidden), "."];
}

const Callers = ({ of }) => calledBy(of, (one) => html`<${CallerName} caller=${one} hasLink />`);

export const DownFor = ({ outage }) => html`<${Mark} level="down">down for <${Since} time=${outage.since} /><//>`;

export const OutagesTrouble = ({ trouble }) => trouble && html`<p class="dim">Services that are down may be missing here: ${trouble}.</p>`;

// A filter sees only registered instances. Without this line, a team's bookmark would hide exactly its outages.
export const UnmatchedDown = ({ names }) => names.length > 0 && html`
  <p class="banner" id="unmatched"><b>Down: ${names.slice(0, MAX_UNMATCHED).map((name, place) => [place ? ", " : "", serviceLink(name)])}
    ${andMore(names.length - MAX_UNMATCHED)}.</b> The filter cannot judge instances that are gone, so ${names.length === 1 ? "this service" : "these services"} may belong in this list.</p>`;

export function Down({ down }) {
  if (!down.length) return null;
  return html`
    <section class="card state" data-level="bad" aria-label="Services that are down" id="down">
      <h2>Down</h2>
      <ul class="outages">${down.slice(0, MAX_DOWN).map((outage) => html`
        <li key=${outage.service_name}>
          <div><b>${serviceLink(outage.service_name)}</b> <${DownFor} outage=${outage} /></div>
          <p>${capitalized(outageText(outage))}. <${Callers} of=${outage} /></p>
          <${DismissButton} name=${outage.service_name} />
        </li>`)}</ul>
      ${down.length > MAX_DOWN && html`<p><a href=${link(["services"], { level: "bad" })}>Show ${(down.length - MAX_DOWN).toLocaleString("en")} more</a></p>`}
    </section>`;
}

export function UnknownNames({ names }) {
  const [isWhole, setWhole] = useState(false);
  if (!names.length) return null;
  return html`
    <section class="card state" data-level="warn" aria-label="Unknown names" id="unknown-names">
      <h2>Asked for, but never registered</h2>
      <ul class="outages">${names.slice(0, isWhole ? undefined : FIRST_UNKNOWN).map((one) => html`
        <li key=${one.service_name}>
          <div><b>${serviceLink(one.service_name)}</b> <${Mark} level="warn">asked for <${Since} time=${one.last_seen} /> ago<//></div>
          <p>${one.nearest && html`This may be a typo for ${serviceLink(one.nearest)}. `}<${Callers} of=${one} /></p>
          <${DismissButton} name=${one.service_name} />
        </li>`)}</ul>
      ${isWhole && outages.moreUnknown > 0 && html`<p class="dim">Callers ask for ${plural(outages.moreUnknown, "more unknown name")}.</p>`}
      ${names.length > FIRST_UNKNOWN && html`<button type="button" onClick=${() => setWhole(!isWhole)}>${isWhole ? "Show less" : "Show more"}</button>`}
    </section>`;
}
