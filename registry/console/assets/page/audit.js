// Recent changes and refusals at all replicas: GET /audit.

import { useAnswer } from "./answer.js";
import { html } from "./dom.js";
import { Options } from "./field.js";
import { pathOf, Trouble, useSettled } from "./paging.js";
import { replace } from "./router.js";
import { session } from "./session.js";
import { localTime, withLocalTimes } from "./words.js";

const ASK_EACH_MS = 10_000;
const KINDS = {
  "": "All kinds",
  admin: "Changes that need an administrator",
  operation: "Operations, such as drains and policies",
  write: "Other writes",
  refusal: "Refusals",
};
const PERIODS = { "": "Any time", "1h": "Last hour", "1d": "Last day" };
const LIMITS = { 100: "Up to 100", 1000: "Up to 1,000" };
const COLUMNS = Object.entries({
  Time: ({ at }) => html`<time datetime=${at} title=${at}>${localTime(at)}</time>`,
  Token: (record) => record.who,
  Request: ({ request, details }) =>
    html`${request}${Object.entries(details).map(([name, text]) => html`<br /><small class="dim">${name}: ${text}</small>`)}`,
  Result: (record) => record.result,
  From: (record) => record.remote,
  Replica: (record) => record.node_id,
});

function Records({ records, notes, missing }) {
  const row = (one) =>
    html`<tr>${COLUMNS.map(([title, draw]) => html`<td data-title=${title}>${draw(one)}</td>`)}</tr>`;
  const table = html`
    <table>
      <thead><tr>${COLUMNS.map(([title]) => html`<th scope="col">${title}</th>`)}</tr></thead>
      <tbody>${records.map(row)}</tbody>
    </table>`;
  return html`
    ${missing.length > 0 && html`<p class="refused" role="alert">This list is incomplete.</p>`}
    <p>${notes.map((text) => html`${withLocalTimes(text)}<br />`)}</p>
    ${records.length ? table : html`<p>No record matches among the replicas and periods that are covered.</p>`}`;
}

export function Audit({ query }) {
  const wanted = { who: "", kind: "", since: "", limit: "100", ...Object.fromEntries(query) };
  const asked = useSettled(pathOf("audit", { ...wanted, who: wanted.who.trim() }));
  const answer = useAnswer(session.access.admin ? asked : null, "", ASK_EACH_MS);
  const changed = ({ target }) => replace(["audit"], { ...wanted, [target.name]: target.value });
  const choice = (name, label, texts) => html`
    <select name=${name} aria-label=${label} value=${wanted[name]} onChange=${changed}><${Options} of=${Object.entries(texts)} /></select>`;
  if (!session.access.admin) return html`<h1 tabindex="-1">Audit</h1><p>Only an administrator can see the audit.</p>`;
  return html`
    <h1 tabindex="-1">Audit</h1>
    <div class="filters" role="search">
      <input type="search" name="who" aria-label="Token" placeholder="A token's whole name" autocomplete="off"
        autocapitalize="none" spellcheck="false" value=${wanted.who} onInput=${changed} />
      ${choice("kind", "Kind", KINDS)}${choice("since", "Period", PERIODS)}${choice("limit", "Limit", LIMITS)}
    </div>
    <section class="card" id="audit" aria-label="Audit">
      <${Trouble} answer=${answer} />
      ${answer.body && html`<${Records} ...${answer.body} />`}
    </section>`;
}
