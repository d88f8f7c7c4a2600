// A field of a form: its label, what it takes, and what is wrong with it.

import { h } from "./preact.js";
import { html } from "./dom.js";

// as: input, select or textarea. changed(text) is called with each key. trouble: a sentence, or empty.
export function Field({ name, label, hint = "", trouble = "", as = "input", isWide, changed, children, ...rest }) {
  const id = `field-${name}`;
  const about = [hint && `${id}-hint`, trouble && `${id}-trouble`].filter(Boolean).join(" ");
  const own = {
    id, name, autocomplete: "off", spellcheck: false, autocapitalize: "none",
    "aria-invalid": trouble ? "true" : undefined, "aria-describedby": about || undefined, onInput: (event) => changed(event.target.value),
  };
  return html`
    <div class=${isWide ? "field wide" : "field"}>
      <label for=${id}>${label}</label>
      ${h(as, { ...own, ...rest }, children)}
      ${trouble && html`<p class="refused" id=${`${id}-trouble`}>${trouble}</p>`}
      ${hint && html`<p class="dim" id=${`${id}-hint`}>${hint}</p>`}
    </div>`;
}

export const Options = ({ of }) => of.map(([value, text]) => html`<option key=${value} value=${value}>${text}</option>`);
