// One machine: its instances, its checks and its maintenance.

import { MaintenanceButtons } from "./actions.js";
import { useAnswer } from "./answer.js";
import { path } from "./api.js";
import { levelBeside } from "./callers.js";
import { catalog, useCatalog } from "./catalog.js";
import { html, useState } from "./dom.js";
import { Explanation } from "./explanation.js";
import { HostButtons, Known, NamedCheck } from "./instance.js";
import { HIDDEN_SERVICES, RECORD_STATES, useFailures } from "./machines.js";
import { link } from "./router.js";
import { may } from "./session.js";
import { judge, reason } from "./verdicts.js";
import { useAllTraffic } from "./versions.js";
import { FindNote, LongList, useNarrow } from "./virtual.js";
import { Mark, Since, address, plural, some } from "./words.js";

const ASK_EACH_MS = 10_000;
const TOLD = ["unknown", "none_left", "none_healthy", "draining", "machine_draining"];

// traffic: of the instance's whole service.
function row(registered, traffic) {
  // Only events say why a breaker is open, and whether its instance is listed all the same.
  const { listed, breaker_cause } = catalog.picture.services.get(registered.service_name)?.get(address(registered)) ?? {};
  const one = { ...registered, listed, breaker_cause };
  const [judged, word] = judge(one), level = levelBeside(judged, traffic);
  return html`
    <a class="row" data-level=${level} href=${link(["services", one.service_name, one.service_id])}>
      <b>${one.service_name}</b>
      <span class="why" title=${reason(one)}>${address(one)}${judged !== "ok" && ` · ${reason(one)}`}</span>
      <span class="count"><${Mark} level=${level}>${word}${one.status !== "healthy" && one.since && html` for <${Since} time=${one.since} />`}<//></span>
    </a>`;
}

export function Machine({ name }) {
  const { picture } = useCatalog();
  const isNarrow = useNarrow();
  const { byName } = useAllTraffic();
  // No event tells of the maintenance of an empty machine.
  const [writes, setWrites] = useState(0);
  const { body, refused } = useAnswer(path("machines", name), `${picture.lastId} ${writes}`, ASK_EACH_MS);
  const isEmpty = refused?.code === "unknown_machine";
  const machine = isEmpty ? null : body;
  const { addresses = [], instances = [], maintenance = [], checks = [], metadata = {}, instance_count: count = 0 } = machine ?? {};
  const distinct = (field) => [...new Set(instances.map((one) => one[field]).filter(Boolean))];
  const hosts = distinct("host");
  const failed = (useFailures().body?.hosts ?? []).filter((one) => [name, ...addresses].includes(one.name));
  const lost = failed.reduce((sum, one) => sum + one.lost, 0);
  const lostServices = [...new Set(failed.flatMap((one) => one.lost_services))];
  const causeAt = (at) => instances.filter((one) => address(one) === at).map(reason)[0];
  const [level, word] = RECORD_STATES[machine?.status] ?? [];
  return html`
    <nav class="up" aria-label="Up"><a href=${link(["machines"])}>Machines</a></nav>
    <div class="title"><h1 tabindex="-1">${machine?.name ?? name}</h1>${word && html`<${Mark} level=${level}>${word}<//>`}</div>
    ${refused && !isEmpty && html`<p class="refused">This machine cannot be shown now: ${refused.message}.</p>`}
    ${!body && !refused && html`<p role="status">Loading …</p>`}
    ${(machine || isEmpty) && html`
      <section class="card" aria-label="Machine">
        <${Known} rows=${[
          ["Instances", count > instances.length ? `${count.toLocaleString("en")}; the first ${instances.length.toLocaleString("en")} are shown` : count || "none"],
          ["Lost", lost > 0 && html`<span class="refused">${plural(lost, "instance")} crashed or expired in the last hour</span>`],
          ["Lost from", lost > 0 && lostServices.map((one, place) => html`${place ? ", " : ""}<a href=${link(["services", one])}>${one}</a>`)],
          ["Addresses", addresses.filter((host) => host !== machine.name).join(", ")],
          ["Zone", some([...new Set([...distinct("zone"), ...failed.flatMap((one) => one.lost_zones)])])],
          ...maintenance.map((one) => ["Maintenance", html`
            for <${Since} time=${one.since} />: ${one.reason || "no reason given"}${!one.services.includes("*") && ` (applies to ${some(one.services)})`}`]),
        ]} />
        ${!may("discover") && html`<p class="dim">${HIDDEN_SERVICES}</p>`}
        ${checks.length > 0 && html`<h3>Checks</h3><${Known} rows=${checks.map((one) => [one.id, html`<${NamedCheck} one=${one} probe=${one.interval_seconds && one} />`])} />`}
        ${Object.keys(metadata).length > 0 && html`<h3>Metadata</h3><${Known} rows=${Object.entries(metadata).map(([key, value]) => [key, String(value)])} />`}
        <${MaintenanceButtons} name=${name} shown=${machine ?? {}} done=${() => setWrites((now) => now + 1)} />
        ${hosts.length === 1 && html`<${HostButtons} host=${hosts[0]} />`}
      </section>`}
    <${FindNote} count=${instances.length} instead="The search in the header" />
    <${LongList} items=${instances} height=${isNarrow ? 64 : 44} keyOf=${(one) => one.service_id} label="Instances" draw=${(one) => row(one, byName.get(one.service_name)?.traffic)} />
    <${Explanation} query=${name} state=${picture.lastId} without=${machine ? TOLD : ["unknown"]}
      onlyAdvice=${checks.map((one) => `machine_check_${one.state}`)} causeAt=${causeAt} />`;
}
