// Locks and their holders, the leader of a service, and the dialog that breaks a lock.

import { OBSTACLES } from "./actions.js";
import { useAnswer } from "./answer.js";
import { ask, path } from "./api.js";
import { catalog, useCatalog } from "./catalog.js";
import { useCluster } from "./cluster.js";
import { Copyable } from "./copy.js";
import { openDialog } from "./dialog.js";
import { html } from "./dom.js";
import { PAGE, Pages, pathOf, Trouble, useSettled } from "./paging.js";
import { link, replace } from "./router.js";
import { may } from "./session.js";
import { Mark, Since } from "./words.js";

const ASK_EACH_MS = 3_000;
const { ELECTION, MAX_TTL_S } = /* from files.py */ {};
const MAX_SEARCH = 200;

const REASONS = {
  broken: "An administrator broke it.",
  not_listed: "Its instance is no longer listed.",
  restored: "The cluster was restored.",
};

const count = (number) => number.toLocaleString("en");
const serviceOf = (name) => (name.startsWith(ELECTION) ? name.slice(ELECTION.length) : "");

function whyDelayed({ reason, ttl_seconds: ttl = MAX_TTL_S }) {
  return `${REASONS[reason] ?? `Its holder has lost it: ${reason}.`} It is granted again within ${ttl} s.`;
}

// heardAt: when the answer with this lock came.
const Age = ({ lock, heardAt }) =>
  html`<${Since} time=${new Date(heardAt - 1_000 * lock.age_seconds).toISOString()} />`;

// The dialog keeps the fence that was shown, so it cannot break a later grant.
function breakLock({ name, holder, fence, ttl_seconds: ttl }) {
  const service = serviceOf(name);
  openDialog({
    title: `Break the lock ${name}?`,
    body: html`
      <ul class="facts" id="dialog-facts">
        <li data-level="bad">This takes the lock from <b class="key">${holder}</b>, which has the fence <b>${fence}</b>.
          It learns that at its next renewal, and must stop its work.</li>
        <li data-level="calm">The lock is not granted for up to ${ttl} s, until that holder has certainly given up.
          Then any contender can take it, also the same one.</li>
        ${service && html`<li data-level="bad">${service} has no leader meanwhile. To keep this instance from leading, drain it instead.</li>`}
        <li data-level="calm">If the lock has passed on since you opened this, nothing is broken.</li>
      </ul>`,
    label: "Break the lock",
    isGrave: true,
    run: async () => {
      catalog.wrote(await ask(`${path("locks", name)}?fence=${fence}`, { method: "DELETE" }));
      return `The lock ${name} is broken. It is granted again within ${ttl} s.`;
    },
  });
}

function BreakButton({ lock }) {
  if (lock.state !== "held" || OBSTACLES.admin()) return null;
  return html`<button type="button" aria-label=${`Break the lock ${lock.name}`} onClick=${() => breakLock(lock)}>Break …</button>`;
}

function Row({ lock, heardAt }) {
  const { name, state, holder, client, fence, ttl_seconds: ttl } = lock;
  const service = serviceOf(name);
  const isHeld = state === "held";
  const cell = (title, content) => html`<td data-title=${content ? title : undefined}>${content}</td>`;
  return html`
    <tr>
      <td>
        <b>${service && may("discover", service) ? html`<a href=${link(["services", service])}>${name}</a>` : name}</b>
        ${!isHeld && html` <${Mark} level="warn">${state}<//><br /><small class="dim">${whyDelayed(lock)}</small>`}
      </td>
      ${cell("Holder", html`${!isHeld && html`<span class="dim">was </span>`}<span class="key">${holder}</span>`)}
      ${cell("Token", client)}
      ${cell("Fence", fence)}
      ${cell("Held for", isHeld && html`<${Age} lock=${lock} heardAt=${heardAt} />`)}
      ${cell("TTL", ttl && `${ttl} s`)}
      <td><${BreakButton} lock=${lock} /></td>
    </tr>`;
}

function Empty({ isFiltered }) {
  if (isFiltered) return html`<p>No lock matches.</p>`;
  return html`
    <p>No lock is held${may("discover") ? "" : " that your token may see"}. This runs a command under a lock:</p>
    <${Copyable} text="registry lock nightly -- ./backup.sh" />`;
}

export function Locks({ query }) {
  useCatalog();
  const usage = useCluster().state?.locks;
  const { search = "", after = "" } = Object.fromEntries(query);
  const asked = useSettled(pathOf("locks", { search: search.trim(), after, limit: PAGE }));
  const answer = useAnswer(asked, `${catalog.writes}`, ASK_EACH_MS, { isCostly: true, leastMs: 0 });
  const { locks = [], next, all_delayed: areAllDelayed } = answer.body ?? {};
  const titles = ["Lock", "Holder", "Token", "Fence", "Held for", "TTL"];
  return html`
    <div class="title">
      <h1 tabindex="-1">Locks</h1>
      ${usage && html`<span class="dim">${count(usage.held)} held and ${count(usage.delayed)} delayed, of at most ${count(usage.max_locks)}</span>`}
    </div>
    ${
      areAllDelayed &&
      html`<p class="banner" role="status"><b>The cluster was restored.</b> No lock is held any more, and none is granted in its
        first ${MAX_TTL_S} s, until all former holders have given up.</p>`
    }
    <div class="filters" role="search">
      <input type="search" name="search" aria-label="Search locks" placeholder="Name, holder or token …" autocomplete="off"
        autocapitalize="none" spellcheck="false" maxlength=${MAX_SEARCH} value=${search}
        onInput=${(event) => replace(["locks"], { search: event.target.value })} />
      ${!may("discover") && html`<small class="dim">You see only the locks in your token's lock permission, and the elections of its services.</small>`}
    </div>
    <section class="card" id="locks" aria-label="Locks">
      <${Trouble} answer=${answer} />
      ${
        locks.length > 0
          ? html`
            <table>
              <thead><tr>${titles.map((title) => html`<th scope="col">${title}</th>`)}<td></td></tr></thead>
              <tbody>${locks.map((one) => html`<${Row} key=${one.name} lock=${one} heardAt=${answer.heardAt} />`)}</tbody>
            </table>`
          : answer.body && html`<${Empty} isFiltered=${search || after} />`
      }
      <${Pages} after=${after} next=${next} pageAt=${(at) => link(["locks"], { search, after: at })} />
      ${locks.length > 0 && OBSTACLES.admin() && html`<p class="dim">Only an administrator can break a lock. ${OBSTACLES.admin()}</p>`}
    </section>`;
}

// A line for the page of a service that holds elections. state: of the service. changes: see useAnswer().
export function Leader({ name, instances, state, changes }) {
  const mayElect =
    state?.problems.some((one) => one.code === "no_leader") ||
    [...instances.values()].some((one) => one.tags?.includes("leader"));
  const answer = useAnswer(mayElect && path("locks", ELECTION + name), `${changes} ${catalog.writes}`, ASK_EACH_MS, {
    leastMs: 0,
  });
  const lock = answer.refused || answer.isOverdue ? null : answer.body;
  if (!lock || lock.state === "free") return null;
  return html`
    <section class="expectation" id="leader" aria-label="Leader">
      ${
        lock.state === "held"
          ? html`
            <div>Leader: <b><a class="key" href=${link(["services", name, lock.service_id])}>${lock.holder}</a></b>${" "}
              <span class="dim">for <${Age} lock=${lock} heardAt=${answer.heardAt} />, with the fence ${lock.fence}</span></div>`
          : html`<div>The lock of the leader is delayed. ${whyDelayed(lock)}</div>`
      }
      <${BreakButton} lock=${lock} />
    </section>`;
}
