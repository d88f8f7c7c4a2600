// What the lists of keys, sessions and locks share: the registry searches them, and gives one page at a time.

import { html, useEffect, useState } from "./dom.js";
import { Since } from "./words.js";

export const PAGE = 1_000; // the registry's limit
const SETTLED_MS = 300; // no question for each letter that is typed

export const pathOf = (name, query) =>
  `${name}?${new URLSearchParams(Object.entries(query).filter(([, value]) => value))}`;

// The text, once it has not changed for a moment; until then null.
export function useSettled(text) {
  const [settled, set] = useState(null);
  useEffect(() => {
    const timer = setTimeout(() => set(text), SETTLED_MS);
    return () => clearTimeout(timer);
  }, [text]);
  return settled === text ? text : null;
}

export function Trouble({ answer: { body, refused, isOverdue, heardAt } }) {
  if (!refused && !isOverdue) return body ? null : html`<p class="dim" role="status">Loading …</p>`;
  const why =
    refused?.status === 404 ? "this replica runs an older version" : (refused?.message ?? "the response is late");
  return html`
    <p class="refused" role="alert">This list cannot be read now: ${why}.
      ${body && html` It is <${Since} time=${new Date(heardAt).toISOString()} /> old.`}</p>`;
}

// pageAt(after) returns the address of a page.
export function Pages({ after, next, pageAt }) {
  if (!after && !next) return null;
  return html`
    <p class="pages">
      ${after && html`<a href=${pageAt("")}>First page</a>`}
      ${next && html`<a href=${pageAt(next)} onClick=${() => scrollTo(0, 0)}>Next page</a>`}
      <span class="dim">Your browser's find sees only this page.</span>
    </p>`;
}
