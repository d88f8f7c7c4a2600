// Keeps a copy of the catalog from GET /events. A block is applied as a whole, when its id arrives.

import { refusal, request } from "./page/api.js";

const SILENT_MS = 40_000; // the server sends something every 15 s
const MAX_WAIT_MS = 10_000;
const RESUME_MS = 1_000;

export class Picture {
  // query: the query of GET /events, such as "?service=shop"; empty for all services.
  constructor(query, tell) {
    this.path = `events${query}`;
    this.services = new Map(); // name -> Map(host:port -> instance)
    this.isKnown = false;
    this.isLive = false;
    this.trouble = "";
    this.isRefused = false;
    this.doubt = ""; // the registry's warning about the query
    this.ageMs = 0;
    this.lateLinks = new Map(); // datacenter -> the age of its copies in ms, while its link is not current
    this.isEnded = false;
    this.heardAt = 0;
    this.tell = tell; // called with (event, before) for each change or reset, and without arguments for any other news
    this.lastId = "";
    this.block = [];
  }

  async run() {
    for (let wait = 500; !this.isEnded; wait = Math.min(wait * 2, MAX_WAIT_MS)) {
      const began = Date.now();
      try {
        await this.follow();
        this.trouble = "";
      } catch (error) {
        this.trouble = error.message;
        this.isRefused = error.code === "not_permitted";
        if (error.code === "login_expired") wait = 500; // nothing was sent, so no replica needs the rest
      }
      if (Date.now() - began > 5_000) {
        wait = 500;
        // The replica ends a stream before its token expires. That is no outage if the next stream delivers at once.
        if (!this.trouble) {
          const { heardAt } = this;
          setTimeout(() => this.heardAt === heardAt && this.lose(), RESUME_MS);
          continue;
        }
      }
      this.lose();
      await new Promise((done) => setTimeout(done, wait * (0.5 + Math.random())));
    }
  }

  lose() {
    this.isLive = false;
    this.tell();
  }

  end() {
    this.isEnded = true;
    this.cut?.abort();
  }

  async follow() {
    const cut = new AbortController();
    this.cut = cut;
    let timer;
    const alive = () => {
      clearTimeout(timer);
      timer = setTimeout(() => cut.abort(), SILENT_MS);
    };
    alive();
    this.block = [];
    try {
      const headers = this.lastId ? { "Last-Event-ID": this.lastId } : {};
      const answer = await request(this.path, { headers, signal: cut.signal });
      if (!answer.ok) throw await refusal(answer);
      this.lateLinks.clear();
      this.doubt = answer.headers.get("X-Registry-Warning") ?? "";
      const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
      for (let text = ""; ; ) {
        const { done, value } = await reader.read();
        if (done) return;
        alive();
        this.heardAt = Date.now();
        const events = (text + value).split("\n\n");
        text = events.pop();
        for (const event of events) this.take(event);
      }
    } finally {
      clearTimeout(timer);
    }
  }

  take(text) {
    const fields = Object.fromEntries(text.split("\n").map((line) => line.split(/: (.*)/s, 2)));
    if (fields.data) {
      const event = { kind: fields.event, ...JSON.parse(fields.data) };
      if (event.kind === "age") {
        this.ageMs = event.age_ms;
        this.tell();
      } else if (event.kind === "link") {
        if (event.link_age_ms) this.lateLinks.set(event.datacenter, event.link_age_ms);
        else this.lateLinks.delete(event.datacenter);
        this.tell();
      } else if (event.kind !== "end") this.block.push(event);
    }
    if (!fields.id) return;
    this.lastId = fields.id;
    const block = this.block;
    this.block = [];
    for (const event of block) this.apply(event, block[0].kind === "reset");
    if (this.isLive && !block.length) return;
    this.isLive = this.isKnown = true;
    this.isRefused = false;
    this.trouble = "";
    this.tell();
  }

  apply(event, isState) {
    if (event.kind === "reset") {
      this.services.clear();
      this.tell(event);
      return;
    }
    const name = event.service_name, at = address(event);
    const instances = this.services.get(name) ?? new Map();
    const before = instances.get(at);
    if (event.kind === "instance") {
      instances.set(at, event);
      this.services.set(name, instances);
    } else {
      instances.delete(at);
      if (!instances.size) this.services.delete(name);
    }
    if (!isState) this.tell(event, before);
  }
}

export function address(of) {
  return of.host.includes(":") ? `[${of.host}]:${of.port}` : `${of.host}:${of.port}`;
}
