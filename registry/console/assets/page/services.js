// The list of services, problems first, with its filter.

import { OBSTACLES } from "./actions.js";
import { useAnswer } from "./answer.js";
import { useCatalog } from "./catalog.js";
import { html, useMemo, useState } from "./dom.js";
import { Explanation } from "./explanation.js";
import { FIELDS, choices, filterOf } from "./filter.js";
import { go, link, replace } from "./router.js";
import { LongList, useNarrow } from "./virtual.js";
import { Mark, plural } from "./words.js";

// The health of a whole service; `level` in the address.
const STATES = {
  bad: "failing: no instance that can be called",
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
      ${services.size > 1 && field("level", "service", Object.entries(STATES))}
      ${Object.entries(choices(services)).map(([name, { values: known, more }]) => {
        const values = now[name] && !known.includes(now[name]) ? [now[name], ...known] : known;
        return values.length > 0 && field(name, name, values.map((value) => [value, value]), more);
      })}
      ${isSet && html`<button type="button" onClick=${() => changed({})}>Clear the filter</button>`}
    </div>`;
}

function Row({ name, verdict, found, query }) {
  const { level, listed, total, why } = verdict;
  return html`
    <a class="row" href=${link(["services", name], query)} data-level=${level}>
      <b>${name}</b>
      <span class="why">${why}</span>
      <span class="count">${found > 0 && found < total && html`<small class="dim">${found} match</small> `}<${Mark} level=${level}>${listed} of ${total} listed<//></span>
    </a>`;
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
  const isNarrow = useNarrow();
  const { services, isKnown } = catalog.picture;
  const text = query.toString();
  const matches = useMemo(() => filterOf(query), [text]);
  const { level, ...kept } = Object.fromEntries(query);
  const all = [];
  for (const name of catalog.sorted()) {
    if (level && catalog.verdict(name).level !== level) continue;
    const instances = services.get(name);
    let found = instances.size;
    if (matches) {
      found = 0;
      for (const instance of instances.values()) if (matches(instance)) found += 1;
    }
    all.push({ name, found, verdict: catalog.verdict(name) });
  }
  const isFew = isKnown && all.reduce((sum, row) => sum + row.found, 0) <= MAX_ASKED;
  const others = useAllMatching(catalog, query, matches, isFew && !query.get("status"));
  const rows = all.filter((row) => row.found || others.has(row.name));
  const isFiltered = matches || level;
  const why = OBSTACLES.registerAny();
  return html`
    <div class="title">
      <h1 tabindex="-1">Services</h1>
      <span class="dim" role="status">${!catalog.isFollowing ? "This page cannot list the services." : !isKnown ? "Loading …" : isFiltered
        ? `${rows.length.toLocaleString("en")} of ${plural(services.size, "service")}` : plural(services.size, "service")}</span>
      <button class="main" type="button" disabled=${Boolean(why)} title=${why || undefined}
        onClick=${() => go(["register"])}>Register an instance</button>
    </div>
    <${Filter} query=${query} services=${services} changed=${(next) => replace(["services"], next)} />
    <${LongList} items=${rows} height=${isNarrow ? 64 : 44} keyOf=${(row) => row.name} label="Services"
      draw=${(row) => html`<${Row} ...${row} query=${kept} />`} />
    ${isKnown && !rows.length && (isFiltered
      ? html`<p>No service matches this filter.</p>${kept.text && html`<${Explanation} query=${kept.text} withMatches />`}`
      : html`<p>Nothing is registered.</p>`)}`;
}
