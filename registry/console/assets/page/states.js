// The states of the services: a live copy of GET /states. The registry judges services; this page never does.
// The catalog owns the copy, so useCatalog() draws a view again when it changes.

import { Question } from "./answer.js";

const MAX_STATES = 1_000;
const PATH = `states?limit=${MAX_STATES}`;
const ASK_EACH_MS = 3_000; // calls, policies, dismissals and expectations cause no events
const LEAST_MS = 500;

// The colour of each state, the worst first. The levels are also the values of `level` in shared links.
const LEVELS = { down: "bad", degraded: "warn", idle: "calm", dismissed: "calm", healthy: "ok" };
export const HEALTHS = Object.keys(LEVELS);
export const levelOf = (health) => LEVELS[health] ?? "calm";
export const isTroubled = (health) => health === "down" || health === "degraded";

// Why the last request for states gave no current answer; empty if it did.
export function troubleOf({ refused, headers }) {
  if (refused) return refused.status === 404 ? "a replica of an older version has responded" : refused.message;
  return headers?.has("X-Registry-Stale") ? "this replica has lost contact with the leader" : "";
}

// Keeps the registry's order, but moves a cause, and the troubled services on the way to it, before its first victim.
function causesFirst(byName) {
  const seen = new Set(); // ends a cycle
  const withCauses = (name) => {
    if (seen.has(name)) return [];
    seen.add(name);
    const cause = byName.get(name)?.likely_cause;
    const before = cause?.service_name
      ? [cause.service_name, ...cause.chain.filter((one) => byName.has(one)).reverse()]
      : [];
    return [...before.flatMap(withCauses), name];
  };
  return [...byName.keys()].flatMap(withCauses);
}

// A cause may also be a version of the service itself, or only make it slow.
const isVictim = ({ service_name: name, likely_cause: cause, slow, problems }) =>
  cause?.service_name && cause.service_name !== name && (!slow || problems.some((one) => one.code === "calls_fail"));

class States {
  unwell = new Map(); // name -> state, the worst first, behind its cause; it stays if a request fails
  victims = new Map(); // name of a likely cause -> the states of the services that fail because of it
  order = []; // the names in `unwell` and their causes, which may look healthy
  slow = new Map(); // name -> state of the services that are slow, healthy or not; the causes first
  slowCount = 0; // with those beyond the limit of an answer
  counts = null; // of all services that the token may see; null until the first answer
  leftOut = 0; // services with a problem beyond the limit of an answer
  together = null;
  failure = "";
  heardAt = 0; // when the last current answer came
  askedAt = -1; // when its request began, by performance.now()
  question = null;

  // Why the copy must not be shown as current; empty if it may be, or if the first answer is awaited.
  get trouble() {
    return this.failure || (this.counts && this.question.isOverdue ? "waiting for a response from this replica" : "");
  }

  get isCurrent() {
    return Boolean(this.counts) && !this.trouble;
  }

  // names: only these services; none: all that the token may discover. tell() is called when there is news.
  follow(names, tell) {
    const take = (heard) => {
      this.failure = troubleOf(heard);
      if (!this.failure) this.take(heard, names);
      tell();
    };
    this.question ??= new Question(PATH, ASK_EACH_MS, take, { leastMs: LEAST_MS, isCostly: true, whenOverdue: tell });
    this.question.soon();
  }

  take({ body, at, askedAt }, names) {
    const { services, counts, slow = [], slow_count: slowCount = 0 } = body;
    const shown = (all) => all.filter((one) => !names.length || names.includes(one.service_name));
    const byName = new Map(shown(services).map((one) => [one.service_name, one]));
    const slowest = shown(slow).sort((a, b) => Boolean(a.likely_cause) - Boolean(b.likely_cause));
    this.slow = new Map(slowest.map((one) => [one.service_name, one]));
    this.slowCount = names.length ? this.slow.size : slowCount;
    this.order = causesFirst(byName);
    this.unwell = new Map(this.order.filter((name) => byName.has(name)).map((name) => [name, byName.get(name)]));
    const victims = [...this.unwell.values()].filter(isVictim);
    this.victims = Map.groupBy(victims, (one) => one.likely_cause.service_name);
    this.counts = counts;
    this.leftOut = body.left_out && Math.max(0, counts.down + counts.degraded - services.length);
    this.together = body.together;
    this.heardAt = at;
    this.askedAt = askedAt;
  }

  // Call this when the answer may have changed.
  // index: of that change. Behind a load balancer, the replica that answers may not have applied it yet.
  refresh(index, { atOnce = false } = {}) {
    if (!this.question) return;
    if (index) this.question.path = `${PATH}&min_index=${index}`;
    this.question.soon(atOnce);
  }
}

export const states = new States();
