// A list that may be long. Up to MAX_WHOLE rows are all in the document, so the browser's find works, and their texts wrap.
// Of a longer list only the visible rows exist. Those have one height, and cut off what does not fit.

import { html, useEffect, useLayoutEffect, useRef, useState } from "./dom.js";

export const MAX_WHOLE = 1_000;
const BEYOND = 8; // rows above and below, so that the Tab key always finds the next one

// The browser guesses the heights of rows that it has not shown yet. The back button finds its place again only if the rows
// above have their former heights.
const formerHeights = new Map(); // label of a list -> key of a row -> pixels

function WholeList({ items, height, draw, keyOf, label }) {
  const frame = useRef(null), former = formerHeights.get(label);
  useLayoutEffect(() => {
    const { children } = frame.current;
    return () => formerHeights.set(label, new Map([...children].map((row) => [row.dataset.key, row.getBoundingClientRect().height])));
  }, [label]);
  return html`
    <ul ref=${frame} class="long whole" aria-label=${label} style=${{ "--row-height": `${height}px` }}>
      ${items.map((item) => {
        const key = keyOf(item), pixels = former?.get(key);
        return html`<li key=${key} data-key=${key} style=${pixels ? { containIntrinsicBlockSize: `auto ${pixels}px` } : {}}>${draw(item)}</li>`;
      })}
    </ul>`;
}

// height: of a row in pixels. draw(item) returns its content. keyOf(item) must be unique.
export function LongList({ items, height, draw, keyOf, label }) {
  const isWhole = items.length <= MAX_WHOLE;
  const frame = useRef(null);
  const [[first, last], see] = useState([0, 40]);
  const look = () => {
    if (isWhole || !frame.current) return;
    const scrolled = frame.current.closest(".scrolls")?.scrollTop ?? -frame.current.getBoundingClientRect().top;
    const from = Math.max(0, Math.floor(scrolled / height) - BEYOND);
    const to = from + Math.ceil(innerHeight / height) + 2 * BEYOND;
    see((now) => now[0] === from && now[1] === to ? now : [from, to]);
  };
  useLayoutEffect(look); // what is above may have changed its height
  useEffect(() => {
    addEventListener("scroll", look, { passive: true, capture: true }); // a box's scroll events do not bubble
    addEventListener("resize", look);
    return () => {
      removeEventListener("scroll", look, { capture: true });
      removeEventListener("resize", look);
    };
  }, [height, isWhole]);
  if (isWhole) return html`<${WholeList} ...${{ items, height, draw, keyOf, label }} />`;
  return html`
    <ul ref=${frame} class="long" aria-label=${label} style=${{ height: `${items.length * height}px` }}>
      ${items.slice(first, last).map((item, place) => html`
        <li key=${keyOf(item)} aria-setsize=${items.length} aria-posinset=${first + place + 1}
          style=${{ top: `${(first + place) * height}px`, height: `${height}px` }}>${draw(item)}</li>`)}
    </ul>`;
}

// Returns the properties of a box that scrolls, so that the back button finds the clicked row again. rowHeight may change while loading.
export function useKeptScroll(rowHeight) {
  const ref = useRef(null);
  useLayoutEffect(() => {
    if (history.state?.boxTop) ref.current.scrollTop = history.state.boxTop;
  }, [rowHeight]);
  return { ref, onClick: () => history.replaceState({ ...history.state, boxTop: ref.current.scrollTop }, "") };
}

// Stands above a list of `count` rows. instead: what finds every row.
export const FindNote = ({ count, instead }) => count > MAX_WHOLE && html`
  <p class="find-note dim">This list has more than ${MAX_WHOLE.toLocaleString("en")} rows, so your browser finds and prints only those near the screen. ${instead} finds the rest.</p>`;

// True on a phone, where rows need two lines.
export function useNarrow(width = 640) {
  const [isNarrow, set] = useState(innerWidth <= width);
  useEffect(() => {
    const changed = () => set(innerWidth <= width);
    changed();
    addEventListener("resize", changed);
    return () => removeEventListener("resize", changed);
  }, [width]);
  return isNarrow;
}
