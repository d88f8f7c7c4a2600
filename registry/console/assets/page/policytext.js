// Describes a policy in sentences, compares two policies, and merges two edits. The documents are those of
// GET /services/{name}/policy.

import { plural } from "./words.js";

// The defaults of registry/state/catalog/policies/policy.py. A document may leave out any field that has its default.
export const DEFAULTS = /* from files.py */ {};
const ANSWERED = ["service_name", "default", "position", "updated_at", "warnings"]; // not part of the policy

const isObject = (value) => value !== null && typeof value === "object" && !Array.isArray(value);

// The document with all defaults filled in, and without the fields that only answers have.
export function complete(document, defaults = DEFAULTS) {
  const whole = { ...defaults };
  for (const [field, value] of Object.entries(document ?? {})) {
    if (defaults === DEFAULTS && ANSWERED.includes(field)) continue;
    whole[field] = isObject(value) && isObject(defaults[field]) ? complete(value, defaults[field]) : value;
  }
  return whole;
}

// "breaker.open_ms" -> value; a list counts as one value.
function leaves(document, path = "", found = new Map()) {
  for (const [field, value] of Object.entries(document)) {
    if (isObject(value)) leaves(value, `${path}${field}.`, found);
    else found.set(path + field, value);
  }
  return found;
}

// [path, before, after] of each field that differs.
export function differences(before, after) {
  const [one, other] = [leaves(before), leaves(after)];
  const paths = new Set([...one.keys(), ...other.keys()]);
  return [...paths].filter((path) => JSON.stringify(one.get(path)) !== JSON.stringify(other.get(path)))
    .map((path) => [path, one.get(path), other.get(path)]);
}

// A copy of a document with one field changed.
export function withField(document, path, value) {
  const [first, ...rest] = path.split(".");
  return { ...document, [first]: rest.length ? withField(document[first] ?? {}, rest.join("."), value) : value };
}

// A three-way merge: applies my changes since `base` to their document.
export const merged = (base, mine, theirs) =>
  differences(base, mine).reduce((document, [path, , value]) => withField(document, path, value), theirs);

// -- words

const PICKS = {
  "": "Calls are balanced by the registry's default method, normally round robin.",
  round_robin: "Calls go to the instances in turn (round robin).",
  weighted: "Each instance gets a share of the calls in proportion to its weight.",
  least_connections: "Each call goes to the instance with the fewest calls in flight.",
  p2c: "Each call goes to the less busy of two randomly chosen instances.",
  adaptive: "Calls prefer the instances that respond quickly and without errors.",
  consistent_hash: "Calls with the same key, such as a user id, always go to the same instance.",
};
const ZONES = {
  prefer: "Instances in the caller's zone are preferred.",
  require: "Only instances in the caller's zone are used. If there is none, the call fails.",
  ignore: "The caller's zone is ignored.",
};

const seconds = (ms) => `${(ms / 1000).toLocaleString("en")} s`;

function subsetText({ version, tags = [], zone, metadata = {} } = {}) {
  const told = [
    version && `version ${version}`, tags.length && `${tags.length > 1 ? "tags" : "tag"} ${tags.join(" and ")}`, zone && `zone ${zone}`,
    ...Object.entries(metadata).map(([key, value]) => `${key} = ${value}`),
  ].filter(Boolean);
  return told.join(", ") || "any instance";
}

// The calls that a route takes.
export function callsText(match, isFirst) {
  const wanted = Object.entries(match ?? {}).map(([name, value]) => `${name} = ${value}`);
  return wanted.length ? `the calls with ${wanted.join(" and ")}` : `the ${isFirst ? "" : "other "}calls`;
}

// What the routes mean to do. Only the registry knows where the calls really go; see policypreview.js.
function* routeTexts(routes) {
  for (const [place, { match, subset, split = [] }] of routes.entries()) {
    const calls = callsText(match, !place);
    for (const share of split.length ? split.filter((one) => one.pct) : [{ subset, pct: 100 }]) {
      yield `${share.pct === 100 ? "All" : `${share.pct} %`} of ${calls} go to ${subsetText(share.subset)}.`;
    }
    const spare = split.filter((one) => !one.pct).map((one) => subsetText(one.subset));
    if (spare.length) yield `Only if no such instance is listed, ${calls} go to ${spare.join(", then to ")}.`;
  }
}

function breakerText({ mode, consecutive_errors: errors, consecutive_connect_errors: refused, failure_rate_pct: rate, min_calls: least, slow_ms: slow, slow_rate_pct: slowRate, window }) {
  if (mode === "disabled") return "No instance is ejected, however many calls to it fail.";
  if (mode === "monitor") return "No instance is ejected. The registry only shows which ones it would eject.";
  const within = window.type === "time" ? `within ${seconds(window.size)}` : `of the last ${window.size}`;
  const reasons = [
    errors > 0 && `${plural(errors, "call")} in a row ${errors === 1 ? "fails" : "fail"}`,
    refused > 0 && `${plural(refused, "connection")} in a row ${refused === 1 ? "fails" : "fail"}`,
    `${rate} % of at least ${plural(least, "call")} ${within} fail`,
    slowRate > 0 && `${slowRate} % take more than ${seconds(slow)}`,
  ].filter(Boolean);
  return `An instance is ejected if ${reasons.slice(0, -1).join(", ")}${reasons.length > 1 ? " or " : ""}${reasons.at(-1)}.`;
}

function sentences({ balancing, breaker, routes, failover, retry, timeout_ms: timeout, may_wait_ms: mayWait, explicit = [] }) {
  const told = [...routeTexts(routes), PICKS[balancing.policy], ZONES[balancing.zone]];
  if (balancing.slow_start_ms) told.push(`A new instance gets its full share of the calls after ${seconds(balancing.slow_start_ms)}.`);
  told.push(breakerText(breaker));
  if (breaker.mode !== "disabled" && breaker.mode !== "monitor") {
    if (breaker.compare === false) told.push("It is ejected even if the other instances do no better.");
    told.push(`An instance that is ejected is tried again after ${seconds(breaker.open_ms)}. At most ${breaker.max_ejection_pct} % of the healthy instances are ejected at a time.`);
  }
  if (failover.length) told.push(`If no instance is left, calls go to ${failover.join(", then to ")}.`);
  told.push(retry.attempts > 1 ? `Clients are advised to try a call up to ${retry.attempts} times.` : "Clients are advised not to retry failed calls.");
  if (timeout) told.push(`Each try waits up to ${seconds(timeout)} for the response headers.`);
  if (mayWait) told.push(`A call may wait ${seconds(mayWait)} for its response before it counts as hung.`);
  if (explicit.length) told.push(`Callers follow ${explicit.join(" and ")} even with default values.`);
  return told.filter(Boolean);
}

// Describes a document, which may be typed and have any shape. A malformed one gives no sentences; the registry says what is wrong.
export function sentencesOf(document) {
  try {
    return sentences(document);
  } catch {
    return [];
  }
}
