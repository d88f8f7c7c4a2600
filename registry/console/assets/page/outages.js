// The services that are down, and the unknown names that callers ask for: a live copy of GET /outages.
// The catalog owns it, so useCatalog() draws a view again when it changes.

import { Question } from "./answer.js";

const ASK_EACH_MS = 3_000; // callers and dismissals cause no events
const LEAST_MS = 500;
const PATH = "outages?limit=1000"; // the registry's limit
const MS_PER_OUTAGE = 10; // long answers are fetched less often

function troubleOf(refused) {
  if (refused.code === "upgrade_pending") return "outages are recorded only after the upgrade is finalized";
  return refused.status === 404 ? "a replica of an older version has answered" : refused.message;
}

class Outages {
  down = new Map(); // name -> outage, newest first
  moreDown = 0; // beyond the limit of an answer
  unknownNames = [];
  moreUnknown = 0;
  trouble = ""; // why the last request failed; the former answer stays
  askedAt = -1; // when the request for the last answer began, by performance.now()
  outdatedAt = 0;
  question = null;

  // False while a service may be down that is not in `down`.
  get isCurrent() {
    return !this.trouble && this.askedAt >= this.outdatedAt;
  }

  // names: only these services; none: all that the token may discover. tell() is called when there is news.
  follow(names, tell) {
    const isShown = (one) => !names.length || names.includes(one.service_name);
    this.question ??= new Question(PATH, ASK_EACH_MS, ({ body, refused, askedAt }) => {
      this.trouble = refused ? troubleOf(refused) : "";
      if (body) {
        this.askedAt = askedAt;
        this.down = new Map(body.down.filter(isShown).map((one) => [one.service_name, one]));
        this.unknownNames = body.unknown_names.filter(isShown);
        const more = body.down_count - body.down.length;
        this.moreDown = names.length ? 0 : more;
        this.moreUnknown = names.length ? 0 : body.unknown_count - body.unknown_names.length;
        if (names.length && more) this.trouble = "too many services are down to list them all";
        this.question.leastMs = Math.max(LEAST_MS, body.down.length * MS_PER_OUTAGE);
        this.question.everyMs = Math.max(ASK_EACH_MS, this.question.leastMs);
      }
      tell();
    });
    this.refresh();
  }

  // Call this when the answer may have changed, such as after a dismissal.
  // index: of that change. Behind a load balancer, the replica that answers may not have applied it yet.
  refresh(index) {
    if (index && this.question) this.question.path = `${PATH}&min_index=${index}`;
    this.outdatedAt = performance.now();
    this.question?.soon();
  }
}

export const outages = new Outages();
