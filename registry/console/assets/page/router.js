// The place in the console is in the address, behind the #, so that every view can be shared and the back button works:
//   #/services?status=unhealthy&text=shop    #/services/shop/shop-7    #/replicas/a

import { useLayoutEffect, useState } from "./dom.js";

const listeners = new Set();

function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch { // typed by somebody
    return text;
  }
}

export function route() {
  const hash = location.hash.slice(1);
  if (hash && !hash.startsWith("/")) return { parts: ["services"], query: new URLSearchParams({ text: decoded(hash) }) };
  const [path, query = ""] = hash.split(/\?(.*)/s, 2);
  return { parts: path.split("/").filter(Boolean).map(decoded), query: new URLSearchParams(query) };
}

// link(["services", name], { zone: "eu" }); empty values are left out.
export function link(parts, query = {}) {
  const kept = Object.entries(query).filter(([, value]) => value);
  const path = parts.map(encodeURIComponent).join("/");
  return `#/${path}${kept.length ? `?${new URLSearchParams(kept)}` : ""}`;
}

export function go(parts, query) {
  location.hash = link(parts, query);
}

// For what changes with each key, such as a filter: the back button leaves the view at once.
export function replace(parts, query) {
  history.replaceState(history.state, "", link(parts, query));
  for (const listener of listeners) listener();
}

// The browser cannot restore how far a view was scrolled, as it tries before the view is drawn.
history.scrollRestoration = "manual";
const positions = new Map(); // entry of the browser's history -> scrollY when it was left

function currentEntry() {
  if (!history.state?.entry) history.replaceState({ ...history.state, entry: Math.random() }, "");
  return history.state.entry;
}

let entry = currentEntry();
addEventListener("hashchange", () => {
  positions.set(entry, scrollY);
  entry = currentEntry();
});

// 0, unless the back or forward button has led here.
export const formerScrollY = () => positions.get(entry) ?? 0;

export function useRoute() {
  const [now, set] = useState(route);
  useLayoutEffect(() => {
    const changed = () => set(route());
    listeners.add(changed);
    addEventListener("hashchange", changed);
    return () => {
      listeners.delete(changed);
      removeEventListener("hashchange", changed);
    };
  }, []);
  return now;
}
