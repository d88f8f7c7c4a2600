// What GET /why knows of a name, an id or an address: findings with advice, and similar names.

import { useAnswer } from "./answer.js";
import { html, useEffect, useState } from "./dom.js";
import { Elsewhere } from "./linked.js";
import { link } from "./router.js";
import { Registered } from "./sharing.js";
import { Advice, findingText, plural, some } from "./words.js";

const FIRST = 4;
const TYPED_MS = 300;

// The text once nobody has typed for a moment.
export function useTyped(text) {
  const [typed, set] = useState(text);
  useEffect(() => {
    const timer = setTimeout(() => set(text), TYPED_MS);
    return () => clearTimeout(timer);
  }, [text]);
  return typed;
}

// "[shop at ]10.0.0.7:80[ (ID)] is unhealthy since TIME: CAUSE"
const OF_INSTANCE = /^((?:\S+ at )?(\S+:\d+)(?: \(.*?\))?) (?:is|gets) [a-z ]+ since \d/;

// Returns [{ code, text, advice, places }]. Of a finding that the view shows already, only the place and the advice stay.
function shortened(findings, onlyAdvice, causeAt) {
  const kept = new Map();
  for (const { code, text: whole, advice } of findings) {
    const [, place, at = whole.match(/\((\S+)\)\. Callers: /)?.[1]] = whole.match(OF_INSTANCE) ?? [];
    const cause = causeAt(at)?.replace(/^half open: /, "");
    let text = findingText(whole);
    if (cause && code === "down") text = text.replace(`${cause} (${at})`, `the instance ${at}`);
    const isSaid = cause && (place ? text.endsWith(cause) : whole.replace(/ since \S+Z/, "") === cause);
    if (isSaid || onlyAdvice.includes(code)) text = "";
    const key = text || advice;
    if (key) kept.set(key, { code, text, advice, places: [...kept.get(key)?.places ?? [], place].filter(Boolean) });
  }
  return [...kept.values()];
}

// state: see useAnswer(). without: codes of findings that the view shows in another way; onlyAdvice: the same, but their advice stays.
// causeAt(address): the cause that the view shows for an instance, or without an address for its own subject.
// withMatches: the query was typed, so it may be a client's own id, and what it finds is listed.
// isService: the query is the name of a service, and the view leads to that service in other datacenters.
export function Explanation({ query, state, without = [], onlyAdvice = [], causeAt = () => "", withMatches = false, isService = false }) {
  const { body } = useAnswer(`why?q=${encodeURIComponent(useTyped(query))}${withMatches ? "" : "&exact=true"}`, state);
  const [isWhole, setWhole] = useState(false);
  const all = [...body?.outages ?? [], ...body?.findings ?? []].filter((one) => !without.includes(one.code));
  const findings = shortened(all, onlyAdvice, causeAt);
  const matches = (withMatches && body?.instances) || [];
  const elsewhere = isService && html`<${Elsewhere} name=${query} of=${body?.links} />`;
  if (!findings.length && !matches.length) return elsewhere;
  const more = findings.length - FIRST;
  const advice = (one) => {
    if (one.code !== "unknown") return one.advice && html`<${Advice}>${one.advice}<//>`;
    if (!body.nearest.length) return html`<span class="dim">Names must match exactly: see <a href=${link(["services"])}>all services</a></span>`;
    return html`Did you mean ${body.nearest.map((name, place) => html`${place ? ", " : ""}<a href=${link(["services", name])}>${name}</a>`)}?`;
  };
  return html`
    <section class="card findings" aria-label="Explanation">
      ${matches.length > 0 && html`
        <div class="sharing">
          <p>${body.query} names ${plural(body.counts.instances, "instance")}${matches.length < body.counts.instances && `; these are the first ${matches.length}`}:</p>
          <ul>${matches.map((one) => html`<${Registered} key=${one.service_id} one=${one} />`)}</ul>
        </div>`}
      ${findings.slice(0, isWhole ? undefined : FIRST).map((one) => html`
        <p>${one.text ? html`${one.text}<br />` : one.code === "machine_draining" ? "Maintenance · "
          : body.matched !== "registration" && one.places.length > 0 && `${some(one.places)} · `}${advice(one)}</p>`)}
      ${more > 0 && html`<button type="button" onClick=${() => setWhole(!isWhole)}>${isWhole ? "Show less" : `Show ${more} more`}</button>`}
    </section>
    ${elsewhere}`;
}
