// Shows, creates, edits and deletes one key. A value is read only after a click, and is kept only while its view is open.

import { Buttons, OBSTACLES } from "./actions.js";
import { openDialog, say } from "./dialog.js";
import { html, useLayoutEffect, useState } from "./dom.js";
import { Field } from "./field.js";
import { ABSENT, nameTrouble, readKey, writeKey } from "./keystore.js";
import { go, route } from "./router.js";
import { TextDiff } from "./textdiff.js";
import { plural } from "./words.js";

// A text area turns every line end into \n. So the editor takes off CRLF and a BOM, and puts them back.
const forTyping = (text) => text.replace(/^\ufeff/, "").replace(/\r\n?/g, "\n");
const inFormatOf = (original, typed) =>
  (original.startsWith("\ufeff") ? "\ufeff" : "") +
  (original.includes("\r\n") ? typed.replaceAll("\n", "\r\n") : typed);
const isEditable = ({ text = "" }) => text !== null && inFormatOf(text, forTyping(text)) === text;
const NOT_EDITABLE = "This value is binary or has unusual line ends. Change it with `registry keys put`.";

// The type and the suffix keep a browser from rendering the file, also from the disk.
function download(name, bytes) {
  const href = URL.createObjectURL(new Blob([bytes], { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: `${name.slice(-60)}.bin` }).click();
  setTimeout(() => URL.revokeObjectURL(href), 1_000);
}

const Lock = ({ pair: { holder } }) =>
  holder &&
  html`<p class="conflict">This key is <b>locked</b> by the session ${holder}. A change may disturb its program, and deleting the key ends the lock.</p>`;

function Value({ name, pair: { bytes, text, flags } }) {
  if (!bytes) return html`<p>This key does not exist.</p>`;
  return html`
    ${text && html`<pre class="key-value" tabindex="0">${text}</pre>`}
    <p class="dim">${text === null && "Binary, "}${plural(bytes.length, "byte")}${flags !== "0" && `, flags ${flags}`}</p>
    ${text === null && html`<button type="button" onClick=${() => download(name, bytes)}>Download</button>`}`;
}

// Without `opened` it creates a key, and `name` is a suggestion. close(name) gets the name if the key was saved.
export function KeyEditor({ name: given, opened = ABSENT, close }) {
  const [name, setName] = useState(given);
  const [base, setBase] = useState(opened);
  const [typed, setTyped] = useState(() => forTyping(opened.text ?? ""));
  const [current, setCurrent] = useState(null); // what a failed write has found in place of `base`
  const [isUnsure, setUnsure] = useState(false);
  const isNew = opened === ABSENT;
  useLayoutEffect(() => document.querySelector(".editor :is(input, textarea)").focus(), []);
  // The page reloads when its token expires, so let the user copy the text first. A log-out leaves the route, and never asks.
  useLayoutEffect(() => {
    const warn = (event) => route().parts.length && typed !== forTyping(opened.text ?? "") && event.preventDefault();
    addEventListener("beforeunload", warn);
    return () => removeEventListener("beforeunload", warn);
  }, [typed]);

  const save = async (text) => {
    try {
      await writeKey(name, base, text);
      say(`${name} is saved.`);
      close(name);
    } catch (error) {
      if (error.status === 0) setUnsure(true);
      if (!error.current) throw error;
      setCurrent({ ...error.current, name });
    }
  };
  const submit = (event) => {
    event.preventDefault();
    say(""); // an earlier "is saved" must not stand beside a conflict
    const text = inFormatOf(opened.text ?? "", typed);
    const body = html`<${Lock} pair=${base} /><${TextDiff} from=${base.text === null ? "(binary)" : (base.text ?? "")} to=${text} />`;
    openDialog({ title: `${base.bytes ? "Change" : "Create"} "${name}"?`, body, label: "Save", run: () => save(text) });
  };
  const trouble = name && (nameTrouble(name) || OBSTACLES.key(name));
  const isOutdated = current?.name === name && current.index !== base.index;
  const why = isNew ? "This key exists already. Choose another name." : "This key has changed since you opened it.";
  return html`
    <form class="editor" onSubmit=${submit}>
      ${isNew && html`<${Field} name="key" label="Name of the new key" required value=${name} trouble=${trouble} changed=${setName} />`}
      <${Field} name="value" label="Value" as="textarea" rows=${12} value=${typed} changed=${setTyped} />
      ${
        isOutdated &&
        html`<div class="conflict" role="alert">
          <p><b>${isUnsure ? "A response was lost, so your change may have been saved." : why}</b> The registry now has:</p>
          <${Value} name=${name} pair=${current} />
          ${!isNew && html`<button type="button" onClick=${() => setBase(current)}>Continue with my text</button>`}</div>`
      }
      <div class="buttons">
        <button type="button" onClick=${() => close()}>Cancel</button>
        <button class="main" disabled=${Boolean(trouble) || isOutdated}>Review and save</button>
      </div>
    </form>`;
}

export function Key({ name }) {
  const [{ pair, isEditing, isBusy, trouble }, set] = useState({});
  const read = async (then = (pair) => set({ pair })) => {
    const from = location.hash;
    set({ isBusy: true });
    const found = await readKey(name).catch((error) => set({ trouble: `This key cannot be read: ${error.message}` }));
    if (found === ABSENT) set({ pair: found });
    else if (found && location.hash === from) then(found);
  };
  const edit = (pair) => set(isEditable(pair) ? { pair, isEditing: true } : { pair, trouble: NOT_EDITABLE });
  const remove = (base) => {
    const run = async () => {
      await writeKey(name, base).catch((error) => {
        if (error.current) set({ pair: error.current });
        throw error;
      });
      go(["keys"], { prefix: name.replace(/[^/]*$/, "") });
      return `${name} is deleted.`;
    };
    const body = html`<${Lock} pair=${base} /><p id="dialog-facts">Its value has ${plural(base.bytes.length, "byte")}. This cannot be undone.</p>`;
    set({ pair: pair && base });
    openDialog({ title: `Delete "${name}"?`, body, label: "Delete", isGrave: true, run });
  };
  const buttons = [
    { label: pair?.bytes ? "Hide the value" : "Show the value", act: () => (pair?.bytes ? set({}) : read()) },
    { label: "Edit", why: OBSTACLES.key(name), act: () => read(edit) },
    { label: "Delete", why: OBSTACLES.key(name), act: () => (pair?.bytes ? remove(pair) : read(remove)) },
  ].map((button) => (isBusy ? { ...button, act: null } : button)); // a second answer would close the editor
  if (isEditing)
    return html`<${Lock} pair=${pair} /><${KeyEditor} name=${name} opened=${pair} close=${() => read()} />`;
  return html`
    <${Buttons} id="key" of=${buttons} />
    ${isBusy && html`<p class="dim" role="status">Loading …</p>`}
    ${trouble && html`<p class="refused" role="alert">${trouble}</p>`}
    ${pair && html`<${Lock} pair=${pair} /><${Value} name=${name} pair=${pair} />`}`;
}
