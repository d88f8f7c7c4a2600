// The list of services, those that are down first, with its filter.

import { OBSTACLES } from "./actions.js";
import { useAnswer } from "./answer.js";
import { useCatalog } from "./catalog.js";
import { html, useMemo, useState } from "./dom.js";
import { DownFor, OutagesTrouble, UnmatchedDown, calledBy } from "./down.js";
import { Explanation } from "./explanation.js";
import { FIELDS, choices, filterOf, wordsOf } from "./filter.js";
import { outages } from "./outages.js";
import { go, link, replace } from "./router.js";
import { STATE, Table, listColumn } from "./table.js";
import { SERVICE_WORDS } from "./verdicts.js";
import { Mark, capitalized, plural } from "./words.js";

// The health of a whole service; `level` in the address.
const STATES = {
  bad: "down or failing: no healthy instance",
  warn: "degraded: some instances are not listed",
  calm: "some instances are starting or draining",
  ok: "healthy: all instances are listed",
};

// The fields of the filter; changed(query) puts them into the address.
export function Filter({ query, services, changed }) {
  const now = Object.fromEntries(FIELDS.map((field) => [field, query.get(field) ?? ""]));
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

function Name({ name, why, outage }) {
  const text = outage ? `${capitalized(why)}. ${calledBy(outage).join("")}` : why;
  return html`<b title=${name}>${name}</b><span class="why" title=${text}>${text}</span>`;
}

const COLUMNS = [
  { id: "name", title: "Service", width: "minmax(0, 1fr)", sortKey: (row) => row.name, draw: Name },
  { ...STATE, width: "9.5rem", draw: ({ outage, level, word }) => outage
    ? html`<${DownFor} outage=${outage} />` : html`<${Mark} level=${level}>${word ?? SERVICE_WORDS[level]}<//>` },
  { id: "instances", title: "Instances", width: "11.5rem", isCount: true, sortKey: (row) => row.total, draw: ({ found, listed, total }) => total > 0 && html`
    <span>${listed} of ${total} listed${found > 0 && found < total && html`<small class="dim"> ${plural(found, "match", "matches")}</small>`}</span>` },
  listColumn("version", "Versions", "7.5rem", (row) => row.versions),
  listColumn("tag", "Tags", "minmax(0, .75fr)", (row) => row.tags),
  listColumn("source", "Source", "minmax(0, .45fr)", (row) => row.sources, 1),
];

const unknownRow = (one) => ({
  name: one.service_name, level: "warn", word: "never registered", total: 0, versions: [], tags: [], sources: [],
  why: calledBy(one).join("") + (one.nearest ? ` This may be a typo for ${one.nearest}.` : ""),
});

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
  const names = catalog.sorted(), all = [];
  for (const name of names) {
    if (level && catalog.verdict(name).level !== level) continue;
    const instances = services.get(name) ?? new Map();
    let found = instances.size;
    if (matches) {
      found = 0;
      for (const instance of instances.values()) if (matches(instance)) found += 1;
    }
    all.push({ name, found, ...catalog.verdict(name) });
  }
  const isFew = isKnown && all.reduce((sum, row) => sum + row.found, 0) <= MAX_ASKED;
  const others = useAllMatching(catalog, query, matches, isFew && !query.get("status"));
  // A row without instances has no status, zone or tag.
  const hasText = (own) => !kept.status && !kept.zone && !kept.tag && wordsOf(kept.text).every((word) => own.toLowerCase().includes(word));
  const isMatch = (row) => row.found || others.has(row.name) || (row.outage && hasText(`${row.name} down ${row.why}`));
  const rows = all.filter(isMatch);
  const unmatched = all.filter((row) => row.outage && (!row.total || row.outage.reason === "ended") && !isMatch(row));
  const unknown = level ? [] : catalog.unknownNames().map(unknownRow).filter((row) => hasText(row.name));
  const shown = [...rows.filter((row) => row.outage), ...unknown, ...rows.filter((row) => !row.outage)];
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
    <${OutagesTrouble} trouble=${outages.trouble || (outages.moreDown > 0 && `${outages.moreDown.toLocaleString("en")} older outages are not shown`)} />
    <${UnmatchedDown} names=${unmatched.map((row) => row.name)} />
    <${Table} label="Services" columns=${COLUMNS} rows=${shown} linkOf=${(row) => link(["services", row.name], kept)}
      sort=${sort} sorted=${(next) => replace(["services"], { ...kept, level, sort: next })} />
    ${isKnown && !shown.length && (isFiltered
      ? html`<p>No ${unmatched.length > 0 && "other "}service matches this filter.</p>${kept.text && html`<${Explanation} query=${kept.text} withMatches />`}`
      : html`<p>Nothing is registered.</p>`)}`;
}
