// The catalog in this page: a live copy, with what the views derive from it. Derived values are kept until their service changes.

import { Picture } from "../stream.js";
import { useEffect, useListener, useMemo } from "./dom.js";
import { ask } from "./api.js";
import { links } from "./links.js";
import { outages } from "./outages.js";
import { isRemote } from "./remotenames.js";
import { may, maySeeAny, reloadIfRightsChanged } from "./session.js";
import { HEALTHS, states } from "./states.js";
import { describe } from "./verdicts.js";

const DRAW_EACH_MS = 250;
const REST = 5, MAX_REST_MS = 1_000; // after drawing a long list, the page rests this many times as long as that took
const MAX_INSTANCES = 100_000; // about 200 MB in the browser
const NO_INSTANCES = describe(new Map());

class Catalog {
  constructor() {
    this.picture = new Picture("", () => {});
    this.tooMany = 0; // instances, if the registry has more than this page takes
    this.query = ""; // of the services that are followed; empty: all; null: none
    this.listeners = new Set();
    this.timer = null;
    this.drawnInMs = 0;
    this.described = new WeakMap(); // the instances of a service -> what follows from them
    this.names = null; // sorted; null: to be sorted again
    this.groups = null; // see grouped(); null: to be grouped again
    this.chosen = new URLSearchParams(location.search).getAll("service"); // by the page's address; empty: all
    this.datacenters = new URLSearchParams(location.search).getAll("datacenter"); // whose services the page's address adds
    this.emptiedAt = 0; // when a service last lost its last instance, by performance.now()
    this.writes = 0; // how many dismissals and expectations this page has sent
  }

  // False if no list will come: the token permits none, or it is too long.
  get isFollowing() {
    return this.query !== null && !this.tooMany;
  }

  // True if the page asks for all our services.
  get isWhole() {
    return may("discover") && !this.chosen.length;
  }

  // query: of GET /events; empty: all services; null: none.
  async follow(query) {
    this.query = query;
    if (maySeeAny()) for (const copy of [states, outages]) copy.follow(this.chosen, () => this.drawSoon());
    if (may("discover")) links.follow(() => this.drawSoon());
    if (query === null) {
      this.drawSoon();
      return;
    }
    if (this.isWhole) {
      const { body } = await ask("health");
      if (body.registered_services > MAX_INSTANCES) {
        this.tooMany = body.registered_services;
        this.drawSoon();
        return;
      }
    }
    this.picture = new Picture(query, (event) => this.heard(event));
    this.picture.run();
  }

  heard(event) {
    this.drawSoon();
    if (event ? event.kind === "reset" && this.picture.isKnown : this.picture.isRefused) reloadIfRightsChanged();
    if (!event) {
      this.names = null; // the whole list may be new
      return;
    }
    const instances = this.picture.services.get(event.service_name);
    if (instances) this.described.delete(instances);
    if (!instances || instances.size === 1) this.names = null;
    if (isRemote(event.service_name ?? "")) return;
    // A service that has left the list, also by a reset of the whole list, may be down now.
    if (!instances && this.picture.isKnown) this.emptiedAt = performance.now();
    states.refresh(this.picture.lastId.split("-").at(-1));
    if (document.hidden && !event.listed) outages.refresh();
  }

  // Call this with the answer to a write that may change a state and causes no event.
  wrote({ headers }) {
    this.writes += 1;
    states.refresh(headers.get("X-Registry-Index"), { atOnce: true });
    outages.refresh({ atOnce: true });
    this.drawSoon();
  }

  drawSoon() {
    this.groups = null;
    this.timer ??= setTimeout(() => {
      this.timer = null;
      const began = performance.now();
      for (const listener of this.listeners) listener({});
      queueMicrotask(() => { this.drawnInMs = performance.now() - began; }); // runs after the drawing; see dom.js
    }, Math.max(DRAW_EACH_MS, Math.min(MAX_REST_MS, REST * this.drawnInMs)));
  }

  // -- what follows from it

  // Why this replica's answers are out of date; empty if they are not.
  get lag() {
    return this.picture.ageMs > 0 ? "this replica has lost contact with the leader, or lags behind it" : "";
  }

  // Why the states of the services are unknown; empty if they are known, or if the first answer is awaited.
  get trouble() {
    return this.lag || states.trouble;
  }

  get knowsStates() {
    return states.isCurrent && !this.lag;
  }

  // True while a service has just left the list, and the registry has not yet said whether it is down.
  get isChecking() {
    return states.askedAt < this.emptiedAt;
  }

  // True if a service has an instance, or had a problem in the last answer.
  has(name) {
    return this.picture.services.has(name) || states.unwell.has(name);
  }

  // The result of describe() for the registered instances of a service.
  instancesOf(name) {
    const instances = this.picture.services.get(name);
    if (!instances) return NO_INSTANCES;
    if (!this.described.has(instances)) this.described.set(instances, describe(instances));
    return this.described.get(instances);
  }

  // The state of a service for which has() is true: one of HEALTHS, "remote" or "unknown".
  health(name, knowsStates = this.knowsStates) {
    if (isRemote(name)) return "remote";
    if (!knowsStates) return "unknown";
    // GET /states names no healthy service. One that lists nothing has changed since the answer.
    return states.unwell.get(name)?.health ?? (!states.leftOut && this.instancesOf(name).listed ? "healthy" : "unknown");
  }

  // The datacenter whose instances one of our services lists; empty: none.
  failedOverTo(name) {
    return this.instancesOf(name).failedOverTo || states.unwell.get(name)?.failed_over_to || "";
  }

  // The names that callers ask for and that no service ever had.
  unknownNames() {
    return outages.unknownNames.filter((one) => !this.has(one.service_name));
  }

  // { names, counts }: all services in the order of the lists, and their number in each state by the last answer.
  grouped() {
    if (this.groups) return this.groups;
    this.names ??= [...this.picture.services.keys()].sort();
    const first = states.order.filter((name) => states.unwell.has(name) || this.picture.services.has(name));
    const names = [...new Set([...first, ...this.names])];
    const counts = Object.fromEntries(HEALTHS.map((health) => [health, this.chosen.length ? 0 : states.counts?.[health] ?? 0]));
    // The registry counts all services, not only those that the page's address has chosen.
    if (this.chosen.length && states.counts) {
      for (const health of names.filter((name) => !isRemote(name)).map((name) => this.health(name, true))) counts[health] = (counts[health] ?? 0) + 1;
    }
    // It does not count a healthy service that only has stand-ins.
    if (!this.chosen.length && states.counts) {
      counts.healthy += names.filter((name) => !this.instancesOf(name).total && this.health(name, true) === "healthy").length;
    }
    this.groups = { names, counts };
    return this.groups;
  }

  // Names of services: those that are down, then degraded, then idle, then the rest. A cause comes before its victims.
  sorted() {
    return this.grouped().names;
  }

  // Our services in each state, and our own instances with each word.
  totals() {
    const { names, counts } = this.grouped();
    const told = { counts, services: Object.values(counts).reduce((sum, count) => sum + count), instances: 0, words: {} };
    for (const name of names) {
      if (isRemote(name)) continue;
      const { total, words } = this.instancesOf(name);
      told.instances += total;
      for (const word in words) told.words[word] = (told.words[word] ?? 0) + words[word];
    }
    return told;
  }
}

export const catalog = new Catalog();

// Draws a component again when the catalog has changed, a few times a second at most.
export function useCatalog() {
  useListener(catalog.listeners);
  return catalog;
}

// The picture that has a service. One of another datacenter gets a stream of its own, while a view shows it.
export function usePicture(name) {
  const own = useMemo(() => name && isRemote(name) && new Picture(`?${new URLSearchParams({ service: name })}`, () => catalog.drawSoon()), [name]);
  useEffect(() => {
    if (!own) return undefined;
    own.run();
    return () => own.end();
  }, [own]);
  return own || catalog.picture;
}
