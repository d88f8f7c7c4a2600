// A long list of links in columns, sorted by `sort` in the page's address: a column's id, with a minus for descending order.

import { html } from "./dom.js";
import { FindNote, LongList, MAX_WHOLE, useNarrow } from "./virtual.js";
import { naturally } from "./words.js";

export const NARROW = 900; // as in table.css

// Empty cells, whose key is "", come last in both directions.
function sortedBy(rows, sortKey, sign) {
  const compare = (a, b) => (a === "") - (b === "") || sign * (typeof a === "number" ? a - b : naturally(a, b));
  return rows.map((row, place) => [sortKey(row, place), row]).sort(([a], [b]) => compare(a, b)).map(([, row]) => row);
}

// The rows come with problems first, which is the order of this column.
export const STATE = { id: "state", title: "State", sortKey: (_, place) => place };

// A column of texts, such as tags. valuesOf(row) returns a list. Twice as many are shown where a row can wrap.
export function listColumn(id, title, width, valuesOf, onOneLine = 2) {
  const draw = (row, canWrap) => {
    const values = valuesOf(row), maxShown = canWrap ? 2 * onOneLine : onOneLine;
    return values.length > 0 && html`
      ${values.slice(0, maxShown).map((value) => html`<span class="chip" title=${value}>${value}</span>`)}
      ${values.length > maxShown && html`<small class="dim" title=${values.slice(maxShown, 50).join(", ")}>+${values.length - maxShown}</small>`}`;
  };
  return { id, title, width, draw, sortKey: (row) => valuesOf(row)[0] ?? "" };
}

// rows: { name, level }. columns: { id, title, width, sortKey(row), draw(row, canWrap), isCount }; the first names the row, the second is STATE.
// sorted(sort) puts a new order into the address.
export function Table({ label, columns, rows, linkOf, sort, sorted }) {
  const isNarrow = useNarrow(NARROW);
  const named = columns.find(({ id }) => sort === id || sort === `-${id}`);
  const active = named ?? columns[1], isDescending = Boolean(named) && sort.startsWith("-");
  const grid = isNarrow ? {} : { gridTemplateColumns: columns.map(({ width }) => width).join(" ") };
  const heading = (column) => {
    const isActive = column === active;
    const next = (isActive ? !isDescending : column.isCount) ? `-${column.id}` : column.id;
    const order = isActive ? isDescending ? "descending" : "ascending" : undefined;
    return html`
      <button key=${column.id} type="button" name=${column.id} data-order=${order} aria-label=${isActive ? `${column.title}, sorted ${order}` : `Sort by ${column.title}`}
        onClick=${() => sorted(next === STATE.id ? "" : next)}>${column.title}</button>`;
  };
  // A screen reader reads a row as one link, without the headings, so each value brings its own.
  const cell = (row) => ({ id, title, draw }, place) => {
    const content = draw(row, rows.length <= MAX_WHOLE);
    return html`<span class="cell" data-column=${id}>${content && place > 1 && html`<span class="spoken">${title} </span>`}${content}</span>`;
  };
  return html`
    <${FindNote} count=${rows.length} instead="The search above" />
    ${rows.length > 0 && html`<div class="headings" role="group" aria-label="Sort" style=${grid}>${columns.map(heading)}</div>`}
    <${LongList} items=${named ? sortedBy(rows, named.sortKey, isDescending ? -1 : 1) : rows} height=${isNarrow ? 86 : 58} keyOf=${(row) => row.name} label=${label}
      draw=${(row) => html`<a class="row cells" style=${grid} href=${linkOf(row)} data-level=${row.level}>${columns.map(cell(row))}</a>`} />`;
}
