// Numbers, times and addresses as people read them.

import { html, useEffect, useState } from "./dom.js";

export { address } from "../stream.js";

export const plural = (count, word, words = `${word}s`) => `${count.toLocaleString("en")} ${count === 1 ? word : words}`;

export const some = (names, most = 5) =>
  names.slice(0, most).join(", ") + (names.length > most ? ` and ${(names.length - most).toLocaleString("en")} more` : "");

export function duration(seconds) {
  if (seconds < 100) return `${Math.round(seconds)} s`;
  if (seconds < 6_000) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172_800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86_400)} days`;
}

export const ago = (time) => duration(Math.max(0, (Date.now() - Date.parse(time)) / 1000));

// Draws a component again each few seconds, for what depends on the time.
export function useClock(everyMs = 2_000) {
  const [, tick] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => tick((n) => n + 1), everyMs);
    return () => clearInterval(timer);
  }, [everyMs]);
}

// "3 min", with the exact time on hover.
export function Since({ time }) {
  useClock();
  if (!time) return html`<span class="dim">unknown</span>`;
  return html`<time datetime=${time} title=${time}>${ago(time)}</time>`;
}

// Advice as the registry writes it: what stands between backticks is a command or a setting.
export const Advice = ({ children }) => html`
  <span class="dim">Try: ${children.split("`").map((part, place) => place % 2 ? html`<code>${part}</code>` : part)}</span>`;

export const Mark = ({ level, children }) => html`<span class="mark" data-level=${level}>${children}</span>`;
