// The list of machines. The registry says which machines there are, so `registry machine list` shows the same ones.

import { useAnswer } from "./answer.js";
import { ask } from "./api.js";
import { useCatalog } from "./catalog.js";
import { html, useMemo } from "./dom.js";
import { wordsOf } from "./filter.js";
import { link, replace } from "./router.js";
import { may, maySeeAny } from "./session.js";
import { STATE, Table, listColumn } from "./table.js";
import { byLevel } from "./verdicts.js";
import { Fraction, Mark, Since, causeText, naturally, plural } from "./words.js";

const MAX_PAGES = 100; // of 1,000 machines each
const MANY_INSTANCES = 5_000;
const ASK_EACH_MS = 10_000;

// [level, word] by the status of a machine's record.
export const RECORD_STATES = { draining: ["calm", "in maintenance"], unhealthy: ["bad", "check fails"], starting: ["calm", "not checked yet"] };

export const HIDDEN_SERVICES = "Services that your token may not see are left out.";

export function useFailures() {
  const catalog = useCatalog();
  // The registry reads all instances for this answer, so a large one is not asked after each change.
  const isLarge = catalog.totals().instances > MANY_INSTANCES;
  return useAnswer(maySeeAny() && "failures", isLarge ? "" : catalog.picture.lastId, ASK_EACH_MS);
}

// One line if most failures are on one host or in one zone.
export function FailureSummary({ failures: { body, refused } }) {
  if (refused || !body?.summary) return null;
  const { by, name, text } = body.summary;
  return html`
    <p class="banner" id="failures"><b>${text}.</b> ${by === "host"
      ? html`<a href=${link(["machines", name])}>Show this machine</a>` : html`<a href=${link(["machines"])}>Show the machines</a>`}</p>`;
}

// isWhole: this page sees all services, so it can tell that nothing on a host works.
function stateOf({ status, total, listed, unhealthy, cutOff, lost }, isWhole) {
  if (RECORD_STATES[status]) return RECORD_STATES[status];
  if (unhealthy || cutOff || lost) return listed ? ["warn", "degraded"] : ["bad", !isWhole ? "has failures" : total ? "none listed" : "all lost"];
  if (!total) return ["calm", "no instances"];
  return listed < total ? ["calm", "not all listed"] : ["ok", "healthy"];
}

const failureCount = (row) => row.unhealthy + row.cutOff + row.lost;

async function askPages(path) {
  const machines = [];
  let next = "";
  for (let page = 0; page < MAX_PAGES && next !== undefined; page += 1) {
    const { body } = await ask(next ? `${path}&after=${encodeURIComponent(next)}` : path);
    machines.push(...body.machines);
    next = body.next;
  }
  return { body: { machines, next } };
}

// One row for each machine, problems first. Behind a load balancer, a replica of an older version may answer without `usage`.
function rowsOf(machines, isWhole) {
  return machines.map(({ usage = { listed: 0, unhealthy: 0, cut_off: 0, lost: 0, zones: [], services: [] }, ...one }) => {
    const row = { ...one, ...usage, total: one.instance_count, cutOff: usage.cut_off };
    const [level, word] = stateOf(row, isWhole);
    return { ...row, level, word };
  }).sort((a, b) => byLevel(a.level, b.level) || failureCount(b) - failureCount(a) || naturally(a.name, b.name));
}

const noteOf = ({ name, addresses, cause }) => [...addresses.filter((host) => host !== name), causeText(cause)].filter(Boolean).join(" · ");

const countColumn = (id, title) => ({
  id, title, width: "4.5rem", isCount: true, sortKey: (row) => row[id],
  draw: (row) => row[id] > 0 && html`<span class="refused">${row[id].toLocaleString("en")}</span>`,
});

const COLUMNS = [
  { id: "name", title: "Machine", width: "minmax(0, 1fr)", sortKey: (row) => row.name,
    draw: (row) => html`<b>${row.name}</b><span class="why" title=${noteOf(row)}>${noteOf(row)}</span>` },
  { ...STATE, width: "9.5rem", draw: (row) => html`<${Mark} level=${row.level}>${row.word}<//>` },
  { id: "instances", title: "Instances", width: "6rem", isCount: true, sortKey: (row) => row.total,
    draw: (row) => row.total > 0 && html`<${Fraction} part=${row.listed} whole=${row.total} sentence=${`${row.listed} of ${row.total} listed`} />` },
  { ...countColumn("unhealthy", "Unhealthy"), id: "failing", width: "5.5rem" }, // the id is in shared links
  countColumn("cutOff", "Ejected"),
  countColumn("lost", "Lost"),
  listColumn("zone", "Zone", "minmax(7rem, .3fr)", (row) => row.zones, 1),
  listColumn("services", "Services", "minmax(0, 1.3fr)", (row) => row.services),
];

export function Machines({ query }) {
  const { lastId } = useCatalog().picture;
  const failures = useFailures();
  const { body, refused, isOverdue, heardAt } = useAnswer(maySeeAny() && "machines?hosts=true", lastId, ASK_EACH_MS, { read: askPages, isCostly: true });
  const machines = useMemo(() => rowsOf(body?.machines ?? [], may("discover")), [body]);
  const { find = "", sort } = Object.fromEntries(query);
  const change = (fields) => replace(["machines"], { find, sort, ...fields });
  const words = wordsOf(find);
  const textOf = (row) => [row.name, row.word, noteOf(row), ...row.zones, ...row.services].join(" ").toLowerCase();
  const rows = machines.filter((row) => words.every((word) => textOf(row).includes(word)));
  const notes = [
    "Lost instances have crashed or expired in the last hour.",
    body?.next && `Only the first ${plural(machines.length, "machine")} are shown.`,
    !may("discover") && HIDDEN_SERVICES,
  ];
  return html`
    <div class="title">
      <h1 tabindex="-1">Machines</h1>
      <span class="dim" role="status">${!body ? (refused || !maySeeAny() ? "This page cannot list the machines." : "Loading …")
        : `${find ? `${rows.length.toLocaleString("en")} of ` : ""}${plural(machines.length, "machine")}`}</span>
      <span />
    </div>
    ${(refused || isOverdue) && html`
      <p class="refused" role="alert">The machines cannot be read now: ${refused?.message ?? "the response is late"}.
        ${body && html` This list is <${Since} time=${new Date(heardAt).toISOString()} /> old.`}</p>`}
    <${FailureSummary} failures=${failures} />
    <div class="filters" role="search">
      <input type="search" name="find" aria-label="Search these machines" placeholder="Host, zone, service …" autocomplete="off" spellcheck="false"
        value=${find} onInput=${(event) => change({ find: event.target.value })} />
      <small class="dim">${notes.filter(Boolean).join(" ")}</small>
    </div>
    <${Table} label="Machines" columns=${COLUMNS} rows=${rows} linkOf=${(row) => link(["machines", row.name])} sort=${sort} sorted=${(next) => change({ sort: next })} />
    ${body && !rows.length && html`<p>${machines.length ? "No machine matches this filter." : "No instance is registered on any machine."}</p>`}`;
}
