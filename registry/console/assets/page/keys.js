// The names and sizes of keys, by folder, and the sessions. For values, see keyeditor.js.

import { useAnswer } from "./answer.js";
import { useCluster } from "./cluster.js";
import { Copyable } from "./copy.js";
import { curl } from "./curl.js";
import { html } from "./dom.js";
import { Known } from "./instance.js";
import { Key, KeyEditor } from "./keyeditor.js";
import { PAGE, Pages, pathOf, Trouble, useSettled } from "./paging.js";
import { go, link, replace } from "./router.js";
import { pageRefusal, session } from "./session.js";
import { Mark, plural, Since } from "./words.js";

const ASK_EACH_MS = 5_000;
// For the sizes of folders the registry looks at each key, so they come in an answer of their own.
const SIZES_EACH_MS = 30_000;
const NEARLY_FULL = 0.8; // as in registry/commands/diagnose/doctor/keys.py

const count = (number) => number.toLocaleString("en");

function size(bytes) {
  if (bytes < 1_024) return `${bytes} B`;
  const [unit, name] = bytes < 2 ** 20 ? [2 ** 10, "KiB"] : [2 ** 20, "MiB"];
  return `${(bytes / unit).toLocaleString("en", { maximumSignificantDigits: 3 })} ${name}`;
}

// Leading, trailing and repeated spaces tell keys apart, so they must show.
const Name = ({ children }) => html`<span class="key">${children}</span>`;

function Totals({ store }) {
  const total = (title, used, limit, words = count) => html`
    <li key=${title}>
      <label>
        <span>${title} <b class=${used >= NEARLY_FULL * limit ? "refused" : ""}>${words(used)}</b> <span class="dim">of ${words(limit)}</span></span>
        <meter value=${used} max=${limit} high=${NEARLY_FULL * limit} optimum="0" />
      </label>
    </li>`;
  return html`
    <ul class="card" id="key-totals">
      ${total("Keys", store.keys, store.max_keys)}
      ${total("Size", store.size_bytes, store.max_size_bytes, size)}
      ${total("Sessions", store.sessions, store.max_sessions)}
    </ul>`;
}

function Folders({ prefix }) {
  let path = "";
  const step = (part) => {
    path += part;
    return html`<a key=${path} href=${link(["keys"], { prefix: path })}><${Name}>${part}<//></a>`;
  };
  return html`<p id="folders"><a href=${link(["keys"])}>All keys</a>${(prefix.match(/[^/]*\//g) ?? []).map(step)}</p>`;
}

function KeyList({ prefix = "", after = "" }) {
  const path = pathOf("keys", { prefix, after, limit: PAGE });
  const answer = useAnswer(path, "", ASK_EACH_MS, { isCostly: true });
  const { folders = [], keys = [], whole = true, next } = answer.body ?? {};
  const sized = useAnswer(useSettled(folders.length ? `${path}&sizes=true` : null), "", SIZES_EACH_MS, {
    isCostly: true,
  });
  const sizes = new Map(sized.body?.folders.map((folder) => [folder.name, size(folder.size_bytes)]));
  const own = (name) => name.slice(prefix.lastIndexOf("/") + 1) || name;
  const folderRow = ({ name, key_count: keyCount }) => html`
    <tr key=${`folder ${name}`}>
      <td><a href=${link(["keys"], { prefix: name })}><${Name}>${own(name)}<//></a> <small class="dim">${plural(keyCount, "key")}</small></td>
      <td>${sizes.get(name) ?? "…"}</td>
    </tr>`;
  const keyRow = ({ name, size_bytes: bytes, holder }) => html`
    <tr key=${`key ${name}`}>
      <td>
        <a href=${link(["keys"], { key: name })}><${Name}>${own(name)}<//></a>
        ${holder && html` <${Mark} level="calm">locked<//> <small class="dim" title=${holder.id}>by <span>${holder.name || holder.id}</span> on <span>${holder.node}</span></small>`}
      </td>
      <td>${size(bytes)}</td>
    </tr>`;
  return html`
    <div class="filters" role="search">
      <input type="search" name="prefix" aria-label="The beginning of the keys" placeholder="Keys that begin with …" autocomplete="off"
        autocapitalize="none" spellcheck="false" value=${prefix} onInput=${(event) => replace(["keys"], { prefix: event.target.value })} />
      ${!pageRefusal() && session.access.write_keys?.length > 0 && html`<button type="button" onClick=${() => go(["keys"], { prefix, create: "true" })}>New key</button>`}
      <small class="dim">${!whole && "Keys that your token may not read (read_keys) are left out."}</small>
    </div>
    <section class="card" id="keys" aria-label="Keys">
      <${Folders} prefix=${prefix} />
      <${Trouble} answer=${answer} />
      ${
        folders.length + keys.length > 0
          ? html`
            <table>
              <thead><tr><th scope="col">Name</th><th scope="col">Size</th></tr></thead>
              <tbody>${folders.map(folderRow)}${keys.map(keyRow)}</tbody>
            </table>`
          : answer.body && html`<p>${prefix || after ? "No key matches." : "There is no key to show."}</p>`
      }
      <${Pages} after=${after} next=${next} pageAt=${(at) => link(["keys"], { prefix, after: at })} />
    </section>`;
}

// Without a name, it is the form for a new key.
const OneKey = ({ name, prefix = "" }) => html`
  <section class="card" id="key" aria-label="Key">
    <${Folders} prefix=${name || prefix} />
    ${name ? html`<h2><${Name}>${name}<//></h2><${Key} name=${name} />` : html`<${KeyEditor} name=${prefix} close=${(key) => go(["keys"], key ? { key } : { prefix })} />`}
  </section>`;

function Session({ session }) {
  const { id, name, node, owner, ttl, checks, endless, created, keys, key_count: keyCount } = session;
  const held = keys.map((key) => html`<a key=${key} href=${link(["keys"], { prefix: key })}><${Name}>${key}<//></a> `);
  const more = keyCount - keys.length;
  const rows = [
    ["Node", node],
    ["Age", html`<${Since} time=${created} />`],
    ["TTL", ttl || "none"],
    ["Checks", checks.map((check) => (check === "serfHealth" ? `${check} (always passes)` : check)).join(", ")],
    [
      "Holds",
      keyCount
        ? html`${held}${more > 0 && (keys.length ? `and ${count(more)} more` : `${plural(more, "key")} that your token may not read`)}`
        : "no key",
    ],
    ["Token", owner],
    ["Id", id],
  ];
  return html`
    <li class="card">
      <p><b>${name || "Without a name"}</b> ${endless && html`<${Mark} level="warn">never expires<//>`}</p>
      <${Known} rows=${rows} />
      ${
        endless &&
        html`
          <p class="dim">If its program has exited, destroy the session. That ${session.deletes_keys ? "deletes" : "releases"} its keys.</p>
          <${Copyable} text=${curl("PUT", `v1/session/destroy/${id}`)} />`
      }
    </li>`;
}

function SessionList({ endless = "", after = "" }) {
  const answer = useAnswer(pathOf("sessions", { endless, after, limit: PAGE }), "", ASK_EACH_MS, { isCostly: true });
  const { sessions = [], next } = answer.body ?? {};
  const changed = (event) => replace(["sessions"], { endless: event.target.checked && "true" });
  return html`
    <div class="filters">
      <label><input type="checkbox" name="endless" checked=${Boolean(endless)} onChange=${changed} /> Only those that never expire</label>
      <small class="dim">Oldest first. Only a token with read_keys sees sessions.</small>
    </div>
    <${Trouble} answer=${answer} />
    <ul id="sessions" aria-label="Sessions">${sessions.map((one) => html`<${Session} key=${one.id} session=${one} />`)}</ul>
    ${answer.body && !sessions.length && html`<p>There is no session to show.</p>`}
    <${Pages} after=${after} next=${next} pageAt=${(at) => link(["sessions"], { endless, after: at })} />`;
}

// view: "keys" or "sessions".
export function Keys({ view, query }) {
  const store = useCluster().state?.key_store;
  const tab = (place, text) =>
    html`<a href=${link([place])} aria-current=${view === place ? "page" : undefined}>${text}</a>`;
  const { prefix, endless, after, key, create } = Object.fromEntries(query);
  const KeyView = key || create ? OneKey : KeyList;
  return html`
    <div class="title">
      <h1 tabindex="-1">Keys and sessions</h1>
      ${store?.endless_sessions > 0 && html`<a class="mark" data-level="warn" href=${link(["sessions"], { endless: "true" })}>${plural(store.endless_sessions, "session never expires", "sessions never expire")}</a>`}
      <nav aria-label="Keys or sessions">${tab("keys", "Keys")}${tab("sessions", "Sessions")}</nav>
    </div>
    ${store && KeyView === KeyList && html`<${Totals} store=${store} />`}
    ${view === "keys" ? html`<${KeyView} key=${key} name=${key} prefix=${prefix} after=${after} />` : html`<${SessionList} endless=${endless} after=${after} />`}`;
}
