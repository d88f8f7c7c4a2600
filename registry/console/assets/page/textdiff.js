// Shows which lines of a text change. Beyond the limits, the rest counts as one change, so nothing is left out.

import { html } from "./dom.js";

const LINE = /[^\n]*\n|[^\n]+/g;
const MAX_DISTANCE = 1_000; // lines that one change removes and adds
const MAX_CHANGES = 100;
const CONTEXT_CHARS = 200;

// How many lines to skip in each list, from i and j on, until both agree again.
function skipped(before, after, i, j) {
  for (let sum = 1; sum <= MAX_DISTANCE; sum += 1) {
    for (let n = 0; n <= sum; n += 1) if (before[i + n] === after[j + sum - n]) return [n, sum - n];
  }
}

// Cuts off what both texts begin and end with, so that a change in a very long line can be found.
function shortened(a, b) {
  const most = Math.min(a.length, b.length);
  let [head, tail] = [0, 0];
  while (head < most && a[head] === b[head]) head += 1;
  while (head + tail < most && a.at(-1 - tail) === b.at(-1 - tail)) tail += 1;
  [head, tail] = [head, tail].map((same) => Math.max(0, same - CONTEXT_CHARS));
  return [a, b].map((text) => (head ? "…" : "") + text.slice(head, text.length - tail) + (tail ? "…" : ""));
}

export function TextDiff({ from, to }) {
  const [before, after] = [from, to].map((text) => text.match(LINE) ?? []);
  const changes = [];
  for (let i = 0, j = 0; i < before.length || j < after.length; i += 1, j += 1) {
    if (before[i] === after[j]) continue;
    const [removed, added] = (changes.length < MAX_CHANGES && skipped(before, after, i, j)) || [Infinity, Infinity];
    const [old, now] = shortened(before.slice(i, i + removed).join(""), after.slice(j, j + added).join(""));
    changes.push(html`<small class="dim">Line ${j + 1}</small>
      <del>${old.replace(LINE, "- $&")}</del><ins>${now.replace(LINE, "+ $&")}</ins>`);
    [i, j] = [i + removed, j + added];
  }
  return html`
    ${changes.length ? html`<pre class="key-value" tabindex="0">${changes}</pre>` : html`<p>${to ? "The value stays the same." : "The value is empty."}</p>`}
    ${from.endsWith("\n") !== to.endsWith("\n") && html`<p>The new value ends ${to.endsWith("\n") ? "with" : "without"} a newline.</p>`}`;
}
