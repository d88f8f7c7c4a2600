// One instance: its details, even after it has gone, and the actions on it.

import { Buttons, OBSTACLES, deregister, drain, drainHost, forceClosed, forceOpen, onHost, reset, undrain, undrainHost } from "./actions.js";
import { useAnswer } from "./answer.js";
import { path } from "./api.js";
import { useBreakers } from "./breakers.js";
import { failureOf, levelBeside } from "./callers.js";
import { useCatalog, usePicture } from "./catalog.js";
import { html, useEffect } from "./dom.js";
import { Explanation } from "./explanation.js";
import { History } from "./history.js";
import { LateCopies } from "./linked.js";
import { datacenterOf, isRemote, isStandIn } from "./remotenames.js";
import { link, replace } from "./router.js";
import { forbidden, stateOf } from "./service.js";
import { Sharing } from "./sharing.js";
import { siteOf } from "./site.js";
import { hasBreakerCause, judge, reason } from "./verdicts.js";
import { useAllTraffic, useInstanceTraffic } from "./versions.js";
import { LABELS, Mark, Since, address, capitalized, causeText, duration, plural, useClock, exactTime } from "./words.js";

const LOOK_EACH_MS = 5_000; // heartbeats cause no events, so we poll
const MAX_NEIGHBOURS = 20;
// Findings that this view shows in its own words.
const TOLD = ["none_left", "none_healthy", "gone", "expired", "draining", "breaker_open", "breaker_half_open", "breaker_forced_open", "breaker_disabled", "breaker_monitor"];

// A check may run more often than once a second.
const exactly = (seconds) => seconds < 100 ? `${Number(seconds.toFixed(2))} s` : duration(seconds);

const planText = ({ interval_seconds: interval, timeout_seconds: timeout, failures, successes }) =>
  `every ${exactly(interval)}, timeout ${exactly(timeout)}. Unhealthy after ${plural(failures, "failure")}, healthy again after ${plural(successes, "pass", "passes")}.`;

function checkText(check) {
  const { kind, path: at, expected_status: status } = check;
  const what = { tcp: "TCP connection to its port", grpc: `gRPC health check${at ? ` of ${at}` : ""}` }[kind] ?? `GET ${at} must return ${status || "2xx"}`;
  return `${what}; ${planText(check)}`;
}

function leaseText({ ttl_seconds: ttl, expired }, hasCheck, checks) {
  if (!ttl) return checks ? "none: its checks decide whether it is healthy" : "never expires: the instance stays until it is deregistered";
  const proof = hasCheck ? "a heartbeat or passing check" : "a heartbeat";
  return expired ? `expired: ${proof} renews it` : `expires after ${duration(ttl)} without ${proof}`;
}

// Rows of a table: [title, content]; empty ones are left out.
export const Known = ({ rows }) => html`
  <dl class="known">${rows.filter(([, content]) => content || content === 0).map(([title, content]) => html`<dt>${title}</dt><dd>${content}</dd>`)}</dl>`;

// "in 58 min", with the exact time on hover.
function Until({ time }) {
  useClock();
  const left = (Date.parse(time) - Date.now()) / 1000;
  return html`<time datetime=${time} title=${exactTime(time)}>${left > 0 ? `in about ${duration(left)}` : "any moment"}</time>`;
}

const endOf = ({ at, limit_seconds: seconds }) => new Date(Date.parse(at) + seconds * 1000).toISOString();

// The service wrote this text, so it is only ever shown as text.
const Body = ({ probe }) => probe?.body && html`<div class="dim">The start of the last failed response:</div><pre class="answered">${probe.body}</pre>`;

const CHECK_LEVELS = { passing: "ok", warning: "warn", failing: "bad" };
const CHECK_WORDS = { passing: "passes", warning: "warns", failing: "fails" };

export const NamedCheck = ({ one: { name, kind, state, output, since }, probe }) => html`
  <${Mark} level=${CHECK_LEVELS[state]}>${CHECK_WORDS[state] ?? state}<//> ${output}${" "}
  <span class="dim">${name && `${name} · `}${kind === "reported" ? "TTL check" : kind} · for <${Since} time=${since} /></span>
  ${probe && html`<div class="dim">${capitalized(planText(probe))}</div><${Body} probe=${probe} />`}`;

const originOf = ({ origin, sync }) => sync && (isRemote(sync) ? `the datacenter ${datacenterOf(sync)}` : html`${origin}, by the sync <code>${sync}</code>`);

function Facts({ told }) {
  const { check, checks, drain: drained, lease, registrations } = told;
  const probeOf = (id) => told.probes?.find((probe) => probe.check_id === id);
  return html`
    <section class="card" aria-label="Registration">
      <h2>Registration</h2>
      <${Known} rows=${[
        ["Id", html`<code>${told.service_id}</code>`],
        ["Client's id", told.client_id && html`<code>${told.client_id}</code>`],
        ["Machine", !told.datacenter && html`<a href=${link(["machines", told.host])}>${told.host}</a>`],
        ["Origin", originOf(told)],
        ["Last seen", !told.sync && html`<${Since} time=${told.last_heartbeat} /> ago`],
        ["Lease", told.sync ? `renewed by its ${told.datacenter ? "link" : "sync"}: the instance stays while its source has it` : leaseText(lease, Boolean(check || checks?.some(({ kind }) => kind !== "reported")), checks)],
        ["Check", check ? html`${checkText(check)}<${Body} probe=${probeOf("")} />` : !checks && (told.sync ? "none: its source decides whether it is healthy" : "none: heartbeats only")],
        ["Drained", drained && !(told.cause_kind === "drained" && told.since === drained.at) && html`<${Since} time=${drained.at} /> ago: ${drained.reason || "no reason given"}`],
        ["Drain ends", drained && (drained.limit_seconds ? html`<${Until} time=${endOf(drained)} />` : "when ended manually")],
        ...LABELS.map((label) => [capitalized(label), told[label]]),
        ["Weight", told.weight],
        ["Tags", told.tags?.join(", ")],
        ["Registered", html`<${Since} time=${told.registered_at} /> ago`],
        ["Processes", registrations > 1 && `${registrations} processes have registered this address. They count as one instance, which stays until the last of them leaves.`],
      ]} />
      ${checks && html`<h3>Checks</h3><${Known} rows=${checks.map((one) => [one.id, html`<${NamedCheck} one=${one} probe=${probeOf(one.id)} />`])} />`}
      ${told.metadata && html`<h3>Metadata</h3><${Known} rows=${Object.entries(told.metadata).map(([key, value]) => [key, String(value)])} />`}
    </section>`;
}

const BREAKERS = {
  open: "Open: the instance is ejected because calls to it fail.",
  half_open: "Half open: the instance receives a few trial calls. If they succeed, the breaker closes.",
  forced_open: "Forced open: an operator has ejected the instance.",
  disabled: "Forced closed: the instance is never ejected, however many calls to it fail.",
  monitor: "Monitor only: calls to the instance fail, but the service's policy does not eject it.",
};

function Breaker({ one, found }) {
  const why = OBSTACLES.admin();
  return html`
    <section class="card" aria-label="Circuit breaker">
      <h2>Circuit breaker</h2>
      <p>${BREAKERS[one.breaker] ?? "Closed: the instance receives calls while it is healthy."}</p>
      ${one.breaker && html`<${Known} rows=${[
        ["Why", !hasBreakerCause(one) && causeText(one.breaker_cause)],
        ["Since", !hasBreakerCause(one) && found?.since && html`<${Since} time=${found.since} /> ago`],
        ["Ends", found && (found.until ? html`<${Until} time=${found.until} />` : one.breaker !== "half_open" && "when reset manually")],
        ["Ejected", found?.ejections > 1 && `${plural(found.ejections, "time")} in a row`],
      ]} />`}
      <${Buttons} id="breaker" of=${[
        one.breaker !== "forced_open" && { label: "Force open …", act: () => forceOpen(one), why },
        one.breaker !== "disabled" && { label: "Force closed …", act: () => forceClosed(one), why },
        one.breaker && { label: "Reset …", act: () => reset(one), why },
      ].filter(Boolean)} />
    </section>`;
}

export function HostButtons({ host }) {
  const all = [...onHost(host).values()].flat(), why = OBSTACLES.admin();
  return html`<${Buttons} id="host" of=${[
    all.some((one) => !one.drain) && { label: "Drain the host …", act: () => drainHost(host), why },
    all.some((one) => one.drain) && { label: "End the host's drains …", act: () => undrainHost(host), why },
  ].filter(Boolean)} />`;
}

function Host({ one }) {
  const { byName } = useAllTraffic();
  const all = [...onHost(one.host).values()].flat();
  const others = all.filter((other) => other.service_name !== one.service_name || other.port !== one.port);
  if (!others.length) return null;
  return html`
    <section class="card" aria-label="Host">
      <h2>Also on ${one.host}</h2>
      <ul>${others.slice(0, MAX_NEIGHBOURS).map((other) => {
        const [level, word] = judge(other);
        return html`<li key=${`${other.service_name} ${other.port}`}>
          <a href=${link(["services", other.service_name, other.service_id])}>${other.service_name} :${String(other.port)}</a> <${Mark} level=${levelBeside(level, byName.get(other.service_name)?.traffic)}>${word}<//></li>`;
      })}</ul>
      ${others.length > MAX_NEIGHBOURS && html`<p><a href=${link(["machines", one.host])}>and ${plural(others.length - MAX_NEIGHBOURS, "more", "more")}</a></p>`}
      <${HostButtons} host=${one.host} />
    </section>`;
}

function Gone({ told, now }) {
  const isExpired = told.cause_kind === "lease_expired";
  return html`
    <section class="card" aria-label="Registration">
      <p>${isRemote(told.service_id) ? "This was a copy from another datacenter. The link brings it back if that datacenter has it."
        : told.sync ? "A sync copied this instance from another source. The sync brings it back if the source still has it, unless the instance has registered itself."
        : isExpired ? "The instance stopped sending heartbeats. A heartbeat within about a day brings it back."
        : told.revivable && told.cause_kind !== "replaced" ? "A heartbeat brings the instance back."
        : told.revivable ? "Another service took its address. If the instance still runs, a heartbeat or a new registration under its id brings it back, and then both stay."
        : "The instance will not come back by itself: it must register again."}</p>
      <${Known} rows=${[
        ["Client's id", told.client_id && html`<code>${told.client_id}</code>`],
        ["Why", causeText(told.cause)],
        ["When", html`<${Since} time=${told.at} /> ago`],
        ["Origin", originOf(told)],
        ["Last seen", !told.sync && html`<${Since} time=${told.last_heartbeat} /> ago`],
        ["Registered", html`<${Since} time=${told.registered_at} /> ago`],
        ["At this address now", now && html`<a href=${link(["services", now.service_name, now.service_id])}>${now.service_id}</a>`],
      ]} />
    </section>`;
}

export function Instance({ name, id }) {
  const catalog = useCatalog();
  const hindrance = forbidden(catalog, name), picture = usePicture(!hindrance && name);
  const instances = picture.services.get(name) ?? new Map();
  const state = stateOf(instances);
  const { body: told, refused } = useAnswer(path("instances", id), state, LOOK_EACH_MS);
  // An id can pass to another service, so a link may name the former service.
  useEffect(() => {
    if (told && told.service_name !== name) replace(["services", told.service_name, id]);
  }, [told, name]);
  const at = told && address(told);
  const isGone = told?.status === "gone";
  // A stand-in may have taken the address of an instance that has gone.
  const ours = (one) => one && isStandIn(one) ? undefined : one;
  // Events show one instance of each address, which may be another one than this.
  const speaker = told ? ours(instances.get(at)) : [...instances.values()].find((one) => one.service_id === id);
  const isOther = speaker && told?.instances_at_address > 1 && speaker.service_id !== id;
  const now = isOther ? { ...told, breaker_cause: speaker.breaker_cause, listed: speaker.listed && told.status === "healthy" } : speaker;
  const [level, word] = isGone ? ["warn", "gone"] : now ? judge(now) : ["calm", refused ? "unknown" : "…"];
  const trafficOf = useInstanceTraffic(name, level === "ok");
  const failure = level === "ok" && failureOf(trafficOf(address(now), now.version));
  const site = now && !isGone && siteOf(now);
  const isOurs = !isRemote(id);
  const breaker = useBreakers(name, state, Boolean(now?.breaker))(now ?? {});
  const isCut = now && hasBreakerCause(now);
  return html`
    <nav class="up" aria-label="Up"><a href=${link(["services"])}>Services</a> / <a href=${link(["services", name])}>${name}</a></nav>
    <div class="title">
      <h1 tabindex="-1">${at ?? (now ? address(now) : id)}</h1>
      <${Mark} level=${failure ? failure[0] : level}>${word}<//>
      ${site && html`<a href=${site} target="_blank" rel="noreferrer noopener">Open ${site}</a>`}
    </div>
    ${hindrance ?? (refused && html`<p class="refused">${refused.status === 404 ? `No instance has the id ${id}. Removed instances are remembered for about a day.` : `This instance cannot be shown now: ${refused.message}.`}</p>`)}
    ${failure && html`<p class="refused">${failure[1]}.</p>`}
    <${LateCopies} picture=${picture} name=${isOurs ? "" : name} />
    ${now && !isGone && html`
      <p>${now.listed ? `This instance is listed: callers of ${name} see it.` : `This instance is not listed: callers of ${name} ${speaker.listed ? "still get its address, because another instance there is healthy" : "do not see it"}.`}${" "}
        <span class="dim">${reason(now)} · <${Since} time=${isCut ? breaker?.since : now.since} /> ago</span></p>
      ${isOurs ? html`<${Buttons} id="instance" of=${[
        now.drain ? { label: "End the drain …", act: () => undrain(now), why: OBSTACLES.drain(name) }
          : { label: "Drain …", act: () => drain(now), why: OBSTACLES.drain(name) },
        told && { label: "Deregister …", act: () => deregister(told), why: OBSTACLES.register(name) },
      ].filter(Boolean)} />` : html`<p>It runs in the datacenter ${datacenterOf(id)}. To drain or deregister it, use the registry there.</p>`}`}
    <${Explanation} query=${id} state=${state} without=${TOLD} onlyAdvice=${["check_failing", "check_warning"]}
      causeAt=${(place = at) => place !== at ? "" : isGone ? causeText(told.cause) : now && reason(now)} />
    ${told && (isGone ? html`<${Gone} told=${told} now=${now} />` : html`<${Facts} told=${told} />`)}
    ${(told?.instances_at_address > 1 || told?.registrations > 1) && html`<${Sharing} key=${at} name=${name} at=${at} state=${state} />`}
    ${now && !isGone && isOurs && html`<${Breaker} one=${now} found=${breaker} /><${Host} one=${now} />`}
    <${History} name=${name} state=${state} of=${(line) => line.service_id === id || (address(line) === at && !told?.instances_at_address)} />`;
}
