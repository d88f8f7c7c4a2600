// The catalog in this page: a live copy, with what the views derive from it. Derived values are kept until their service changes.

import { Picture } from "../stream.js";
import { useListener } from "./dom.js";
import { ask } from "./api.js";
import { LEVELS, judgeService } from "./verdicts.js";

const DRAW_EACH_MS = 250;
const MAX_INSTANCES = 100_000; // about 200 MB in the browser

class Catalog {
  constructor() {
    this.picture = new Picture("", () => {});
    this.tooMany = 0; // instances, if the registry has more than this page takes
    this.query = ""; // of the services that are followed; empty: all; null: none
    this.listeners = new Set();
    this.timer = null;
    this.verdicts = new WeakMap(); // the instances of a service -> what follows from them
    this.names = null; // sorted; null: to be sorted again
  }

  // False if no list will come: the token permits none, or it is too long.
  get isFollowing() {
    return this.query !== null && !this.tooMany;
  }

  // query: of GET /events; empty: all services; null: none.
  async follow(query) {
    this.query = query;
    if (query === null) {
      this.drawSoon();
      return;
    }
    if (!query) {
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
    if (!event) {
      this.names = null; // the whole list may be new
      return;
    }
    const instances = this.picture.services.get(event.service_name);
    if (instances) this.verdicts.delete(instances);
    if (!instances || instances.size === 1) this.names = null;
  }

  drawSoon() {
    this.timer ??= setTimeout(() => {
      this.timer = null;
      for (const listener of this.listeners) listener({});
    }, DRAW_EACH_MS);
  }

  // -- what follows from it

  verdict(name) {
    const instances = this.picture.services.get(name);
    if (!instances) return null;
    let found = this.verdicts.get(instances);
    if (!found) this.verdicts.set(instances, found = judgeService(instances));
    return found;
  }

  // Names of services, problems first.
  sorted() {
    this.names ??= [...this.picture.services.keys()].sort();
    const found = Object.fromEntries(LEVELS.map((level) => [level, []]));
    for (const name of this.names) {
      const verdict = this.verdict(name);
      if (verdict) found[verdict.level].push(name);
    }
    return LEVELS.flatMap((level) => found[level]);
  }

  totals() {
    const told = { services: this.picture.services.size, instances: 0, listed: 0, levels: {}, words: {} };
    for (const name of this.picture.services.keys()) {
      const { total, listed, level, words } = this.verdict(name);
      told.instances += total;
      told.listed += listed;
      told.levels[level] = (told.levels[level] ?? 0) + 1;
      for (const word in words) told.words[word] = (told.words[word] ?? 0) + words[word];
    }
    return told;
  }

  // By its id; undefined if it has gone.
  instance(name, id) {
    for (const one of this.picture.services.get(name)?.values() ?? []) if (one.service_id === id) return one;
    return undefined;
  }
}

export const catalog = new Catalog();

// Draws a component again when the catalog has changed, a few times a second at most.
export function useCatalog() {
  useListener(catalog.listeners);
  return catalog;
}
