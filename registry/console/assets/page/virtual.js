// A long list of which only the visible rows exist. The window scrolls, and all rows have one height.

import { html, useEffect, useLayoutEffect, useRef, useState } from "./dom.js";

const BEYOND = 8; // rows above and below, so that the Tab key always finds the next one

// height: of a row in pixels. draw(item) returns its content. key(item) must be unique.
export function LongList({ items, height, draw, keyOf, label }) {
  const frame = useRef(null);
  const [[first, last], see] = useState([0, 40]);
  const look = () => {
    const top = frame.current?.getBoundingClientRect().top ?? 0;
    const from = Math.max(0, Math.floor(-top / height) - BEYOND);
    const to = Math.max(from, Math.ceil((innerHeight - top) / height) + BEYOND);
    see((now) => now[0] === from && now[1] === to ? now : [from, to]);
  };
  useLayoutEffect(look); // what is above may have changed its height
  useEffect(() => {
    addEventListener("scroll", look, { passive: true });
    addEventListener("resize", look);
    return () => {
      removeEventListener("scroll", look);
      removeEventListener("resize", look);
    };
  }, [height]);
  return html`
    <ul ref=${frame} class="long" aria-label=${label} style=${{ height: `${items.length * height}px` }}>
      ${items.slice(first, last).map((item, place) => html`
        <li key=${keyOf(item)} aria-setsize=${items.length} aria-posinset=${first + place + 1}
          style=${{ top: `${(first + place) * height}px`, height: `${height}px` }}>${draw(item)}</li>`)}
    </ul>`;
}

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
