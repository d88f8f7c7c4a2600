// What the views say of other datacenters: the table of links, the way to their services, and the age of their copies.

import { catalog } from "./catalog.js";
import { html } from "./dom.js";
import { links } from "./links.js";
import { datacenterOf, isRemote, remoteName } from "./remotenames.js";
import { link } from "./router.js";
import { Advice, capitalized, duration, findingText, Mark, plural, some } from "./words.js";

const MAX_NAMED = 5;
const LEVELS = { current: "ok", stale: "warn", gone: "warn", expired: "bad" };
const COLUMNS = [
  ["Datacenter"],
  ["State"],
  ["Delay", "the copies show the other datacenter as it was this long ago, or later"],
  ["Copies"],
  ["Failover", "the services that list its instances while they list none of their own"],
  ["Order", "a service fails over to the link with the lowest order"],
];

// The page follows other datacenters only if its address asks for them, so this loads it again.
function listWith(datacenter) {
  const text = datacenter && `@${datacenter}`;
  const query = datacenter && `?${new URLSearchParams({ datacenter })}`;
  return `${location.pathname}${query}${link(["services"], { text })}`;
}

const failoverText = (patterns) => (patterns.includes("*") ? "all services" : some(patterns) || "off");

// See Cell in replicas.js.
const Cell = ({ title, children }) => html`<td role="cell" data-title=${title}>${children}</td>`;

function Row({ one, isKnown }) {
  const { datacenter, state, failover } = one;
  return html`
    <tr role="row" data-link=${datacenter}>
      <th role="rowheader" scope="row"><a href=${listWith(datacenter)} title="Show its services">${datacenter}</a></th>
      <td role="cell"><${Mark} level=${isKnown ? LEVELS[state] : "calm"}>${isKnown ? state : "unknown"}<//></td>
      <${Cell} title="delay">${isKnown && `${state === "current" ? "at most " : ""}${duration(Math.max(1, one.age_seconds))}`}<//>
      <${Cell} title="copies">${one.copies.toLocaleString("en")}<//>
      <${Cell} title="failover">${failoverText(failover)}<//>
      <${Cell} title="order">${failover.length > 0 && String(one.order)}<//>
    </tr>`;
}

export function Links() {
  if (!links.all.length) return null;
  const trouble = catalog.lag || links.trouble;
  const findings = trouble ? [] : links.all.flatMap((one) => one.findings);
  return html`
    <section class="card" aria-label="Links to other datacenters" id="links">
      <h2>Links to other datacenters</h2>
      <table class="replicas" role="table" aria-label="Links">
        <thead role="rowgroup"><tr role="row">${COLUMNS.map(([name, title]) => html`<th role="columnheader" scope="col" title=${title}>${name}</th>`)}</tr></thead>
        <tbody role="rowgroup">${links.all.map((one) => html`<${Row} key=${one.name} one=${one} isKnown=${!trouble} />`)}</tbody>
      </table>
      ${trouble && html`<p class="refused">The state of the links is unknown: ${trouble}.</p>`}
      ${findings.map(({ text, advice }) => html`<p>${capitalized(findingText(text))}<br />${advice && html`<${Advice}>${advice}<//>`}</p>`)}
    </section>`;
}

// The overview's lines of all services that are failed over, also of those for which that is no problem.
export function FailedOver() {
  const names = new Map();
  for (const name of catalog.knowsStates ? catalog.sorted() : []) {
    const there = catalog.failedOverTo(name);
    if (there) (names.get(there) ?? names.set(there, []).get(there)).push(name);
  }
  const item = (name, place) => html`${place > 0 && ", "}<a href=${link(["services", name])}>${name}</a>`;
  return [...names].map(
    ([there, all]) => html`
      <p class="failed-over" key=${there}>
        <span class="dim">Failed over to ${there}:</span> ${all.slice(0, MAX_NAMED).map(item)}
        ${all.length > MAX_NAMED && html` <a href=${link(["services"], { status: "stand-in" })}>and ${plural(all.length - MAX_NAMED, "more", "more")}</a>`}
      </p>`,
  );
}

// Above the list of services. count: how many remote services the page has.
export function RemoteChoice({ count }) {
  const others = links.all.map((one) => one.datacenter).filter((name) => !catalog.datacenters.includes(name));
  const isShown = catalog.datacenters.length > 0;
  const offered = catalog.datacenters.includes("*") ? [] : others;
  if (catalog.chosen.length || !(isShown || offered.length)) return null;
  return html`
    <p class="dim remote-choice">
      ${isShown && html`<span>This page also has ${plural(count, "service")} of other datacenters.</span> <a href=${listWith("")}>Show only our own</a>`}
      ${offered.map((name) => html` <a key=${name} href=${listWith(name)}>Show the services of ${name}</a>`)}
    </p>`;
}

// The same service in other datacenters. of: `links` in the answer of GET /why, which narrow tokens get, too.
export function Elsewhere({ name, of }) {
  if (!of?.length || isRemote(name)) return null;
  const item = ({ datacenter, state, age_seconds: age }, place) => html`
    ${place > 0 && ", "}<a href=${link(["services", remoteName(name, datacenter)])}>${remoteName(name, datacenter)}</a>
    ${state !== "current" && html` <${Mark} level=${LEVELS[state]}>link ${state}, ${duration(age)} old<//>`}`;
  return html`<p id="elsewhere"><span class="dim">In other datacenters:</span> ${of.map(item)}</p>`;
}

// A warning if the instances of a remote or failed-over service come through a link that is not current.
export function LateCopies({ picture, name }) {
  const datacenter = datacenterOf(name) || catalog.failedOverTo(name);
  const ageMs = picture.lateLinks.get(datacenter);
  return (
    ageMs > 0 &&
    html`<p class="banner" id="late">The link to ${datacenter} is not current. The instances from there are shown as they were ${duration(ageMs / 1000)} ago.</p>`
  );
}
