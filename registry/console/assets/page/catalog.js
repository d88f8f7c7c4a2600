// The catalog in this page: a live copy, with what the views derive from it. Derived values are kept until their service changes.

import { Picture } from "../stream.js";
import { useListener } from "./dom.js";
import { ask } from "./api.js";
import { outages } from "./outages.js";
import { maySeeAny } from "./session.js";
import { LEVELS, judgeService, outageText } from "./verdicts.js";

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
    if (maySeeAny()) outages.follow(new URLSearchParams(location.search).getAll("service"), () => this.drawSoon());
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
    // A service that has left the list, also by a reset of the whole list, may be down now.
    if (!instances || outages.down.has(event.service_name)) outages.refresh(this.picture.lastId.split("-").at(-1));
  }

  drawSoon() {
    this.timer ??= setTimeout(() => {
      this.timer = null;
      for (const listener of this.listeners) listener({});
    }, DRAW_EACH_MS);
  }

  // -- what follows from it

  // The result of judgeService(), and `outage` if the service is down; null if it has no instance and is not down.
  verdict(name) {
    const instances = this.picture.services.get(name);
    let found = this.verdicts.get(instances) ?? null;
    if (instances && !found) this.verdicts.set(instances, found = judgeService(instances));
    const outage = outages.down.get(name);
    // An event reports a recovery before GET /outages does.
    if (!outage || (found?.listed && this.picture.isLive)) return found;
    return { total: 0, words: {}, versions: [], tags: [], sources: [], ...found, listed: 0, level: "bad", why: outageText(outage), outage };
  }

  // The outages, newest first.
  down() {
    return [...outages.down.keys()].flatMap((name) => this.verdict(name).outage ?? []);
  }

  downCount() {
    return this.down().length + outages.moreDown;
  }

  // The names that callers ask for and that no service ever had.
  unknownNames() {
    return outages.unknownNames.filter((one) => !this.verdict(one.service_name));
  }

  // Names of services: those that are down, then other problems, then the rest.
  sorted() {
    this.names ??= [...this.picture.services.keys()].sort();
    const found = Object.fromEntries(LEVELS.map((level) => [level, []]));
    for (const name of this.names) {
      const verdict = this.verdict(name);
      if (verdict && !verdict.outage) found[verdict.level].push(name);
    }
    return [...this.down().map((one) => one.service_name), ...LEVELS.flatMap((level) => found[level])];
  }

  totals() {
    const names = this.sorted();
    const told = { services: names.length + outages.moreDown, down: this.downCount(), instances: 0, listed: 0, levels: { bad: outages.moreDown }, words: {} };
    for (const name of names) {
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
