// Numbers, times, addresses and causes as people read them.

import { html, useEffect, useState } from "./dom.js";

export { address } from "../stream.js";

// The labels of an instance, as in registry/labels.py.
export const LABELS = ["zone", "version"];
export const capitalized = (word) => word[0].toUpperCase() + word.slice(1);

export const plural = (count, word, words = `${word}s`) => `${count.toLocaleString("en")} ${count === 1 ? word : words}`;

export const some = (names, maxNames = 5) =>
  names.slice(0, maxNames).join(", ") + (names.length > maxNames ? ` and ${(names.length - maxNames).toLocaleString("en")} more` : "");

// Puts 10.0.0.9 before 10.0.0.10.
export const naturally = new Intl.Collator("en", { numeric: true }).compare;

export function duration(seconds) {
  if (seconds < 100) return `${Math.round(seconds)} s`;
  if (seconds < 6_000) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172_800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86_400)} days`;
}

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
  return html`<time datetime=${time} title=${time}>${ago(time)}</time>`;
}

// The causes in registry/catalog/cause_texts.py are stored and compared by code, so they can be reworded only here. The patterns match
// the start of a cause, because the rest may be a service's own text.
const CAUSES = [
  [/^lease_expired: only expired registrations are left/, "all registrations at this address have expired"],
  [/^(lease_expired|check_failed|check_passed)\b/, (code) => code.replace("_", " ")],
  [/^displaced: too many registrations behind the address/, "removed: too many registrations share this address"],
  [/^registered elsewhere/, "its id was registered again with another address or service"],
  [/^merged with another spelling of its address/, "merged with an instance that has the same address, written differently"],
  [/^the same address as (.*)/, "merged with $1, which is the same address written differently"],
  [/^waiting: machine /, "waiting for machine "],
  [/^waiting: /, "waiting for check "],
  [/^an instance of its own since schema 9/, "split from the other registrations at its address by the upgrade"],
  [/^revived by heartbeat/, "came back with a heartbeat"],
  [/^undrained$/, "the drain was ended"],
  [/^drained: time limit reached$/, "the drain reached its time limit"],
  [/^drained: (machine \S+): maintenance/, "$1 is in maintenance"],
  [/^drained: maintenance/, "in maintenance"],
  // Causes of breakers, as versions up to 0.2 have stored them.
  [/^no trial call was made; dealt anew/, "no caller has tried this instance yet; waiting for a trial call"],
  [/^(\d+ of \d+ trial calls passed); dealt anew/, "$1; waiting for more"],
  [/^(\d+) deals of trial calls in a row were not used/, "no caller has tried this instance in $1 rounds"],
  [/^failure_rate (\d+ %) >= (\d+ %) (of .*)/, "$1 $3 failed; the limit is $2"],
  [/^slow (\d+ %) >= (\d+ %) (of .*)/, "$1 $3 were slow; the limit is $2"],
];

// An expiry keeps the cause that it replaces behind this text.
const BEFORE = "; before: ";

function reworded(cause) {
  const rule = CAUSES.find(([pattern]) => pattern.test(cause));
  return rule ? cause.replace(...rule) : cause;
}

export const causeText = (cause = "") => cause.split(BEFORE).map(reworded).join(BEFORE);

export const localTime = (time) => new Date(time).toLocaleString();

// A finding of GET /why, "… since TIME: CAUSE", with the time and the cause as the console shows them elsewhere.
export const findingText = (text) =>
  text.replace(/ since (\d{4}-[\d-]+T[\d:.]+Z)(: |)(.*)/, (_, time, colon, cause) => ` since ${localTime(time)}${colon}${causeText(cause)}`);

// Advice from the registry. Text between backticks is a command or a setting.
export const Advice = ({ children }) => html`
  <span class="dim">Try: ${children.split("`").map((part, place) => place % 2 ? html`<code>${part}</code>` : part)}</span>`;

export const Mark = ({ level, children }) => html`<span class="mark" data-level=${level}>${children}</span>`;
