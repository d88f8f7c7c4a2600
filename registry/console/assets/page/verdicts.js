// The state of an instance or a version, in words and as one of four levels. The state of a service is in states.js.

import { isStandIn } from "./remotenames.js";
import { causeText, naturally } from "./words.js";

export const LEVELS = ["bad", "warn", "calm", "ok"];
const PROTOCOLS = { consul: "Consul", eureka: "Eureka" };
const ORDER = Object.fromEntries(LEVELS.map((level, place) => [level, place]));

// A breaker that is disabled or only monitors does not eject the instance.
const isCut = (instance) => instance.breaker && instance.breaker !== "disabled" && instance.breaker !== "monitor";

// The words for an instance with their levels, the worst first.
export const WORDS = { unhealthy: "bad", "listed, breaker open": "bad", ejected: "warn", starting: "calm", drained: "calm", listed: "ok", "stand-in": "ok" };
// Other values of `status` that shared links may have.
export const ALIASES = new Map([["healthy", "listed"], ["draining", "drained"], ["cut off", "ejected"], ["failing, in use", "listed, breaker open"]]);
// A sync copies an instance that is starting or ending at its source as unhealthy.
const AT_SOURCE = { starting_at_source: "starting", ending_at_source: "drained" };

function wordOf(instance) {
  if (isStandIn(instance)) return "stand-in";
  if (instance.status === "draining") return "drained";
  if (instance.status !== "healthy") return AT_SOURCE[instance.cause_kind] ?? instance.status;
  if (isCut(instance)) return instance.listed ? "listed, breaker open" : "ejected";
  return "listed";
}

// [level, word]. The words are also the values of `status` in shared links, so a former word needs an alias.
export function judge(instance) {
  const word = wordOf(instance);
  return [WORDS[word] ?? "bad", word];
}

// True if the breaker, not the status, explains the state of an instance.
export const hasBreakerCause = (instance) => Boolean(instance.breaker_cause) && instance.status === "healthy";

export function reason(instance) {
  if (instance.held_back && instance.status === "healthy") return `held back: ${instance.datacenter} has retired its version`;
  if (isStandIn(instance)) return `runs in ${instance.datacenter}`;
  if (!hasBreakerCause(instance)) return causeText(instance.cause);
  return (instance.breaker === "half_open" ? "half open: " : "") + causeText(instance.breaker_cause);
}

// The instances of one service: their number, how many have each word, and their versions, tags and sources.
// Stand-ins are listed, but they are not the service's own instances: `total` and `words` leave them out.
export function describe(instances) {
  const words = {}, versions = new Set(), tags = new Set(), sources = new Set();
  let listed = 0, standIns = 0, failedOverTo = "";
  for (const instance of instances.values()) {
    if (instance.listed) listed += 1;
    if (instance.version) versions.add(instance.version);
    for (const tag of instance.tags ?? []) tags.add(tag);
    sources.add(instance.datacenter ? `link ${instance.datacenter}` : instance.sync ? `sync ${instance.sync}` : PROTOCOLS[instance.protocol] ?? "API");
    const word = wordOf(instance);
    if (isStandIn(instance)) [standIns, failedOverTo] = [standIns + 1, instance.datacenter];
    else words[word] = (words[word] ?? 0) + 1;
  }
  return { total: instances.size - standIns, listed, standIns, failedOverTo, words, versions: [...versions].sort(naturally), tags: [...tags].sort(), sources: [...sources].sort() };
}

// "2 listed, 1 drained", for the result of describe().
export function countsText({ listed, words, failedOverTo }) {
  const others = Object.entries(words).filter(([word]) => !word.startsWith("listed"));
  return [[listed || "none", failedOverTo ? `listed from ${failedOverTo}` : "listed"], ...others.map(([word, count]) => [count, word])].map(([count, word]) => `${count.toLocaleString("en")} ${word}`).join(", ");
}

// -- versions. row: one of `versions` in GET /services/NAME/traffic

const VERDICTS = { good: ["ok", "good"], worse: ["bad", "worse"], failing: ["bad", "failing"], too_few_calls: ["calm", "too few calls to tell"], alone: ["calm", "not compared"], baseline: ["calm", "baseline"], unstable: ["warn", "unstable"] };

// [level, words]. A verdict that this page does not know is not shown as good.
export const verdictOf = (row) => VERDICTS[row.verdict] ?? ["calm", row.verdict.replaceAll("_", " ")];
export const isBadVerdict = (row) => verdictOf(row)[0] === "bad";
export const versionName = (version) => version || "(no version)";

export const byLevel = (a, b) => ORDER[a] - ORDER[b];
