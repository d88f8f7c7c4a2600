// What will happen to the callers of a service if instances are taken out of its list, by the state of this moment.

import { address } from "../stream.js";
import { catalog } from "./catalog.js";
import { plural } from "./words.js";

const CUT_OFF = ["open", "half_open", "forced_open"];

// Whom callers get without these instances. As the registry decides it: those whose breaker lets calls through; if there are
// none, also those that are cut off, but not by an operator.
function left(instances, removed) {
  const healthy = [...instances.values()].filter((one) => one.status === "healthy" && !removed.has(address(one)));
  const open = healthy.filter((one) => !CUT_OFF.includes(one.breaker));
  if (open.length) return { listed: open, isPanic: false };
  const last = healthy.filter((one) => one.breaker !== "forced_open");
  return { listed: last, isPanic: last.length > 0 };
}

const they = (count, one, many) => count === 1 ? one : `${count.toLocaleString("en")} ${many}`;

// removed: addresses. Returns facts for people: { key, text, isBad }. The key changes if the fact does, and not with each number.
// policy: of the service, or null if it is not known (yet).
export function withoutInstances(name, removed, policy) {
  const instances = catalog.picture.services.get(name) ?? new Map();
  const going = [...removed].map((at) => instances.get(at)).filter(Boolean);
  const it = going.length === 1 ? "it" : "them";
  if (!going.length) return [{ key: "gone", isBad: true, text: `${[...removed].join(", ")} has gone meanwhile.` }];
  const listed = going.filter((one) => one.listed);
  if (!listed.length) return [{ key: "unlisted", text: `Callers do not get ${it} now, so nothing changes for them.` }];
  const rest = left(instances, removed);
  const others = instances.size - going.length;
  if (!rest.listed.length) {
    const why = others ? ` ${they(others, "The other one is", "others are")} out of the list.` : "";
    const failover = policy?.failover?.length
      ? ` Only picks (GET /route) go on, to ${policy.failover.join(" or ")}.` : "";
    const last = going.length === 1 ? `This is the last healthy instance of ${name}` : `These are the last healthy instances of ${name}`;
    return [{ key: "last", isBad: true, text: `${last}: calls to it will fail.${why}${failover}` }];
  }
  if (rest.isPanic) {
    return [{ key: "panic", isBad: true,
      text: `All others are cut off because their calls fail. Callers of ${name} will get ${they(rest.listed.length, "that one", "of them")} all the same.` }];
  }
  const told = [{ key: rest.listed.length === 1 ? "one" : "others", isBad: false, text: rest.listed.length === 1
    ? `Only one healthy instance of ${name} is left then: ${address(rest.listed[0])} takes all calls.`
    : `The other ${plural(rest.listed.length, "healthy instance")} of ${name} take ${going.length === 1 ? "its" : "their"} calls.` }];
  const zones = new Set(rest.listed.map((one) => one.zone));
  const lost = [...new Set(listed.map((one) => one.zone))].filter((zone) => zone && !zones.has(zone));
  if (lost.length) {
    const isRequired = policy?.balancing?.zone === "require";
    told.push({ key: "zone", isBad: isRequired, text: `None is left in zone ${lost.join(", ")}: ${isRequired
      ? "picks for that zone will fail, as the policy requires the caller's own zone." : "callers there get instances of other zones."}` });
  }
  return told;
}
