// The first view: the health of the cluster and of the services, and the latest changes.

import { useAnswer } from "./answer.js";
import { useCatalog } from "./catalog.js";
import { Changes } from "./changes.js";
import { html } from "./dom.js";
import { Down, OutagesTrouble, UnknownNames } from "./down.js";
import { clock } from "./graph.js";
import { FailureSummary, useFailures } from "./machines.js";
import { outages } from "./outages.js";
import { ClusterState, Replicas } from "./replicas.js";
import { link } from "./router.js";
import { Traffic } from "./traffic.js";
import { LEVELS, SERVICE_WORDS } from "./verdicts.js";
import { Welcome } from "./welcome.js";
import { Mark, plural } from "./words.js";

const MAX_TROUBLED = 8;
// The level of each word that `judge` in verdicts.js returns.
const WORD_LEVELS = { unhealthy: "bad", "failing, in use": "bad", "cut off": "warn", draining: "calm", starting: "calm", healthy: "ok" };

const isOld = (picture) => !picture.isLive || picture.ageMs > 0;

const downText = (count) => `${plural(count, "service")} ${count === 1 ? "is" : "are"} down`;

// [level, headline, details]
function verdict({ picture, query }, totals) {
  const { services, levels, down } = totals;
  if (down && !picture.isKnown) return ["bad", downText(down), "The state of the other services is unknown."];
  if (query === null) return ["calm", "The services cannot be shown", "Your token does not permit listing them."];
  if (!picture.isKnown) return ["calm", "Loading the services …", ""];
  const failing = levels.bad ?? 0, impaired = levels.warn ?? 0;
  const shown = query ? " shown on this page" : "";
  if (isOld(picture)) {
    // Only the leader checks health and ends leases, so without the leader this replica learns nothing new.
    const since = picture.isLive ? picture.heardAt - picture.ageMs : picture.heardAt;
    const then = failing + impaired ? `At that time, ${failing + impaired} of ${services} had problems` : "At that time, no problem was known";
    return ["warn", "The current state of the services is unknown", `No updates since ${clock(since)}. ${then}.`];
  }
  if (down) {
    const others = failing + impaired - down;
    return ["bad", downText(down), others ? `${plural(others, "other service")} ${others === 1 ? "has" : "have"} problems.` : ""];
  }
  // A service that is down may have no instance left, so the events alone cannot tell that all is well.
  if (!failing && !impaired && !outages.isCurrent) {
    return outages.trouble ? ["warn", "It is unknown whether a service is down", ""] : ["calm", "Checking whether a service is down …", ""];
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
  const { services, instances, levels, words, down } = totals;
  const serviceWords = { ...SERVICE_WORDS, ...(down && { bad: down === levels.bad ? "down" : "down or failing" }) };
  const sorted = Object.entries(words).sort(([one], [other]) => LEVELS.indexOf(WORD_LEVELS[one]) - LEVELS.indexOf(WORD_LEVELS[other]));
  return html`
    <dl class="counts">
      <dt>${plural(services, "service")}</dt>
      <dd>${LEVELS.filter((level) => levels[level]).map((level) => html`
        <${Count} key=${level} level=${wasThen ? "calm" : level} count=${levels[level]} word=${serviceWords[level]} query=${{ level }} />`)}</dd>
      <dt>${plural(instances, "instance")}</dt>
      <dd>${sorted.map(([word, count]) => html`
        <${Count} key=${word} level=${wasThen ? "calm" : WORD_LEVELS[word] ?? "bad"} count=${count} word=${word} query=${{ status: word }} />`)}</dd>
    </dl>`;
}

// More instances than this page can hold: only their numbers are known.
function TooMany({ down }) {
  const { body, refused } = useAnswer("health", "", 5_000);
  const all = body?.registered_services, healthy = body?.healthy_services;
  return html`
    <section class="card state" data-level=${down ? "bad" : "calm"} aria-label="Services" id="summary">
      <h2>Services</h2>
      <p role="status"><b>${down ? downText(down) : !all || refused ? "The state of the services is unknown" : `${healthy.toLocaleString("en")} of ${all.toLocaleString("en")} instances are healthy`}</b></p>
      <p class="dim">There are too many instances to show them here by service.</p>
      <${OutagesTrouble} trouble=${outages.trouble} />
    </section>`;
}

function ServicesState({ catalog, totals }) {
  const [level, title, more] = verdict(catalog, totals);
  return html`
    <section class="card state" data-level=${level} aria-label="Services" id="summary">
      <h2>Services</h2>
      <p role="status"><b>${title}</b></p>
      ${more && html`<p class="dim">${more}</p>`}
      ${!isOld(catalog.picture) && html`<${OutagesTrouble} trouble=${outages.trouble} />`}
      ${catalog.picture.isKnown && totals.services > 0 && html`<${Counts} totals=${totals} wasThen=${isOld(catalog.picture)} />`}
    </section>`;
}

function Troubled({ catalog, totals }) {
  const { bad = 0, warn = 0 } = totals.levels;
  const count = bad + warn - totals.down;
  if (!count) return null;
  const names = catalog.sorted().filter((name) => !catalog.verdict(name).outage).slice(0, Math.min(count, MAX_TROUBLED)); // the worst come first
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
      ${count > names.length && html`<p><a href=${link(["services"])}>Show all ${(bad + warn).toLocaleString("en")}</a></p>`}
    </section>`;
}

export function Overview() {
  const catalog = useCatalog();
  const totals = catalog.totals();
  const failures = useFailures();
  const isEmpty = catalog.picture.isLive && outages.isCurrent && !totals.services && !catalog.query;
  return html`
    <h1 tabindex="-1">Overview</h1>
    <${FailureSummary} failures=${failures} />
    <${Down} down=${catalog.down()} />
    <div class="states">
      <${ClusterState} />
      ${catalog.tooMany ? html`<${TooMany} down=${totals.down} />` : html`<${ServicesState} catalog=${catalog} totals=${totals} />`}
    </div>
    <${UnknownNames} names=${catalog.unknownNames()} />
    ${isEmpty && html`<${Welcome} />`}
    <${Troubled} catalog=${catalog} totals=${totals} />
    <${Replicas} />
    <${Traffic} />
    <${Changes} />`;
}
