// How well an instance and a service are, in words and in one of four levels.

import { address } from "../stream.js";

export const LEVELS = ["bad", "warn", "calm", "ok"];
const ORDER = Object.fromEntries(LEVELS.map((level, place) => [level, place]));

// A breaker that is off or only watches does not cut the instance off.
const isCut = (instance) => instance.breaker && instance.breaker !== "disabled" && instance.breaker !== "monitor";

// [level, word]
export function judge(instance) {
  if (instance.status === "draining") return ["calm", "draining"];
  if (instance.status === "starting") return ["calm", "starting"];
  if (instance.status !== "healthy") return ["bad", instance.status];
  if (isCut(instance)) return [instance.listed ? "bad" : "warn", instance.listed ? "failing, in use" : "cut off"];
  return ["ok", "healthy"];
}

export function reason({ status, cause, breaker, breaker_cause: ofBreaker }) {
  if (!ofBreaker || status !== "healthy") return cause;
  return breaker === "half_open" ? `on trial: ${ofBreaker}` : ofBreaker;
}

// One service: how many instances callers get, its level, and why it is not better.
export function judgeService(instances) {
  const words = {};
  let listed = 0, level = "ok", worst = null;
  for (const instance of instances.values()) {
    if (instance.listed) listed += 1;
    const [found, word] = judge(instance);
    words[word] = (words[word] ?? 0) + 1;
    if (ORDER[found] < ORDER[level]) [level, worst] = [found, instance];
  }
  const told = { total: instances.size, listed, words };
  if (!listed) return { ...told, level: "bad", why: `no instance is listed: ${reason(worst)}` };
  const panics = worst?.listed && level === "bad";
  if (level === "bad" && !panics) level = "warn";
  return { ...told, level, why: worst ? `${address(worst)} ${reason(worst)}` : "" };
}

export const byLevel = (a, b) => ORDER[a] - ORDER[b];
