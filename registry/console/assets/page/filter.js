// The filter of the lists: words, a status, a zone and a tag, and the level of a whole service. It is kept in the page's address.

import { ALIASES, judge } from "./verdicts.js";
import { LABELS, address, causeText } from "./words.js";

export const FIELDS = ["text", "level", "status", "zone", "tag"];

const texts = new WeakMap(); // instance -> the text that the search looks through

function textOf(instance) {
  let text = texts.get(instance);
  if (text === undefined) {
    text = [
      instance.service_name, address(instance), instance.service_id, instance.status, instance.breaker,
      ...LABELS.map((label) => instance[label]), instance.cause, causeText(instance.cause), ...(instance.tags ?? []), judge(instance)[1],
      instance.sync, instance.origin,
      ...Object.entries(instance.metadata ?? {}).map(([key, value]) => `${key}=${typeof value === "string" ? value : JSON.stringify(value)}`),
    ].join(" ").toLowerCase();
    texts.set(instance, text);
  }
  return text;
}

export const wordsOf = (text) => (text ?? "").toLowerCase().split(/\s+/).filter(Boolean);

export const statusOf = (query) => ALIASES.get(query.get("status")) ?? query.get("status") ?? "";

// query: URLSearchParams of the address. Returns a function for instances, or null if everything matches.
export function filterOf(query) {
  const words = wordsOf(query.get("text"));
  const status = statusOf(query), zone = query.get("zone"), tag = query.get("tag");
  if (!words.length && !status && !zone && !tag) return null;
  return (instance) =>
    (!status || judge(instance)[1] === status)
    && (!zone || instance.zone === zone)
    && (!tag || (instance.tags ?? []).includes(tag))
    && words.every((word) => textOf(instance).includes(word));
}

// The choices of each field: its most frequent values in the catalog, and how many more there are.
const VALUES = {
  status: (instance) => [judge(instance)[1]],
  zone: (instance) => instance.zone ? [instance.zone] : [],
  tag: (instance) => instance.tags ?? [],
};
const MAX_CHOICES = 200;
const REST = 20; // the choices are cached this many times as long as counting took (0.1 s for 100,000 instances)

const kept = new WeakMap(); // services -> [until when, choices]

export function choices(services) {
  const began = performance.now();
  const [until, known] = kept.get(services) ?? [0];
  if (began < until) return known;
  const counts = Object.fromEntries(Object.keys(VALUES).map((field) => [field, new Map()]));
  for (const instances of services.values()) {
    for (const instance of instances.values()) {
      for (const field in VALUES) {
        for (const value of VALUES[field](instance)) counts[field].set(value, (counts[field].get(value) ?? 0) + 1);
      }
    }
  }
  const found = {};
  for (const field in counts) {
    const sorted = [...counts[field]].sort((a, b) => b[1] - a[1] || (a[0] < b[0] ? -1 : 1));
    found[field] = { values: sorted.slice(0, MAX_CHOICES).map(([value]) => value), more: Math.max(0, sorted.length - MAX_CHOICES) };
  }
  const ended = performance.now();
  kept.set(services, [ended + REST * (ended - began), found]);
  return found;
}
