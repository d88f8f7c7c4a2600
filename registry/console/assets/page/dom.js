// Preact with htm: html`<p class="dim">${text}</p>`. A text stays text, whatever it contains.

import { h, options, render } from "./preact.js";
import { useLayoutEffect, useState } from "./preact-hooks.js";
import htm from "./htm.js";

export { render };
export * from "./preact-hooks.js";
export const html = htm.bind(h);

// Draws a component again whenever the listeners in this set are called with a new object. It listens from the moment when it is
// drawn: useEffect() runs a frame later, in a tab in the background a second later, and would miss what arrives before.
export function useListener(listeners) {
  const [, set] = useState({});
  useLayoutEffect(() => {
    listeners.add(set);
    return () => listeners.delete(set);
  }, []);
}

// A browser without moveBefore() takes the focus from an element that moves in its list, so give it back.
options.debounceRendering = (draw) => queueMicrotask(() => {
  const focused = document.activeElement;
  draw();
  if (focused?.isConnected && focused !== document.activeElement && document.activeElement === document.body) focused.focus({ preventScroll: true });
});

// Like registry/support/wording/visible.py: what cannot be seen is shown as an escape. Joiners stay where a script or emoji needs them.
const JOINED = "[\\u0600-\\u1fff\\u2100-\\u2bff\\ua000-\\ud7ff\\ufb50-\\ufe0f\\u{10000}-\\u{1ffff}]";
export const HIDDEN = new RegExp(
  `(${JOINED}[\\u200c\\u200d](?=${JOINED}))`
  + "|[\\0-\\x08\\x0b\\x0c\\x0e-\\x1f\\x7f-\\x9f\\xad\\u034f\\u061c\\u115f\\u1160\\u180e\\u200b-\\u200f\\u2028-\\u202e"
  + "\\u2060-\\u206f\\u3164\\ufeff\\uffa0\\ufff9-\\ufffb\\u{e0000}-\\u{e007f}]", "gu");

export const visible = (text) => String(text).replace(HIDDEN, (found, useful) =>
  useful ?? `\\u${found.codePointAt(0).toString(16).padStart(4, "0")}`);

const shown = (child) => typeof child === "string" ? visible(child) : Array.isArray(child) ? child.map(shown) : child;

// Every text in the page passes here, so no view can forget it. Fields of forms keep what is typed.
const TOLD = ["title", "aria-label"];
const before = options.vnode;
options.vnode = (node) => {
  if (typeof node.type === "string" && node.props) {
    if (node.props.children !== undefined && node.type !== "textarea") node.props.children = shown(node.props.children);
    for (const name of TOLD) if (node.props[name]) node.props[name] = visible(node.props[name]);
  }
  before?.(node);
};
