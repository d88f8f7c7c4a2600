// Shows which lines of a text change. Beyond the limits, the rest counts as one change, so nothing is left out.

import { html } from "./dom.js";

const MAX_DISTANCE = 1_000; // lines that one change removes and adds
const MAX_CHANGES = 100;

// How many lines to skip in each list, from i and j on, until both agree again.
function skipped(before, after, i, j) {
  for (let sum = 1; sum <= MAX_DISTANCE; sum += 1) {
    for (let n = 0; n <= sum; n += 1) if (before[i + n] === after[j + sum - n]) return [n, sum - n];
  }
}

const marked = (sign, lines) => lines.map((line) => `${sign} ${line}`).join("");

export function TextDiff({ from, to }) {
  const [before, after] = [from, to].map((text) => text.match(/[^\n]*\n|[^\n]+/g) ?? []);
  const changes = [];
  for (let i = 0, j = 0; i < before.length || j < after.length; i += 1, j += 1) {
    if (before[i] === after[j]) continue;
    const [removed, added] = (changes.length < MAX_CHANGES && skipped(before, after, i, j)) || [Infinity, Infinity];
    changes.push(html`<small class="dim">Line ${j + 1}</small>
      <del>${marked("-", before.slice(i, i + removed))}</del><ins>${marked("+", after.slice(j, j + added))}</ins>`);
    [i, j] = [i + removed, j + added];
  }
  return html`
    ${changes.length ? html`<pre class="key-value" tabindex="0">${changes}</pre>` : html`<p>${to ? "The value stays the same." : "The value is empty."}</p>`}
    ${from.endsWith("\n") !== to.endsWith("\n") && html`<p>The new value ends ${to.endsWith("\n") ? "with" : "without"} a newline.</p>`}`;
}
