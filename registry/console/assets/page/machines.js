// The list of machines: every host that has or has just lost an instance, and the machines that have a record.

import { useAnswer } from "./answer.js";
import { useCatalog } from "./catalog.js";
import { html, useMemo } from "./dom.js";
import { wordsOf } from "./filter.js";
import { link, replace } from "./router.js";
import { may, maySeeAny } from "./session.js";
import { STATE, Table, listColumn } from "./table.js";
import { byLevel, judge } from "./verdicts.js";
import { Mark, causeText, naturally, plural } from "./words.js";

const MAX_RECORDS = 1_000; // in one answer
const MAX_FAILING_HOSTS = 100; // in GET /failures
const MANY_INSTANCES = 5_000;
const ASK_EACH_MS = 10_000;
const LOOPBACK = /^(localhost$|127\.|::1$)/;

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
function stateOf({ record, total, listed, unhealthy, cutOff, lost }, isWhole) {
  if (RECORD_STATES[record?.status]) return RECORD_STATES[record.status];
  if (unhealthy || cutOff || lost) return listed ? ["warn", "degraded"] : ["bad", !isWhole ? "has failures" : total ? "none listed" : "all lost"];
  if (!total) return record?.instance_count ? ["ok", "healthy"] : ["calm", "no instances"];
  return listed < total ? ["calm", "not all listed"] : ["ok", "healthy"];
}

const failureCount = (row) => row.unhealthy + row.cutOff + row.lost;

// One row for each machine, problems first.
function machinesOf(services, records, failingHosts, isWhole) {
  const byHost = new Map();
  const machine = (name) => {
    const key = name.toLowerCase();
    if (!byHost.has(key)) byHost.set(key, { name, total: 0, listed: 0, unhealthy: 0, cutOff: 0, lost: 0, zones: new Set(), services: new Set() });
    return byHost.get(key);
  };
  for (const record of records) machine(record.name).record = record;
  for (const { name, addresses } of records) {
    // Every machine has the loopback address.
    for (const host of addresses) if (!LOOPBACK.test(host) && !byHost.has(host.toLowerCase())) byHost.set(host.toLowerCase(), machine(name));
  }
  for (const instances of services.values()) {
    for (const one of instances.values()) {
      const row = machine(one.host), [, word] = judge(one);
      row.total += 1;
      if (one.listed) row.listed += 1;
      if (word === "unhealthy") row.unhealthy += 1;
      if (word === "cut off" && one.breaker !== "forced_open") row.cutOff += 1;
      if (one.zone) row.zones.add(one.zone);
      row.services.add(one.service_name);
    }
  }
  for (const host of failingHosts.filter((one) => one.lost)) {
    const row = machine(host.name);
    row.lost += host.lost;
    for (const zone of host.lost_zones) row.zones.add(zone);
    for (const name of host.lost_services) row.services.add(name);
  }
  return [...new Set(byHost.values())].map((row) => {
    const [level, word] = stateOf(row, isWhole);
    return { ...row, level, word, zones: [...row.zones].sort(), services: [...row.services].sort() };
  }).sort((a, b) => byLevel(a.level, b.level) || failureCount(b) - failureCount(a) || naturally(a.name, b.name));
}

const noteOf = ({ name, record }) => record
  ? [...record.addresses.filter((host) => host !== name), causeText(record.cause)].filter(Boolean).join(" · ") : "";

const countColumn = (id, title) => ({
  id, title, width: "4.5rem", isCount: true, sortKey: (row) => row[id],
  draw: (row) => row[id] > 0 && html`<span class="refused">${row[id].toLocaleString("en")}</span>`,
});

const COLUMNS = [
  { id: "name", title: "Machine", width: "minmax(0, 1fr)", sortKey: (row) => row.name,
    draw: (row) => html`<b>${row.name}</b><span class="why" title=${noteOf(row)}>${noteOf(row)}</span>` },
  { ...STATE, width: "9.5rem", draw: (row) => html`<${Mark} level=${row.level}>${row.word}<//>` },
  { id: "instances", title: "Instances", width: "8rem", isCount: true, sortKey: (row) => row.total,
    draw: (row) => row.total > 0 && html`<span>${row.listed} of ${row.total} listed</span>` },
  { ...countColumn("unhealthy", "Unhealthy"), id: "failing", width: "5.5rem" }, // the id is in shared links
  countColumn("cutOff", "Cut off"),
  countColumn("lost", "Lost"),
  listColumn("zone", "Zone", "7rem", (row) => row.zones, 1),
  listColumn("services", "Services", "minmax(0, .7fr)", (row) => row.services),
];

export function Machines({ query }) {
  const catalog = useCatalog();
  const { services, lastId, isKnown } = catalog.picture;
  const failures = useFailures();
  // All records are a costly answer, so only those with a problem follow each change.
  const all = useAnswer(maySeeAny() && `machines?limit=${MAX_RECORDS}`);
  const troubled = useAnswer(maySeeAny() && `machines?troubled=true&limit=${MAX_RECORDS}`, lastId, ASK_EACH_MS);
  const machines = useMemo(() => {
    const described = (all.body?.machines ?? []).map((one) => troubled.body ? { ...one, status: "healthy", cause: "" } : one);
    return machinesOf(services, [...described, ...troubled.body?.machines ?? []], failures.body?.hosts ?? [], may("discover") && !catalog.query);
  }, [services, lastId, all.body, troubled.body, failures.body]);
  const { find = "", sort } = Object.fromEntries(query);
  const change = (fields) => replace(["machines"], { find, sort, ...fields });
  const words = wordsOf(find);
  const textOf = (row) => [row.name, row.word, noteOf(row), ...row.zones, ...row.services].join(" ").toLowerCase();
  const rows = isKnown ? machines.filter((row) => words.every((word) => textOf(row).includes(word))) : [];
  const notes = [
    failures.refused ? `Lost instances are unknown: ${failures.refused.message}.` : "Lost instances have crashed or expired in the last hour.",
    failures.body?.hosts.length >= MAX_FAILING_HOSTS && `Lost instances are counted only for the ${MAX_FAILING_HOSTS} worst hosts.`,
    troubled.refused && `Maintenance and machine checks are unknown: ${troubled.refused.message}.`,
    all.body?.next && `Beyond ${plural(MAX_RECORDS, "named machine")}, the others appear under their addresses.`,
    !may("discover") ? HIDDEN_SERVICES : catalog.query && "Only the instances of this page's services are counted.",
  ];
  return html`
    <div class="title">
      <h1 tabindex="-1">Machines</h1>
      <span class="dim" role="status">${!catalog.isFollowing ? "This page cannot list the machines." : !isKnown ? "Loading …"
        : `${find ? `${rows.length.toLocaleString("en")} of ` : ""}${plural(machines.length, "machine")}`}</span>
      <span />
    </div>
    <${FailureSummary} failures=${failures} />
    <div class="filters" role="search">
      <input type="search" name="find" aria-label="Search these machines" placeholder="Host, zone, service …" autocomplete="off" spellcheck="false"
        value=${find} onInput=${(event) => change({ find: event.target.value })} />
      <small class="dim">${notes.filter(Boolean).join(" ")}</small>
    </div>
    <${Table} label="Machines" columns=${COLUMNS} rows=${rows} linkOf=${(row) => link(["machines", row.name])} sort=${sort} sorted=${(next) => change({ sort: next })} />
    ${isKnown && !rows.length && html`<p>${machines.length ? "No machine matches this filter." : "No instance is registered on any machine."}</p>`}`;
}
