// Numbers, times, addresses and causes as people read them.

import { html, useEffect, useState } from "./dom.js";

export { address } from "../stream.js";

const { labels, rewordings, before: BEFORE } = /* from files.py */ {};

export const LABELS = labels;
export const capitalized = (word) => word[0].toUpperCase() + word.slice(1);

export const plural = (count, word, words = `${word}s`) => `${count.toLocaleString("en")} ${count === 1 ? word : words}`;

export const some = (names, maxNames = 5) =>
  names.slice(0, maxNames).join(", ") + (names.length > maxNames ? ` and ${(names.length - maxNames).toLocaleString("en")} more` : "");

// Three digits are enough: 1,240 or 12 or 0.05.
const short = (value) => value.toLocaleString("en", { maximumSignificantDigits: value < 100 ? 2 : 3 });
export const perSecond = (value) => `${short(value)}/s`;
export const latency = (ms) => ms === null ? "–" : ms < 1_000 ? `${short(ms)} ms` : `${short(ms / 1_000)} s`;
// A few calls of many are not rounded to 0 %.
export const percent = (ratio) =>
  `${(ratio * 100).toLocaleString("en", ratio < 0.001 ? { maximumSignificantDigits: 1 } : { maximumFractionDigits: 1 })} %`;

// Puts 10.0.0.9 before 10.0.0.10.
export const naturally = new Intl.Collator("en", { numeric: true }).compare;

export function duration(seconds) {
  if (seconds < 100) return `${Math.round(seconds)} s`;
  if (seconds < 6_000) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172_800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86_400)} days`;
}

// Every time of day goes through these functions, so it is shown in the browser's time zone, and names that zone.
function timeFormat(fields) {
  const { format } = new Intl.DateTimeFormat([], { hour: "2-digit", minute: "2-digit", timeZoneName: "short", ...fields });
  return (time) => Number.isNaN(new Date(time).getTime()) ? "an unknown time" : format(new Date(time));
}

export const minuteOf = timeFormat({});
export const clock = timeFormat({ second: "2-digit" });
export const localTime = timeFormat({ year: "numeric", month: "short", day: "numeric", second: "2-digit" });
export const zoneOf = (time) =>
  new Intl.DateTimeFormat([], { timeZoneName: "short" }).formatToParts(time).find(({ type }) => type === "timeZoneName").value;
// For a tooltip. The registry's own form is the one to look for in logs.
export const exactTime = (time) => `${localTime(time)} (${time})`;
export const withLocalTimes = (text) => text.replace(/\b\d{4}-\d\d-\d\dT[\d:.]+(?:Z|\+00:00)/g, (time) => localTime(time));

export const ago = (time) => duration(Math.max(0, (Date.now() - Date.parse(time)) / 1000));

// Redraws a component every few seconds, for texts that depend on the time.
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
  return html`<time datetime=${time} title=${exactTime(time)}>${ago(time)}</time>`;
}

const CAUSES = rewordings.map(([pattern, words]) => [new RegExp(`^${pattern}`), words]);

function reworded(part) {
  const rule = CAUSES.find(([pattern]) => pattern.test(part));
  return rule ? part.replace(...rule) : part;
}

export const causeText = (cause = "") => cause.split(BEFORE).map(reworded).join(BEFORE);

// A finding of GET /why, "… since TIME: CAUSE", with the time and the cause as the console shows them elsewhere.
export const findingText = (text) =>
  withLocalTimes(text.replace(/( since \d{4}-[\d-]+T[\d:.]+Z(?:: )?)(.*)/, (_, since, cause) => since + causeText(cause)));

// Advice from the registry. Text between backticks is a command or a setting.
export const Advice = ({ children }) => html`
  <span class="dim">Try: ${children.split("`").map((part, place) => place % 2 ? html`<code>${part}</code>` : part)}</span>`;

// "1/2" for a table. The sentence is its tooltip, and what a screen reader says.
export const Fraction = ({ part, whole, sentence }) => html`
  <span class="fraction" role="img" title=${sentence} aria-label=${sentence}>${part.toLocaleString("en")}/${whole.toLocaleString("en")}</span>`;

export const Mark = ({ level, children }) => html`<span class="mark" data-level=${level}>${children}</span>`;
