// The health of an instance or a service, in words and as one of four levels.

import { address, causeText, naturally } from "./words.js";

export const LEVELS = ["bad", "warn", "calm", "ok"];
// What the levels of a service mean.
export const SERVICE_WORDS = { bad: "failing", warn: "degraded", calm: "starting or draining", ok: "healthy" };
const PROTOCOLS = { consul: "Consul", eureka: "Eureka" };
const ORDER = Object.fromEntries(LEVELS.map((level, place) => [level, place]));

// A breaker that is disabled or only monitors does not cut the instance off.
const isCut = (instance) => instance.breaker && instance.breaker !== "disabled" && instance.breaker !== "monitor";

// [level, word]. The words are also the values of `status` in shared links, so they must not change.
export function judge(instance) {
  if (instance.status === "draining") return ["calm", "draining"];
  if (instance.status === "starting") return ["calm", "starting"];
  if (instance.status !== "healthy") return ["bad", instance.status];
  if (isCut(instance)) return [instance.listed ? "bad" : "warn", instance.listed ? "failing, in use" : "cut off"];
  return ["ok", "healthy"];
}

// True if the breaker, not the status, explains the state of an instance.
export const hasBreakerCause = (instance) => Boolean(instance.breaker_cause) && instance.status === "healthy";

export function reason(instance) {
  if (!hasBreakerCause(instance)) return causeText(instance.cause);
  return (instance.breaker === "half_open" ? "half open: " : "") + causeText(instance.breaker_cause);
}

// One service: how many instances callers get, its level, the cause of its worst instance, and its versions, tags and sources.
export function judgeService(instances) {
  const words = {}, versions = new Set(), tags = new Set(), sources = new Set();
  let listed = 0, level = "ok", worst = null;
  for (const instance of instances.values()) {
    if (instance.listed) listed += 1;
    if (instance.version) versions.add(instance.version);
    for (const tag of instance.tags ?? []) tags.add(tag);
    sources.add(instance.sync ? `sync ${instance.sync}` : PROTOCOLS[instance.protocol] ?? "API");
    const [found, word] = judge(instance);
    words[word] = (words[word] ?? 0) + 1;
    if (ORDER[found] < ORDER[level]) [level, worst] = [found, instance];
  }
  const told = { total: instances.size, listed, words, versions: [...versions].sort(naturally), tags: [...tags].sort(), sources: [...sources].sort() };
  if (!listed) return { ...told, level: "bad", why: `no instance is listed: ${reason(worst)}` };
  const panics = worst?.listed && level === "bad";
  if (level === "bad" && !panics) level = "warn";
  return { ...told, level, why: worst ? `${address(worst)} · ${reason(worst)}` : "" };
}

// Why a service is down, for an outage of GET /outages.
export function outageText({ reason: kind, cause, address: at }) {
  const last = [at, causeText(cause)].filter(Boolean).join(", ");
  const what = { ended: "its last instance was lost", failing: "no instance is healthy" }[kind] ?? "callers have asked for it and got no instance";
  return last ? `${what} (${last})` : what;
}

export const byLevel = (a, b) => ORDER[a] - ORDER[b];
