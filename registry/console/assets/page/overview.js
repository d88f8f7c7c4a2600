// The first view: the health of the cluster and of the services, and the latest changes.

import { useAnswer } from "./answer.js";
import { useCatalog } from "./catalog.js";
import { Changes } from "./changes.js";
import { html } from "./dom.js";
import { clock } from "./graph.js";
import { ClusterState, Replicas } from "./replicas.js";
import { link } from "./router.js";
import { Traffic } from "./traffic.js";
import { LEVELS } from "./verdicts.js";
import { Welcome } from "./welcome.js";
import { Mark, plural } from "./words.js";

const MAX_TROUBLED = 8;
// What the levels of a service mean.
const SERVICE_WORDS = { bad: "failing", warn: "degraded", calm: "starting or draining", ok: "healthy" };
// The level of each word that `judge` in verdicts.js returns.
const WORD_LEVELS = { unhealthy: "bad", "failing, in use": "bad", "cut off": "warn", draining: "calm", starting: "calm", healthy: "ok" };

const isOld = (picture) => !picture.isLive || picture.ageMs > 0;

// [level, headline, details]
function verdict({ picture, query }, totals) {
  if (query === null) return ["calm", "The services cannot be shown", "Your token does not permit listing them."];
  if (!picture.isKnown) return ["calm", "Loading the services …", ""];
  const { services, levels } = totals;
  const failing = levels.bad ?? 0, impaired = levels.warn ?? 0;
  const shown = query ? " shown on this page" : "";
  if (isOld(picture)) {
    // Only the leader checks health and ends leases, so without the leader this replica learns nothing new.
    const since = picture.isLive ? picture.heardAt - picture.ageMs : picture.heardAt;
    const then = failing + impaired ? `At that time, ${failing + impaired} of ${services} had problems` : "At that time, no service had a problem";
    return ["warn", "The current state of the services is unknown", `No updates since ${clock(since)}. ${then}.`];
  }
  if (!services) return ["calm", query ? "None of the services selected for this page is registered" : "No service is registered", ""];
  const all = services === 1 ? `The only service${shown} is healthy` : `All ${services.toLocaleString("en")} services${shown} are healthy`;
  if (!failing && !impaired) return ["ok", all, ""];
  const said = [
    failing && `${failing.toLocaleString("en")} ${failing === 1 ? "has" : "have"} no healthy instance`,
    impaired && `${impaired.toLocaleString("en")} ${impaired === 1 ? "has" : "have"} some instances that are unhealthy or cut off`,
  ].filter(Boolean).join(", ");
  return [failing ? "bad" : "warn", `${(failing + impaired).toLocaleString("en")} of ${plural(services, "service")}${shown} ${failing + impaired === 1 ? "has" : "have"} problems`, `${said}.`];
}

const Count = ({ level, count, word, query }) => html`
  <a href=${link(["services"], query)}><${Mark} level=${level}>${count.toLocaleString("en")} ${word}<//></a>`;

// wasThen: the counts may be out of date.
function Counts({ totals, wasThen }) {
  const { services, instances, levels, words } = totals;
  const sorted = Object.entries(words).sort(([one], [other]) => LEVELS.indexOf(WORD_LEVELS[one]) - LEVELS.indexOf(WORD_LEVELS[other]));
  return html`
    <dl class="counts">
      <dt>${plural(services, "service")}</dt>
      <dd>${LEVELS.filter((level) => levels[level]).map((level) => html`
        <${Count} key=${level} level=${wasThen ? "calm" : level} count=${levels[level]} word=${SERVICE_WORDS[level]} query=${{ level }} />`)}</dd>
      <dt>${plural(instances, "instance")}</dt>
      <dd>${sorted.map(([word, count]) => html`
        <${Count} key=${word} level=${wasThen ? "calm" : WORD_LEVELS[word] ?? "bad"} count=${count} word=${word} query=${{ status: word }} />`)}</dd>
    </dl>`;
}

// More instances than this page can hold: only their numbers are known.
function TooMany() {
  const { body, refused } = useAnswer("health", "", 5_000);
  const all = body?.registered_services, healthy = body?.healthy_services;
  return html`
    <section class="card state" data-level="calm" aria-label="Services" id="summary">
      <h2>Services</h2>
      <p role="status"><b>${!all || refused ? "The state of the services is unknown" : `${healthy.toLocaleString("en")} of ${all.toLocaleString("en")} instances are healthy`}</b></p>
      <p class="dim">There are too many instances to show them here by service.</p>
    </section>`;
}

function ServicesState({ catalog, totals }) {
  const [level, title, more] = verdict(catalog, totals);
  return html`
    <section class="card state" data-level=${level} aria-label="Services" id="summary">
      <h2>Services</h2>
      <p role="status"><b>${title}</b></p>
      ${more && html`<p class="dim">${more}</p>`}
      ${totals.services > 0 && html`<${Counts} totals=${totals} wasThen=${isOld(catalog.picture)} />`}
    </section>`;
}

function Troubled({ catalog, totals }) {
  const { bad = 0, warn = 0 } = totals.levels;
  const count = bad + warn;
  if (!count) return null;
  const names = catalog.sorted().slice(0, Math.min(count, MAX_TROUBLED)); // the worst come first
  return html`
    <section class="card" aria-label="Services with problems">
      <h2>Services with problems</h2>
      <ul class="troubled">${names.map((name) => {
        const { level, listed, total, why } = catalog.verdict(name);
        return html`
          <li key=${name}>
            <a href=${link(["services", name])}>${name}</a>
            <${Mark} level=${level}>${listed} of ${total} listed<//>
            <span class="dim">${why}</span>
          </li>`;
      })}</ul>
      ${count > names.length && html`<p><a href=${link(["services"])}>Show all ${count.toLocaleString("en")}</a></p>`}
    </section>`;
}

export function Overview() {
  const catalog = useCatalog();
  const totals = catalog.totals();
  const isEmpty = catalog.picture.isLive && !totals.services && !catalog.query;
  return html`
    <h1 tabindex="-1">Overview</h1>
    <div class="states">
      <${ClusterState} />
      ${catalog.tooMany ? html`<${TooMany} />` : html`<${ServicesState} catalog=${catalog} totals=${totals} />`}
    </div>
    ${isEmpty && html`<${Welcome} />`}
    <${Troubled} catalog=${catalog} totals=${totals} />
    <${Replicas} />
    <${Traffic} />
    <${Changes} />`;
}
