// Tabs within a view, as in the ARIA Authoring Practices: one stop for the Tab key, and the arrows choose.

import { html } from "./dom.js";

// tabs: [{ id, title, content }]. Hidden panels stay in the page, so a half-edited form survives a look at another.
export function Tabs({ label, tabs, chosen, choose }) {
  const active = tabs.find(({ id }) => id === chosen) ?? tabs[0];
  const pressed = (event) => {
    const at = tabs.indexOf(active);
    const next = { ArrowLeft: at - 1, ArrowRight: (at + 1) % tabs.length, Home: 0, End: -1 }[event.key];
    if (next === undefined || event.altKey || event.metaKey) return;
    event.preventDefault();
    document.getElementById(`tab-${tabs.at(next).id}`).focus();
    choose(tabs.at(next).id);
  };
  const tab = ({ id, title }) => html`
    <button key=${id} type="button" role="tab" id=${`tab-${id}`} aria-controls=${`panel-${id}`}
      aria-selected=${id === active.id} tabindex=${id === active.id ? 0 : -1} onClick=${() => choose(id)}>${title}</button>`;
  const panel = ({ id, content }) => html`
    <div key=${id} role="tabpanel" id=${`panel-${id}`} aria-labelledby=${`tab-${id}`} tabindex="0"
      hidden=${id !== active.id}>${content}</div>`;
  return html`<div role="tablist" aria-label=${label} onKeyDown=${pressed}>${tabs.map(tab)}</div>${tabs.map(panel)}`;
}
