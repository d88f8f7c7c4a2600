// The list of services, those that are down first, with its filter.

import { OBSTACLES } from "./actions.js";
import { useAnswer } from "./answer.js";
import { Listed, figures, givenUp, hasGivenUp, levelBeside } from "./callers.js";
import { useCatalog } from "./catalog.js";
import { html, useMemo, useState } from "./dom.js";
import { Explanation } from "./explanation.js";
import { FIELDS, choices, filterOf, statusOf, wordsOf } from "./filter.js";
import { RemoteChoice } from "./linked.js";
import { outages } from "./outages.js";
import { StateMark, Together, Unmatched, calledBy, lastChangeText, likelyCauseText, problemText, victimsText } from "./problems.js";
import { isRemote } from "./remotenames.js";
import { go, link, replace } from "./router.js";
import { isTroubled, levelOf, states } from "./states.js";
import { NARROW, STATE, Table, listColumn } from "./table.js";
import { useAllTraffic } from "./versions.js";
import { useNarrow } from "./virtual.js";
import { Mark, plural } from "./words.js";

// The state of a whole service; `level` in the address.
const STATES = { bad: "down", warn: "degraded", calm: "idle or dismissed", ok: "healthy" };

// The fields of the filter; changed(query) puts them into the address.
export function Filter({ query, services, changed }) {
  const now = Object.fromEntries(FIELDS.map((field) => [field, field === "status" ? statusOf(query) : query.get(field) ?? ""]));
  const [, look] = useState({}); // redraws on focus, as the choices may have changed
  const isSet = FIELDS.some((field) => now[field]);
  const field = (name, label, options, more = 0) => html`
    <label key=${name}>${label}
      <select name=${name} value=${now[name]} onFocus=${() => look({})} onChange=${(event) => changed({ ...now, [name]: event.target.value })}>
        <option value="">any</option>
        ${options.map(([value, text]) => html`<option key=${value} value=${value}>${text}</option>`)}
        ${more > 0 && html`<option disabled>and ${more.toLocaleString("en")} more: type one into the search</option>`}
      </select></label>`;
  return html`
    <div class="filter" role="search">
      ${services.size > 1 && field("level", "state", Object.entries(STATES))}
      ${Object.entries(choices(services)).map(([name, { values: known, more }]) => {
        const values = now[name] && !known.includes(now[name]) ? [now[name], ...known] : known;
        return values.length > 0 && field(name, name === "status" ? "instance status" : name, values.map((value) => [value, value]), more);
      })}
      ${isSet && html`<button type="button" onClick=${() => changed({})}>Clear the filter</button>`}
    </div>`;
}

// A row is { name, health, level, state, instances, found, traffic }. state: from GET /states, if that names the service.
// instances: see describe(). found: how many of them match the filter.

function problemsOf({ state, health, note, instances: { failedOverTo } }) {
  if (failedOverTo && !state?.problems.length) return `Failed over to ${failedOverTo}.`;
  if (!state) return note ?? "";
  if (!state.problems.length) return state.last_change ? lastChangeText(state.last_change) : "";
  const text = `${state.problems.map(problemText).join(" ")} ${calledBy(state).join("")}${state.owner && ` Owner: ${state.owner}.`}`;
  return health === "unknown" ? `Last known as ${state.health}: ${text}` : text;
}

function whyOf(row) {
  const causes = row.health === "unknown" ? [] : [likelyCauseText(row.state ?? {}), victimsText(row.name)];
  return [...causes, problemsOf(row)].filter(Boolean).join(" ");
}

const Name = (row) => html`<b title=${row.name}>${row.name}</b><span class="why" title=${whyOf(row)}>${whyOf(row)}</span>`;

function Instances({ health, state, instances, found }) {
  if (!state && !instances.total && !instances.standIns) return null;
  return html`<${Listed} state=${health !== "unknown" && state} instances=${instances} />${found > 0 && found < instances.total && html`<small class="dim"> ${plural(found, "match", "matches")}</small>`}`;
}

// The figures by which the rows are sorted. They outlive the view, so that the back button finds the rows in their places.
let ranking = new Map();

// A row must not move away just before a click or the Enter key.
function updateRanking(byName) {
  const isHeld = ranking.size > 0 && document.querySelector(".long:hover, .long :focus-visible");
  if (byName.size > 0 && !isHeld) ranking = byName;
}

const FIGURES = [["calls", "Calls", "calls_per_second"], ["errors", "Errors", "error_ratio"], ["p95", "p95", "p95_ms"]].map(([id, title, field], place) => ({
  id, title, width: id === "calls" ? "5.5rem" : "4.2rem", isCount: true,
  sortKey: (row) => ranking.get(row.name)?.traffic?.[field] ?? "",
  draw: (row) => row.traffic && html`<span>${figures(row.traffic)[place]}</span>`,
}));

const COLUMNS = [
  { id: "name", title: "Service", width: "minmax(0, 2fr)", sortKey: (row) => row.name, draw: Name },
  { ...STATE, width: "9.5rem", draw: ({ state, health, level, traffic }) => health === "down"
    ? html`<${StateMark} state=${state} />` : html`<${Mark} level=${levelBeside(level, traffic)}>${health}<//>` },
  { id: "instances", title: "Instances", width: "minmax(8rem, .5fr)", isCount: true, sortKey: (row) => row.instances.total, draw: Instances },
  ...FIGURES,
  { id: "given-up", title: "Given up", width: "5.5rem", isCount: true,
    sortKey: (row) => ranking.get(row.name)?.traffic?.given_up_ratio ?? "",
    draw: (row) => hasGivenUp(row.traffic) && html`<span>${givenUp(row.traffic)}</span>` },
  listColumn("version", "Versions", "minmax(6rem, 1fr)", (row) => row.instances.versions),
  listColumn("tag", "Tags", "minmax(0, 1.3fr)", (row) => row.instances.tags),
  listColumn("source", "Source", "minmax(4rem, .5fr)", (row) => row.instances.sources, 1),
];

// A table in a window up to this width has no room for these columns.
const CRAMPED = 1_200, OPTIONAL = ["tag", "source"];

const unknownRow = (catalog, one) => ({
  name: one.service_name, health: "never registered", level: "warn", instances: catalog.instancesOf(one.service_name),
  note: calledBy(one).join("") + (one.nearest ? ` This may be a typo for ${one.nearest}.` : ""),
});

// What the list cannot show; empty if it is complete.
function gapOf(catalog) {
  if (catalog.trouble) return `The states of the services are unknown: ${catalog.trouble}.`;
  if (states.leftOut) return `Too many services have problems: ${states.leftOut.toLocaleString("en")} of them are left out. So the state of each service without a listed problem is unknown here; its page shows it.`;
  return outages.onlyAfter ? `Services that are down may be missing here: outages are recorded ${outages.onlyAfter}.` : "";
}

// Beyond so many matches in the page, the registry's answer would be too long.
const MAX_ASKED = 1_000;

// The services in which any registration matches a filter with a tag or a zone. The page has only one registration for each
// address, but Prometheus' targets have them all.
function useAllMatching(catalog, query, matches, isWanted) {
  const asked = new URLSearchParams(catalog.query ?? "");
  const fields = ["tag", "zone"].filter((field) => query.get(field));
  for (const field of fields) asked.set(field, query.get(field));
  const { body } = useAnswer(isWanted && fields.length && `sd/prometheus?${asked}`);
  const instances = (body ?? []).map(({ targets: [target], labels }) => {
    const [service_name, service_id, status, zone, tags = ""] = ["service", "service_id", "health", "zone", "tags"].map((name) => labels[`__meta_registry_${name}`]);
    const [, host, port] = target.match(/^\[?(.*?)\]?:(\d+)$/);
    return { service_name, service_id, status, zone, host, port, cause: "", tags: tags.split(",") };
  });
  return new Set(instances.filter((one) => matches?.(one)).map((one) => one.service_name));
}

export function Services({ query }) {
  const catalog = useCatalog();
  const { services, isKnown } = catalog.picture;
  const text = query.toString();
  const matches = useMemo(() => filterOf(query), [text]);
  const { level, sort, ...kept } = Object.fromEntries(query);
  const sortedBy = sort?.replace(/^-/, ""), isNarrow = useNarrow(NARROW), isCramped = useNarrow(CRAMPED) && !isNarrow;
  const calls = useAllTraffic();
  const showsGivenUp = [...calls.byName.values()].some((one) => hasGivenUp(one.traffic));
  const hidden = [...(isCramped ? OPTIONAL : []), ...(showsGivenUp ? [] : ["given-up"])];
  const columns = COLUMNS.filter(({ id }) => !hidden.includes(id) || id === sortedBy);
  updateRanking(calls.byName);
  const names = catalog.sorted(), all = [], { knowsStates } = catalog;
  for (const name of names) {
    const health = catalog.health(name, knowsStates), state = states.unwell.get(name);
    // A service stays in a filtered list while its state is unknown.
    if (level && (isRemote(name) || levelOf(state?.health ?? "healthy") !== level)) continue;
    const instances = services.get(name) ?? new Map();
    let found = instances.size;
    if (matches) {
      found = 0;
      for (const instance of instances.values()) if (matches(instance)) found += 1;
    }
    all.push({ name, health, level: levelOf(health), state, instances: catalog.instancesOf(name), found, traffic: calls.byName.get(name)?.traffic });
  }
  const isFew = isKnown && all.reduce((sum, row) => sum + row.found, 0) <= MAX_ASKED;
  const others = useAllMatching(catalog, query, matches, isFew && !query.get("status"));
  // A row without instances has no status, zone or tag.
  const hasText = (own) => !kept.status && !kept.zone && !kept.tag && wordsOf(kept.text).every((word) => own.toLowerCase().includes(word));
  const hasProblem = (row) => isTroubled(row.state?.health);
  const isMatch = (row) => row.found || others.has(row.name) || (hasProblem(row) && hasText(`${row.name} ${row.health} ${whyOf(row)} owner=${row.state.owner}`));
  const rows = all.filter(isMatch);
  const unmatched = all.filter((row) => isTroubled(row.health) && (!row.instances.total || row.state.lost || row.state.problems[0].code === "lost") && !isMatch(row));
  const unknown = level ? [] : catalog.unknownNames().map((one) => unknownRow(catalog, one)).filter((row) => hasText(row.name));
  const isUrgent = (row) => hasProblem(row) || states.victims.has(row.name);
  const shown = [...rows.filter(isUrgent), ...unknown, ...rows.filter((row) => !isUrgent(row))];
  const gap = gapOf(catalog);
  const isFiltered = matches || level;
  const why = OBSTACLES.registerAny();
  return html`
    <div class="title">
      <h1 tabindex="-1">Services</h1>
      <span class="dim" role="status">${!catalog.isFollowing ? "This page cannot list the services." : !isKnown ? "Loading …" : isFiltered
        ? `${rows.length.toLocaleString("en")} of ${plural(names.length, "service")}` : plural(names.length, "service")}</span>
      <button class="main" type="button" disabled=${Boolean(why)} title=${why || undefined}
        onClick=${() => go(["register"])}>Register an instance</button>
    </div>
    <${Filter} query=${query} services=${services} changed=${(next) => replace(["services"], { ...next, sort })} />
    <${RemoteChoice} count=${names.filter(isRemote).length} />
    <${Together} isCurrent=${knowsStates} />
    ${gap && html`<p class="banner" id="gap">${gap}</p>`}
    ${["down", "degraded"].map((health) => html`<${Unmatched} health=${health} names=${unmatched.filter((row) => row.health === health).map((row) => row.name)} />`)}
    ${shown.length > 0 && html`
      <p class="find-note dim" id="figures">${calls.gap || "The traffic metrics cover the calls reported in the last minute."}
        ${!isNarrow && FIGURES.some(({ id }) => id === sortedBy) && " Rows keep their order while you point at them."}</p>`}
    <${Table} label="Services" columns=${columns} rows=${shown} linkOf=${(row) => link(["services", row.name], kept)}
      sort=${sort} sorted=${(next) => replace(["services"], { ...kept, level, sort: next })} />
    ${isKnown && !shown.length && (isFiltered
      ? html`<p>No ${unmatched.length > 0 && "other "}service matches this filter.</p>${kept.text && html`<${Explanation} query=${kept.text} withMatches />`}`
      : html`<p>Nothing ${catalog.isWhole ? "" : "that this page may show "}is registered.</p>`)}`;
}
