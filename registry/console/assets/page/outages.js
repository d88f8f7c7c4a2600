// A live copy of GET /outages, for what GET /states does not give: the unknown names that callers ask for, and the
// alarm of a hidden tab. It goes on while the tab is hidden, because the replica need not judge all services for it.

import { Question } from "./answer.js";

const ASK_EACH_MS = 5_000;
const HIDDEN_EACH_MS = 20_000;
const MAX_OUTAGES = 1_000; // the registry's limit

class Outages {
  downCount = 0;
  firstDown = ""; // a name
  unknownNames = [];
  moreUnknown = 0;
  failure = null; // of the last request; the former answer stays
  question = null;

  // Why the cluster records no outages yet, if so. A service that is gone then counts as idle.
  get onlyAfter() {
    return {
      upgrade_pending: "only after the upgrade is finalized",
      members_unknown: "only after all replicas have started",
    }[this.failure?.code];
  }

  // names: only these services; none: all that the token may discover. tell() is called when there is news.
  follow(names, tell) {
    const isShown = (one) => !names.length || names.includes(one.service_name);
    const take = ({ body, refused }) => {
      this.failure = refused;
      this.question.everyMs = document.hidden ? HIDDEN_EACH_MS : ASK_EACH_MS;
      if (body) {
        const down = body.down.filter(isShown);
        this.downCount = names.length ? down.length : body.down_count;
        this.firstDown = down[0]?.service_name;
        this.unknownNames = body.unknown_names.filter(isShown);
        this.moreUnknown = names.length ? 0 : body.unknown_count - body.unknown_names.length;
      }
      tell();
    };
    const path = `outages?limit=${names.length ? MAX_OUTAGES : 1}`;
    this.question ??= new Question(path, ASK_EACH_MS, take, { isCostly: true, goesOnHidden: true });
    this.question.soon();
  }

  refresh({ atOnce = false } = {}) {
    this.question?.soon(atOnce);
  }
}

export const outages = new Outages();
