// What will happen to the callers of a service if instances are taken out of its list, given the current state.

import { address } from "../stream.js";
import { catalog } from "./catalog.js";
import { links } from "./links.js";
import { plural } from "./words.js";

const CUT_OFF = ["open", "half_open", "forced_open"];

// The instances that callers get once `removed` are gone. This is the registry's rule: the healthy ones whose breaker lets calls
// through; if there are none, also those that are ejected, unless an operator has ejected them.
function left(instances, removed) {
  const healthy = [...instances.values()].filter((one) => one.status === "healthy" && !removed.has(address(one)));
  const open = healthy.filter((one) => !CUT_OFF.includes(one.breaker));
  if (open.length) return { listed: open, isPanic: false };
  const last = healthy.filter((one) => one.breaker !== "forced_open");
  return { listed: last, isPanic: last.length > 0 };
}

const they = (count, one, many) => count === 1 ? one : `${count.toLocaleString("en")} ${many}`;

// removed: addresses. Returns facts for people: { key, text, isBad }. The key changes when the fact does, but not when only a number in it does.
// A fact with `affects` names the services whose callers will notice the change.
// policy: the service's policy, or null if it is not known yet.
export function withoutInstances(name, removed, policy) {
  const instances = catalog.picture.services.get(name) ?? new Map();
  const going = [...removed].map((at) => instances.get(at)).filter(Boolean);
  const subject = going.length === 1 ? "This instance receives" : "These instances receive";
  if (!going.length) return [{ key: "gone", isBad: true, text: `${[...removed].join(", ")} is no longer registered.` }];
  const listed = going.filter((one) => one.listed);
  if (!listed.length) return [{ key: "unlisted", text: `${subject} no calls now, so nothing changes for callers.` }];
  const rest = left(instances, removed);
  const others = instances.size - going.length;
  const failover = policy?.failover?.length
    ? ` Only callers that follow policies fail over, to ${policy.failover.join(" or ")}.` : "";
  const elsewhere = links.failoversOf(name);
  const unless = elsewhere.length ? `, unless it fails over to ${elsewhere.join(" or ")}` : "";
  if (!rest.listed.length) {
    const why = others ? ` ${they(others, "The other instance is", "other instances are")} not listed.` : "";
    const last = going.length === 1 ? `This is the last healthy instance of ${name}` : `These are the last healthy instances of ${name}`;
    return [{ key: "last", isBad: true, affects: [name], text: `${last}: calls to it will fail${unless}.${why}${failover}` }];
  }
  if (rest.isPanic) {
    return [{ key: "panic", isBad: true, affects: [name],
      text: `All other instances are ejected because calls to them fail. Callers of ${name} will be sent to ${they(rest.listed.length, "one of them", "of them")} anyway${unless}.${failover}` }];
  }
  const facts = [{ key: rest.listed.length === 1 ? "one" : "others", isBad: false, affects: [name], text: rest.listed.length === 1
    ? `Only one healthy instance of ${name} will be left: ${address(rest.listed[0])} will take all calls.`
    : `The other ${plural(rest.listed.length, "healthy instance")} of ${name} will take ${going.length === 1 ? "its" : "their"} calls.` }];
  const zones = new Set(rest.listed.map((one) => one.zone));
  const lost = [...new Set(listed.map((one) => one.zone))].filter((zone) => zone && !zones.has(zone));
  if (lost.length) {
    const isRequired = policy?.balancing?.zone === "require";
    facts.push({ key: "zone", isBad: isRequired, text: `No instance will be left in zone ${lost.join(", ")}: ${isRequired
      ? "GET /route will fail for callers there, because the policy requires the caller's own zone." : "callers there will use instances in other zones."}` });
  }
  return facts;
}
