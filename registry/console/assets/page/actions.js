// What a person can do to instances: drain, deregister, and set breakers; to machines: maintenance; and to services: dismiss,
// and expect instances. Each dialog says what will happen, given the current state.

import { address } from "../stream.js";
import { useAnswer } from "./answer.js";
import { ask, path } from "./api.js";
import { AffectedCallers } from "./callers.js";
import { catalog, useCatalog } from "./catalog.js";
import { withoutInstances } from "./consequences.js";
import { openDialog } from "./dialog.js";
import { html } from "./dom.js";
import { links } from "./links.js";
import { covers, may, pageRefusal, session } from "./session.js";
import { Since, causeText, plural, some } from "./words.js";

const MAX_REASON = 200;
const READ_MS = 1_000; // the least time that a user needs to read a changed text
const LOOK_EACH_MS = 2_000; // while a dialog is open

// -- permissions: each function returns why the action is not allowed, or "" if it is

const denied = (line) => session.access?.tokens
  ? `Your token does not permit this: it needs ${line}.`
  : "This registry has no tokens, so this is allowed only from the replica's own machine.";

export const OBSTACLES = {
  // Without tokens, the replica accepts drains only from its own machine.
  drain: (name) => pageRefusal() || (may(session.access?.tokens ? "register" : "admin", name) ? "" : denied(`register = ["${name}"]`)),
  register: (name) => pageRefusal() || (may("register", name) ? "" : denied(`register = ["${name}"]`)),
  registerAny: () => pageRefusal() || (may("admin") || session.access.register.length ? "" : denied('register = ["NAME"]')),
  maintenance: () => session.access?.tokens ? OBSTACLES.registerAny() : OBSTACLES.admin(),
  policy: (name) => pageRefusal() || (may("policy", name) ? "" : denied(`policy = ["${name}"]`)),
  key: (name) => pageRefusal() || (covers(session.access.write_keys ?? [], name) ? "" : denied(`write_keys = ["${name}"]`)),
  admin: () => pageRefusal() || (may("admin") ? "" : denied("admin = true")),
};

// A row of buttons: [{ label, act, why, isGrave }]. A disabled button's reason is shown below and read to screen readers.
export function Buttons({ id, of }) {
  const reasons = [...new Set(of.map((one) => one.why).filter(Boolean))];
  return html`
    <div class="actions">${of.map(({ label, act, why }) => html`
      <button type="button" onClick=${act} disabled=${Boolean(why)} title=${why || undefined}
        aria-describedby=${why ? (pageRefusal() ? "read-only" : `${id}-why`) : undefined}>${label}</button>`)}</div>
    ${reasons.length > 0 && !pageRefusal() && html`<p class="dim" id=${`${id}-why`}>${reasons.join(" ")}</p>`}`;
}

// -- the consequences that a dialog shows

// What a dialog shows, and since when: a click must not confirm something that nobody has read.
class Shown {
  constructor(look) {
    this.look = look; // (policy, registration, machine, answer) -> facts
    this.known = []; // the latest of these, if the dialog needs them
    this.keys = null;
    this.changedAt = -Infinity;
    this.hasChanged = false;
  }

  facts(...known) {
    this.known = known;
    const facts = this.look(...known);
    if (!catalog.picture.isLive) {
      facts.push({ key: "stale", isBad: true, text: "This page has no live connection to the replica, so this may be out of date." });
    }
    const keys = facts.map((one) => one.key).join();
    if (this.keys !== null && keys !== this.keys) Object.assign(this, { changedAt: performance.now(), hasChanged: true });
    this.keys = keys;
    return facts;
  }

  confirm() {
    this.facts(...this.known);
    if (performance.now() - this.changedAt < READ_MS) throw new Error("the consequences have just changed. Read them again, then confirm");
  }
}

function Facts({ shown, name, id, machine, also }) {
  useCatalog();
  const { body: policy } = useAnswer(name && path("services", name, "policy"));
  const { body: registration } = useAnswer(id && path("instances", id), "", LOOK_EACH_MS);
  const onMachine = useAnswer(machine && path("machines", machine), "", LOOK_EACH_MS);
  const answer = useAnswer(also, "", LOOK_EACH_MS);
  const facts = shown.facts(policy, registration, onMachine.refused?.code === "unknown_machine" ? {} : onMachine.body, answer);
  const worstFirst = [...facts.filter((one) => one.isBad), ...facts];
  const affected = new Set(worstFirst.flatMap((one) => one.affects ?? []));
  return html`
    <ul class="facts" id="dialog-facts" role="status">
      ${shown.hasChanged && html`<li class="changed"><b>Changed since you opened this:</b></li>`}
      ${facts.map((one) => html`<li key=${one.key} data-level=${one.isBad ? "bad" : "calm"}>${one.text}</li>`)}
      <${AffectedCallers} names=${[...affected]} />
    </ul>`;
}

// Opens a dialog that cannot be confirmed right after its facts have changed. The facts may depend on the policy of the service
// `name`, on the registration `id`, on the `machine` of that name, and on the answer to a GET of the path `also`.
export function askFirst({ name, id, machine, also, look, more, run, ...dialog }) {
  const shown = new Shown(look);
  openDialog({
    ...dialog,
    body: html`<${Facts} shown=${shown} name=${name} id=${id} machine=${machine} also=${also} />${more}`,
    run: (fields) => {
      shown.confirm();
      return run(fields);
    },
  });
}

// -- fields

const Reason = ({ required }) => html`
  <label>Reason${required ? "" : " (visible to others)"}
    <input name="reason" autofocus maxlength=${MAX_REASON} autocomplete="off" required=${required} /></label>`;

const TIMES = [[900, "15 minutes"], [3_600, "1 hour"], [14_400, "4 hours"], [86_400, "1 day"], [604_800, "7 days"]];

const Duration = ({ name, chosen, forever }) => html`
  <label>Duration
    <select name=${name}>
      <option value="" selected=${!chosen}>${forever}</option>
      ${TIMES.map(([seconds, text]) => html`<option value=${seconds} selected=${chosen === seconds}>${text}</option>`)}
    </select></label>`;

const order = ({ reason, ...limit }) => {
  const [[name, seconds] = []] = Object.entries(limit);
  return { ...(reason?.trim() && { reason: reason.trim() }), ...(seconds && { [name]: Number(seconds) }) };
};

// -- actions. one: an instance of the catalog

export function drain(one) {
  const name = one.service_name, at = address(one);
  askFirst({
    name,
    title: `Drain ${at}?`,
    look: (policy) => withoutInstances(name, new Set([at]), policy),
    more: html`
      <p class="dim">Calls in progress are not interrupted. The drain applies to the address, so a restarted process there stays drained.</p>
      <div class="fields"><${Reason} /><${Duration} name="seconds" forever="until ended manually" /></div>`,
    label: "Drain",
    run: async (fields) => {
      await ask(path("instances", one.service_id, "drain"), { method: "POST", body: order(fields) });
      return `${at} is drained.`;
    },
  });
}

export function undrain(one) {
  const name = one.service_name, at = address(one);
  const look = () => {
    const now = catalog.picture.services.get(name)?.get(at);
    if (!now) return [{ key: "gone", isBad: true, text: `${at} is no longer registered.` }];
    if (!now.drain) return [{ key: "over", isBad: false, text: "This instance is no longer drained." }];
    return [{ key: "back", isBad: false, text: `This instance receives calls to ${name} again immediately if it is healthy.` }];
  };
  askFirst({
    title: `End the drain of ${at}?`,
    look,
    label: "End the drain",
    run: async () => {
      await ask(path("instances", one.service_id, "undrain"), { method: "POST" });
      return `${at} is no longer drained.`;
    },
  });
}

// registration: the answer of GET /instances/{id}.
export function deregister(registration) {
  const { service_name: name, service_id: id } = registration, at = address(registration);
  const look = (policy, now) => {
    const { status, registrations, instances_at_address: instances } = now ?? registration;
    if (status === "gone") return [{ key: "gone", isBad: true, text: `${id} is no longer registered.` }];
    if (instances > 1) return [{ key: "stays", isBad: false, text: `${at} stays registered with ${plural(instances - 1, "other instance")}. It is listed while one of its instances is healthy.` }];
    return registrations > 1
      ? [{ key: "stays", isBad: false, text: `${at} stays registered: ${plural(registrations - 1, "other process has", "other processes have")} registered the same address.` }]
      : withoutInstances(name, new Set([at]), policy);
  };
  askFirst({
    name,
    id,
    title: `Deregister ${at}${registration.registrations > 1 || registration.instances_at_address > 1 ? ` (${id})` : ""}?`,
    look,
    more: registration.sync
      ? html`<p>This is a copy of ${registration.origin}. The sync ${registration.sync} will list it again whenever it runs. Remove it at the source, or drain it instead.</p>`
      : registration.lease.expired
      ? html`<p>Its lease has expired. Once it is deregistered, neither a passing check nor a heartbeat brings it back.</p>`
      : html`<p>Deregistering does not stop the process, which was last seen <${Since} time=${registration.last_heartbeat} /> ago. If the process
          still sends heartbeats, it will register again. Stop it first${registration.drain ? "" : ", or drain it instead"}.</p>`,
    label: "Deregister",
    isGrave: true,
    run: async () => {
      await ask(path("deregister", id), { method: "DELETE" });
      return `${id} is deregistered.`;
    },
  });
}

const setBreaker = (one, action, fields) =>
  ask(path("breakers", one.service_name, one.service_id, action), { method: "POST", body: order(fields) });

export function forceOpen(one) {
  const name = one.service_name, at = address(one);
  askFirst({
    name,
    title: `Eject ${at}?`,
    look: (policy) => withoutInstances(name, new Set([at]), policy),
    more: html`
      <p class="dim">Calls in progress are not interrupted. If the instance deregisters and registers again, its circuit breaker closes.
        To keep it out across restarts, drain it instead.</p>
      <div class="fields"><${Reason} required /><${Duration} name="limit_seconds" chosen=${3_600} forever="until reset manually" /></div>`,
    label: "Force open",
    run: async (fields) => {
      await setBreaker(one, "force-open", fields);
      return `${at} is ejected.`;
    },
  });
}

// What callers will notice when the instance's breaker lets calls through again.
function opened(one) {
  const at = address(one), now = catalog.picture.services.get(one.service_name)?.get(at);
  if (!now) return [{ key: "gone", isBad: true, text: `${at} is no longer registered.` }];
  if (now.status !== "healthy") return [{ key: now.status, text: `This instance is ${now.status}, so it receives no calls either way.` }];
  if (now.listed) return [{ key: "listed", text: "This instance already receives calls and will continue to." }];
  return [{ key: "back", isBad: true, text: `This instance receives calls again immediately. Why it was ejected: ${causeText(now.breaker_cause)}.` }];
}

export function forceClosed(one) {
  const at = address(one);
  askFirst({
    title: `Never eject ${at}?`,
    look: () => opened(one),
    more: html`
      <p class="dim">This forces the circuit breaker closed: the instance stays listed while it is healthy, however many calls to it fail.</p>
      <div class="fields"><${Reason} required /><${Duration} name="limit_seconds" chosen=${3_600} forever="until reset manually" /></div>`,
    label: "Force closed",
    run: async (fields) => {
      await setBreaker(one, "force-closed", fields);
      return `The breaker of ${at} is forced closed.`;
    },
  });
}

export function reset(one) {
  const at = address(one);
  askFirst({
    title: `Reset the breaker of ${at}?`,
    look: () => opened(one),
    more: html`<p class="dim">The circuit breaker then works normally: if calls fail, it cuts the instance off again.</p>`,
    label: "Reset",
    run: async () => {
      await setBreaker(one, "reset", {});
      return `The breaker of ${at} is reset.`;
    },
  });
}

// -- a whole host

// Our own instances on a host, by service. Another datacenter may use the same addresses.
export function onHost(host) {
  const found = new Map();
  for (const [name, instances] of catalog.picture.services) {
    for (const one of instances.values()) {
      if (one.host === host && !one.datacenter) found.set(name, [...found.get(name) ?? [], one]);
    }
  }
  return found;
}

// What callers will notice without these instances. found: [service, instances] for each service.
function withoutAll(found) {
  const count = found.reduce((sum, [, instances]) => sum + instances.length, 0);
  const failing = found.filter(([name, instances]) =>
    withoutInstances(name, new Set(instances.map(address)), null).some((fact) => fact.key === "last")).map(([name]) => name);
  const affects = found.filter(([name, instances]) =>
    instances.some((one) => catalog.picture.services.get(name)?.get(address(one))?.listed)).map(([name]) => name);
  const unseen = found.map(([name]) => name).filter((name) => !catalog.picture.services.has(name));
  const facts = [{ key: "count", isBad: false, affects, text: `${plural(count, "instance")} of ${some(found.map(([name]) => name))} will get no new calls.` }];
  if (failing.length) {
    facts.push({ key: `last ${failing}`, isBad: true, affects: failing, text: `${some(failing)} will have no healthy instance: calls to ${failing.length === 1 ? "it" : "them"} will fail${failing.some((name) => links.failoversOf(name).length) ? ", unless another datacenter takes them" : ""}.` });
  }
  if (unseen.length) facts.push({ key: "unseen", isBad: true, text: `This page cannot tell whether other instances of ${some(unseen)} take the calls.` });
  return facts.length > 1 ? facts : [...facts, { key: "others", isBad: false, text: "No service loses its last healthy instance." }];
}

export function drainHost(host) {
  const look = () => {
    const found = [...onHost(host)];
    if (!found.length) return [{ key: "gone", isBad: true, text: `Nothing is registered on ${host} any more.` }];
    const facts = withoutAll(found);
    if (catalog.query) facts.push({ key: "some", isBad: true, text: "This page shows only some services. Instances of other services on this host will be drained, too." });
    return facts;
  };
  askFirst({
    title: `Drain all instances on ${host}?`,
    look,
    more: html`
      <p class="dim">Calls in progress are not interrupted. Instances that register later on a new port are not drained.</p>
      <div class="fields"><${Reason} /><${Duration} name="seconds" forever="until ended manually" /></div>`,
    label: "Drain the host",
    run: async (fields) => {
      const { body } = await ask(path("hosts", host, "drain"), { method: "POST", body: order(fields) });
      const lost = body.none_healthy ?? [];
      return `${plural(body.drained, "instance")} on ${host} ${body.drained === 1 ? "is" : "are"} drained.${lost.length
        ? ` Services that now have no healthy instance: ${some(lost)}.` : ""}`;
    },
  });
}

export function undrainHost(host) {
  askFirst({
    title: `End all drains on ${host}?`,
    look: () => {
      const drained = [...onHost(host).values()].flat().filter((one) => one.drain).length;
      return [{ key: drained ? "back" : "none", isBad: false, text: drained
        ? `${plural(drained, "instance receives", "instances receive")} calls again immediately if ${drained === 1 ? "it is" : "they are"} healthy.`
        : `No instance on ${host} is drained now.` }];
    },
    label: "End the drains",
    run: async () => {
      const { body } = await ask(path("hosts", host, "undrain"), { method: "POST" });
      return `${plural(body.undrained, "drain")} on ${host} ended.`;
    },
  });
}

// -- a machine. shown: the answer of GET /machines/NAME, or {} if nothing is there; done() is called after the change

const namesOf = (instances) => [...new Set(instances.map((one) => one.service_name))];
const withWarnings = (text, { warnings = [] }) => [text, ...warnings.map((one) => `Note: ${one}.`)].join(" ");

function beginMaintenance(name, shown, done) {
  const look = (_policy, _registration, now) => {
    const { instances = [], instance_count: count = 0 } = now ?? shown;
    const own = instances.filter((one) => may("register", one.service_name));
    const others = namesOf(instances).filter((service) => !may("register", service));
    const facts = own.length
      ? withoutAll(namesOf(own).map((service) => [service, own.filter((one) => one.service_name === service)]))
      : [{ key: "empty", isBad: false, text: `This page sees no instance on ${name} that you may register.` }];
    if (others.length) facts.push({ key: "narrow", isBad: true, text: `This does not apply to ${some(others)}, which your token may not register.` });
    if (count > instances.length) facts.push({ key: "more", isBad: true, text: `The machine has ${plural(count - instances.length, "more instance")}, not counted here.` });
    if (!may("discover")) facts.push({ key: "some", isBad: true, text: "It also applies to services that your token may register but not see." });
    return facts;
  };
  askFirst({
    machine: name,
    title: `Put ${name} into maintenance?`,
    look,
    more: html`
      <p class="dim">Calls in progress are not interrupted. Instances that register there later are not listed either, until the maintenance is ended.</p>
      <div class="fields"><${Reason} /></div>`,
    label: "Begin the maintenance",
    run: async (fields) => {
      const { body } = await ask(path("machines", name, "maintenance"), { method: "PUT", body: order(fields) });
      done();
      return withWarnings(`${body.name} is in maintenance with ${plural(body.instances, "instance")}.`, body);
    },
  });
}

function endMaintenance(name, shown, done) {
  const look = (_policy, _registration, now) => {
    const { instances = [], maintenance = [] } = now ?? shown;
    if (!maintenance.length) return [{ key: "over", isBad: false, text: `${name} is no longer in maintenance.` }];
    const held = instances.filter((one) => one.status === "draining" && may("register", one.service_name));
    const facts = [held.length
      ? { key: "back", isBad: false, text: `Instances of ${some(namesOf(held))} receive calls again immediately if they are healthy and not drained.` }
      : { key: "later", isBad: false, text: `Instances that register on ${name} are listed again.` }];
    if (!maintenance.every(mayEnd)) facts.push({ key: "stays", isBad: true, text: "A maintenance stays, as it applies to services that your token may not register." });
    return facts;
  };
  askFirst({
    machine: name,
    title: `End the maintenance of ${name}?`,
    look,
    label: "End the maintenance",
    run: async () => {
      const { body } = await ask(path("machines", name, "maintenance"), { method: "DELETE" });
      done();
      return withWarnings(body.ended ? `The maintenance of ${name} has ended.` : `No maintenance of ${name} has ended.`, body);
    },
  });
}

const mayEnd = ({ services }) => services.every((service) => may("register", service));

export function MaintenanceButtons({ name, shown, done }) {
  const { maintenance = [], instances = [] } = shown, why = OBSTACLES.maintenance();
  const isWhole = maintenance.some((one) => one.services.includes("*")) && instances.every((one) => one.status === "draining");
  const wider = maintenance.some(mayEnd) ? "" : denied(`register = ${JSON.stringify(maintenance[0]?.services)}`);
  return html`<${Buttons} id="maintenance" of=${[
    !isWhole && { label: "Begin a maintenance …", act: () => beginMaintenance(name, shown, done), why },
    maintenance.length > 0 && { label: "End the maintenance …", act: () => endMaintenance(name, shown, done), why: why || wider },
  ].filter(Boolean)} />`;
}

// -- a service. state: the answer of GET /services/NAME/state

// name: a service with a problem, or an unknown name that callers ask for, which has no state.
export function DismissButton({ name, state }) {
  const why = OBSTACLES.drain(name);
  const has = (...codes) => state?.problems.some((one) => codes.includes(one.code));
  const endsElections = state?.listed > 0 && has("no_leader") && !has("lost", "crashing");
  const dismiss = () => openDialog({
    title: `Dismiss ${name}?`,
    body: endsElections ? html`
      <p id="dialog-facts">This ends the elections of ${name}: a missing leader is no problem until an instance has led again.
        Its other problems stay.</p>` : state?.listed ? html`
      <p id="dialog-facts">The registry forgets the lost instances and the crashes of ${name} so far.
        Its other problems stay, and a new loss counts again.</p>` : html`
      <p id="dialog-facts">The console, the doctor and alerts ignore ${name} until it has listed an instance again.
        Callers that ask for it still get no instance.</p>`,
    label: "Dismiss",
    run: async () => {
      catalog.wrote(await ask(path("services", name, "dismiss"), { method: "POST" }));
      return `${name} is dismissed.`;
    },
  });
  return html`
    <button type="button" aria-label=${`Dismiss ${name}`} disabled=${Boolean(why)} title=${why || undefined} onClick=${dismiss}>Dismiss …</button>`;
}

export function expect({ service_name: name, expected, listed }) {
  openDialog({
    title: `How many instances should ${name} list?`,
    body: html`
      <p id="dialog-facts">With fewer, ${name} is degraded. 0 means that it may be empty: losing all its instances is then no outage,
        and raises no alert. The number stays until you remove it, and overrides the metadata <code>registry-expect</code>.</p>
      <div class="fields"><label>Instances
        <input name="instances" type="number" min="0" step="1" required autofocus defaultValue=${expected ?? (listed || "")} /></label></div>`,
    label: "Expect",
    run: async (fields) => {
      const instances = Number(fields.instances);
      catalog.wrote(await ask(path("services", name, "expectation"), { method: "PUT", body: { instances } }));
      return instances ? `${name} should list ${plural(instances, "instance")}.` : `${name} may be empty.`;
    },
  });
}

export function removeExpectation({ service_name: name, expected }) {
  openDialog({
    title: `Remove the expectation of ${name}?`,
    body: html`
      <p id="dialog-facts">${expected ? `${name} is no longer degraded for listing fewer than ${plural(expected, "instance")}.`
        : `Losing all instances of ${name} is an outage again.`} If its metadata has <code>registry-expect</code>, that number applies.</p>`,
    label: "Remove",
    run: async () => {
      catalog.wrote(await ask(path("services", name, "expectation"), { method: "DELETE" }));
      return `The expectation of ${name} is removed.`;
    },
  });
}
