// The first view: the health of the cluster and of the services, and the latest changes.

import { useCatalog } from "./catalog.js";
import { Changes } from "./changes.js";
import { html } from "./dom.js";
import { AllCalls } from "./lasthour.js";
import { FailedOver, Links } from "./linked.js";
import { FailureSummary, useFailures } from "./machines.js";
import { outages } from "./outages.js";
import { Causes, Problems, SlowServices, Together, UnknownNames } from "./problems.js";
import { ClusterState, Replicas } from "./replicas.js";
import { link } from "./router.js";
import { levelOf, states } from "./states.js";
import { WORDS } from "./verdicts.js";
import { Welcome } from "./welcome.js";
import { Mark, capitalized, plural, clock } from "./words.js";

const are = (count, health) => `${plural(count, "service")} ${count === 1 ? "is" : "are"} ${health}`;

// [level, headline, details]
function headline(catalog, { services, counts: { down, degraded, healthy } }) {
  if (!states.question && catalog.query === null) return ["calm", "The services cannot be shown", "Your token does not permit listing them."];
  if (catalog.trouble) {
    const then = down + degraded ? `${(down + degraded).toLocaleString("en")} of ${plural(services, "service")} had problems` : "no problem was known";
    return ["warn", "The current state of the services is unknown", `${capitalized(catalog.trouble)}.${states.heardAt ? ` At ${clock(states.heardAt)}, ${then}.` : ""}`];
  }
  if (!catalog.knowsStates) return ["calm", "Loading the services …", ""];
  if (down) return ["bad", are(down, "down"), degraded ? `${are(degraded, "degraded")}.` : ""];
  if (degraded) return ["warn", are(degraded, "degraded"), states.slowCount ? `${are(states.slowCount, "slow")}.` : ""];
  if (outages.onlyAfter) return ["warn", "It is unknown whether a service is down", `Outages are recorded ${outages.onlyAfter}.`];
  if (catalog.chosen.length && states.leftOut) return ["warn", "The current state of the services is unknown", "Too many other services have problems to list them all."];
  if (states.slowCount) return ["warn", are(states.slowCount, "slow"), ""];
  if (catalog.isChecking || (catalog.chosen.length && !catalog.picture.isKnown)) return ["calm", "Checking whether a service is down …", ""];
  const shown = catalog.isWhole ? "" : catalog.chosen.length ? " shown on this page" : " that your token may see";
  if (!services) return ["calm", `No service${shown} is registered`, ""];
  if (healthy < services) return [healthy ? "ok" : "calm", `No service${shown} is down or degraded`, ""];
  return ["ok", services === 1 ? `The only service${shown} is healthy` : `All ${services.toLocaleString("en")} services${shown} are healthy`, ""];
}

const Count = ({ level, count, word, query }) => html`
  <a href=${link(["services"], query)}><${Mark} level=${level}>${count.toLocaleString("en")} ${word}<//></a>`;

// Counts that may be out of date have no colour.
function Counts({ catalog: { picture, knowsStates }, totals: { services, counts, instances, words } }) {
  const isOld = !picture.isLive || picture.ageMs > 0;
  return html`
    <dl class="counts">
      ${knowsStates && html`
        <dt>${plural(services, "service")}</dt>
        <dd>${Object.entries(counts).filter(([, count]) => count).map(([health, count]) => html`
          <${Count} key=${health} level=${levelOf(health)} count=${count} word=${health} query=${{ level: levelOf(health) }} />`)}</dd>`}
      ${picture.isKnown && html`
        <dt>${plural(instances, "instance")}</dt>
        <dd>${Object.keys({ ...WORDS, ...words }).filter((word) => words[word]).map((word) => html`
          <${Count} key=${word} level=${isOld || !knowsStates ? "calm" : WORDS[word] ?? "bad"} count=${words[word]} word=${word} query=${{ status: word }} />`)}</dd>`}
    </dl>`;
}

function ServicesState({ catalog, totals }) {
  const [level, title, more] = headline(catalog, totals);
  return html`
    <section class="card state" data-level=${level} aria-label="Services" id="summary">
      <h2>Services</h2>
      <p role="status"><b>${title}</b></p>
      ${more && html`<p class="dim">${more}</p>`}
      ${totals.services + totals.instances > 0 && html`<${Counts} catalog=${catalog} totals=${totals} />`}
      <${FailedOver} />
    </section>`;
}

export function Overview() {
  const catalog = useCatalog();
  const totals = catalog.totals();
  const failures = useFailures(), isCurrent = catalog.knowsStates;
  const isEmpty = catalog.picture.isLive && isCurrent && !catalog.isChecking && !totals.services && !totals.instances && catalog.isWhole;
  return html`
    <h1 tabindex="-1">Overview</h1>
    ${isCurrent && html`<${Causes} />`}
    <${Together} isCurrent=${isCurrent} />
    <${FailureSummary} failures=${failures} />
    <${Problems} health="down" count=${totals.counts.down} isCurrent=${isCurrent} />
    <div class="states">
      <${ClusterState} />
      <${ServicesState} catalog=${catalog} totals=${totals} />
    </div>
    <${Problems} health="degraded" count=${totals.counts.degraded} isCurrent=${isCurrent} />
    ${isCurrent && html`<${SlowServices} />`}
    <${UnknownNames} names=${catalog.unknownNames()} />
    <${isEmpty ? Welcome : AllCalls} />
    <${Links} />
    <${Replicas} />
    <${Changes} />`;
}
