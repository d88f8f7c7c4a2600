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
// What a request does; the first pattern that matches counts. Those of Consul and Eureka are among them.
const ACTIONS = [
  [/^GET |^gRPC |^POST \/(route|v3)|\/preview$/, "Read"],
  [/^DELETE .*\/kv\b/, "Delete a key"],
  [/\/v1\/(kv|txn)\b/, "Write a key"],
  [/\/session\//, "Change a session"],
  [/\/heartbeat\/|\/check\/(pass|warn|fail|update)|^PUT .*\/apps\/.*}\/?$/, "Send a heartbeat"],
  [/\/check\//, "Change a check"],
  [/\/deregister|^DELETE .*\/apps\/.*}\/?$/, "Deregister an instance"],
  [/\/register$|^POST .*\/apps\//, "Register an instance"],
  [/\/apps\//, "Change an instance"],
  [/\/report$/, "Report calls"],
  [/\/drain$/, "Drain"],
  [/\/undrain$/, "End a drain"],
  [/^DELETE .*\/maintenance$/, "End a maintenance"],
  [/^PUT \/machines\//, "Begin a maintenance"],
  [/\/maintenance/, "Begin or end a maintenance"],
  [/\/machines\/|leave\b/, "Remove a machine"],
  [/^DELETE .*\/policy$/, "Reset a policy"],
  [/\/policy\/undo$/, "Bring back a policy"],
  [/\/policy\/applied$/, "Record an applied policy"],
  [/\/policy$/, "Set a policy"],
  [/\/canary$/, "Set a canary's share"],
  [/\/promote$/, "Promote a canary"],
  [/\/abort$/, "Roll back a canary"],
  [/\/breakers\//, "Set a circuit breaker"],
  [/^DELETE .*\/expectation$/, "Remove an expectation"],
  [/\/expectation$/, "Expect a number of instances"],
  [/\/dismiss$/, "Dismiss an outage"],
  [/^DELETE \/locks\/{lock}$/, "Break a lock"],
  [/^DELETE \/locks\//, "Release a lock"],
  [/\/locks\//, "Take or renew a lock"],
  [/\/syncs\//, "Change a sync"],
  [/\/purge\//, "Purge"],
  [/^POST \/tokens$/, "Create a token"],
  [/^DELETE \/tokens\//, "Remove a token"],
  [/\/rotate$/, "Rotate a token"],
  [/\/tokens\//, "Change tokens"],
  [/^PUT \/cluster\//, "Add a replica"],
  [/^DELETE \/cluster\//, "Remove a replica"],
  [/\/finalize$/, "Finalize the upgrade"],
  [/\/snapshot\/saved$/, "Confirm a backup"],
];
const DETAILS = {
  of_name: "service",
  of_service_id: "instance",
  of_node: "machine",
  of_node_id: "replica",
  page: "from the page",
};
const RESULTS = {
  token_required: "Refused: no token",
  outcome_unknown: "Unknown: it may have been done",
};

export const actionOf = (request) => ACTIONS.find(([pattern]) => pattern.test(request))?.[1] ?? request;

function Action({ request, details }) {
  const detail = ([name, text]) => `${DETAILS[name] ?? name.replace(/^of_|_name$/g, "").replaceAll("_", " ")} ${text}`;
  const action = actionOf(request);
  return html`
    <span title=${request}>${action === "Read" ? `Read ${request.replace(/^\S+ /, "")}` : action}</span><br />
    <small class="dim">${[...new Set(Object.entries(details).map(detail))].join(" · ")}</small>`;
}

// `result` is an HTTP status, or the code of an error.
function Result({ result }) {
  if (result < 400) return html`<span title=${result}>Done</span>`;
  return html`<span class="refused" title=${result}>${RESULTS[result] ?? `Refused: ${result.replaceAll("_", " ")}`}</span>`;
}

const COLUMNS = Object.entries({
  Time: ({ at }) => html`<time datetime=${at} title=${at}>${localTime(at)}</time>`,
  Token: (record) => record.who,
  Action,
  Result,
  From: (record) => record.remote,
  Replica: (record) => record.node_id,
});

function Records({ records, replicas, notes, missing }) {
  const isIncomplete = missing.length > 0 || replicas.some((one) => one.is_cut);
  const row = (one) =>
    html`<tr>${COLUMNS.map(([title, draw]) => html`<td data-title=${title}>${draw(one)}</td>`)}</tr>`;
  const table = html`
    <table>
      <thead><tr>${COLUMNS.map(([title]) => html`<th scope="col">${title}</th>`)}</tr></thead>
      <tbody>${records.map(row)}</tbody>
    </table>`;
  return html`
    ${missing.length > 0 && html`<p class="refused" role="alert">This list is incomplete.</p>`}
    <details class="raw" open=${isIncomplete}>
      <summary>What this list leaves out</summary>
      ${notes.map((text) => html`<p>${withLocalTimes(text)}</p>`)}
    </details>
    ${records.length ? table : html`<p>No record matches, as far as the replicas remember.</p>`}`;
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
