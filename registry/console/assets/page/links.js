// The links to other datacenters: a live copy of their part of GET /syncs, for tokens that may discover all services.
// The catalog owns the copy, so useCatalog() draws a view again when it changes.

import { Question } from "./answer.js";
import { covers } from "./session.js";

// The name of a link begins with @, so links stand together in the list.
const PATH = "syncs?after=@&limit=100";
const ASK_EACH_MS = 5_000;
const WITHOUT_LINKS_MS = 30_000;

class Links {
  all = []; // those with a failover first, in the operator's order
  failure = null; // of the last request; the former answer stays
  question = null;

  // tell() is called when there is news.
  follow(tell) {
    const take = ({ body, refused }) => {
      this.failure = refused;
      if (body) {
        const found = body.syncs.filter((one) => one.datacenter);
        this.all = found.sort((a, b) => !a.failover.length - !b.failover.length || a.order - b.order);
      }
      this.question.everyMs = this.all.length ? ASK_EACH_MS : WITHOUT_LINKS_MS;
      tell();
    };
    this.question ??= new Question(PATH, ASK_EACH_MS, take, { isCostly: true, whenOverdue: tell });
    this.question.soon();
  }

  // Why the copy must not be shown as current; empty if it may be.
  get trouble() {
    return this.failure?.message ?? (this.question?.isOverdue ? "waiting for a response from this replica" : "");
  }

  // The datacenters to which a service may fail over. They need not have an instance of it.
  failoversOf(name) {
    return this.all.filter((one) => one.copies && covers(one.failover, name)).map((one) => one.datacenter);
  }
}

export const links = new Links();
