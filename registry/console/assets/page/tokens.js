// The tokens of the cluster and of the replicas' files, and the dialogs with which an administrator manages them.

import { useAnswer } from "./answer.js";
import { ask, path } from "./api.js";
import { Copyable } from "./copy.js";
import { openDialog } from "./dialog.js";
import { html, useState } from "./dom.js";
import { Field } from "./field.js";
import { Pages, pathOf, Trouble, useSettled } from "./paging.js";
import { link, replace } from "./router.js";
import { pageRefusal, session } from "./session.js";
import { ago, localTime, Mark, some } from "./words.js";

const LISTS = ["register", "discover", "report", "policy", "lock", "link", "read_keys", "write_keys"];
const FLAGS = ["backup", "admin"];
const RIGHTS = [...LISTS, ...FLAGS, "per_second"];
const TITLES = ["Token", "Permissions", "Source", "Expires", "Last use, to the hour"];

// A key may hold commas and blanks, so each has a line of its own.
const isOfKeys = (right) => right.endsWith("_keys");
const textOf = (token, right) => [token[right] ?? []].flat().join(isOfKeys(right) ? "\n" : ", ");
const knownBy = (token) =>
  token.certificate ??
  some(token.service_account ?? token.subject ?? token.group?.map((name) => `group ${name}`) ?? []);
const field = (name, label, more) => html`<${Field} name=${name} label=${label} changed=${() => {}} ...${more} />`;
const only = (id, isChecked) =>
  html`<label><input type="checkbox" name="id" value=${id} defaultChecked=${isChecked} /> Only the entry ${id}, not all of this name</label>`;

const Form = ({ token }) => html`
  <p id="dialog-facts">Write names such as <code>shop, web-*</code>, and one key in each line.</p>
  <div class="form token-form">
    ${!token.name && field("name", "Name", { required: true })}
    ${field("days", "Expires in days", { type: "number", min: 0, step: "any", placeholder: token.name ? "unchanged; 0: never" : "never" })}
    ${LISTS.map((right) => field(right, right, { defaultValue: textOf(token, right), as: isOfKeys(right) ? "textarea" : "input", placeholder: right === "report" && !token.report ? "as discover" : "" }))}
    ${token.report && html`<label><input type="checkbox" name="report_as_discover" value="true" /> report as discover</label>`}
    ${field("per_second", "per_second", { defaultValue: textOf(token, "per_second"), placeholder: "no limit" })}
    ${FLAGS.map((right) => html`<label><input type="checkbox" name=${right} value="true" defaultChecked=${token[right]} /> ${right}</label>`)}
  </div>`;

// Only edited fields are sent, so another administrator's change of the others stays.
function edited(token, typed) {
  const body = {
    id: typed.id,
    name: typed.name?.trim(),
    expires_seconds: typed.days ? typed.days * 86_400 : undefined,
  };
  for (const right of RIGHTS) {
    const text = typed[right] ?? "";
    if (text === textOf(token, right)) continue;
    if (LISTS.includes(right)) body[right] = text.split(isOfKeys(right) ? /\r?\n/ : /[,\s]+/).filter(Boolean);
    else body[right] = FLAGS.includes(right) ? Boolean(text) : text || 0;
  }
  return typed.report_as_discover ? { ...body, report: undefined, report_as_discover: true } : body;
}

// Each returns a dialog. write(message, method, path, body) sends the request and shows its result.
const create = (write) => ({
  title: "Create a token",
  body: html`<${Form} token=${{}} />`,
  label: "Create",
  run: (typed) => {
    if (![...LISTS, ...FLAGS].some((right) => typed[right]?.trim()))
      throw new Error("the token needs a permission, such as register or discover");
    return write(`Created ${typed.name}.`, "POST", "tokens", edited({}, typed));
  },
});
const change = (write, token) => ({
  title: `Change ${token.name}`,
  body: html`<${Form} token=${token} />${only(token.id)}`,
  label: "Change",
  run: (typed) => write(`Changed ${token.name}.`, "PATCH", path("tokens", token.name), edited(token, typed)),
});
const rotate = (write, { name, id }) => ({
  title: `Give ${name} a new secret?`,
  body: html`${field("days", "Days until the old secret ends; 0 after a leak", { type: "number", min: 0, step: "any", required: true, defaultValue: "7" })}${only(id)}`,
  label: "Rotate",
  run: (typed) => {
    const body = { id: typed.id, overlap_seconds: typed.days * 86_400 };
    if (name === session.access.client && body.overlap_seconds < 60)
      throw new Error("this would log you out before you see the secret; use registry token rotate");
    return write(`Rotated ${name}.`, "POST", path("tokens", name, "rotate"), body);
  },
});
const remove = (write, { name, id, replaced_at: replacedAt }) => ({
  title: `Remove ${name}?`,
  body: html`
    <p id="dialog-facts">Its clients are refused at once. A removed secret never works again.</p>
    ${only(id, Boolean(replacedAt))}`,
  label: "Remove",
  isGrave: true,
  run: (typed) => write(`Removed ${typed.id ?? name}.`, "DELETE", pathOf(path("tokens", name), typed)),
});
const review = (write) => ({
  title: "Are the tokens right?",
  body: html`<p id="dialog-facts">First repeat each removal, rotation and change since the backup.</p>`,
  label: "Confirm",
  run: () => write("The tokens are reviewed.", "POST", "tokens/review"),
});

const Result = ({ message, secret, unconfirmed, without_tokens: open, files, also_admitted_as: others, close }) => html`
  <section class="card" id="token-result" role="status">
    <p><b>${message}</b> ${secret && "Copy its secret now: it is shown only once."}</p>
    ${secret && html`<${Copyable} text=${secret} what="the secret" />`}
    ${unconfirmed.length > 0 && html`<p class="refused">Not confirmed by ${some(unconfirmed)}: former secrets and permissions may still work there.</p>`}
    ${open.length > 0 && html`<p class="refused">Tokens are off at ${some(open)}: every client gets in there.</p>`}
    ${Object.entries(files).map(([member, names]) => html`<p class="refused">The tokens file of ${member} still admits ${some(names)}: remove the entry there.</p>`)}
    ${others && html`<p class="refused">The cluster still admits its accounts as ${some(others)}.</p>`}
    <button type="button" onClick=${close}>Close</button>
  </section>`;

// A restore loses the uses between its backup and `since`.
function lastUse({ last_used_at: used }, since) {
  if (used) return `${ago(used)} ago${since && used >= since ? "" : " or later"}`;
  return since ? `none for ${ago(since)}` : "unknown";
}

function Row({ token, since, button }) {
  const cells = [
    html`<a href=${link(["audit"], { who: token.name })} title="Its audit records"><b>${token.name}</b></a> ${token.replaced_at && html`<${Mark} level="warn">replaced<//>`}<br /><small class="dim">${knownBy(token) || token.id}</small>`,
    RIGHTS.filter((right) => token[right]).map(
      (right) => html`<div>${right}${!FLAGS.includes(right) && `: ${some([token[right]].flat()) || "none"}`}</div>`,
    ),
    token.only_at ? html`<${Mark} level="warn">file, only at ${some(token.only_at)}<//>` : token.source,
    token.expired ? html`<${Mark} level="bad">expired<//>` : token.expires_at ? localTime(token.expires_at) : "never",
    lastUse(token, since),
  ];
  const mayRotate = !knownBy(token) && !token.replaced_at;
  return html`
    <tr>
      ${cells.map((cell, place) => html`<td data-title=${place ? TITLES[place] : undefined}>${cell}</td>`)}
      <td>${token.source === "cluster" && html`${button("Change", change, token)} ${mayRotate && button("Rotate", rotate, token)} ${button("Remove", remove, token)}`}</td>
    </tr>`;
}

export function Tokens({ query }) {
  const { search = "", after = "" } = Object.fromEntries(query);
  const [result, setResult] = useState(null);
  const asked = useSettled(pathOf("tokens", { search: search.trim(), after, limit: 200 }));
  const answer = useAnswer(asked, result, 30_000, { leastMs: 0 });
  const { tokens = [], unanswered = [], next, counted_since: since, needs_review: needsReview } = answer.body ?? {};
  const write = async (message, method, at, body) => {
    setResult({ message, ...(await ask(at, { method, body })).body });
    setTimeout(() => scrollTo(0, 0), 100); // after the dialog has given the focus back
  };
  const button = (text, dialog, token) =>
    session.access.admin &&
    !pageRefusal() &&
    html`<button type="button" aria-label=${token && `${text} ${token.name}`} onClick=${() => openDialog(dialog(write, token))}>${text} …</button>`;
  return html`
    <div class="title"><h1 tabindex="-1">Tokens</h1>${button("Create a token", create)}</div>
    ${result && html`<${Result} ...${result} close=${() => setResult(null)} />`}
    ${needsReview && html`<p class="banner" role="status"><b>The cluster was restored.</b> Tokens that were removed since the backup are back, and newer ones are lost. ${button("Review", review)}</p>`}
    <div class="filters" role="search">
      <input type="search" name="search" aria-label="Search tokens" placeholder="Name …" autocomplete="off" maxlength="100"
        value=${search} onInput=${(event) => replace(["tokens"], { search: event.target.value })} />
    </div>
    <section class="card" id="tokens" aria-label="Tokens">
      <${Trouble} answer=${answer} />
      ${unanswered.length > 0 && html`<p class="refused">This list lacks the tokens file of ${some(unanswered)}, which did not respond.</p>`}
      <table>
        <thead><tr>${TITLES.map((title) => html`<th scope="col">${title}</th>`)}<td></td></tr></thead>
        <tbody>${tokens.map((token) => html`<${Row} token=${token} since=${since} button=${button} />`)}</tbody>
      </table>
      ${answer.body && !tokens.length && html`<p>No token matches.</p>`}
      <${Pages} after=${after} next=${next} pageAt=${(at) => link(["tokens"], { search, after: at })} />
    </section>`;
}
