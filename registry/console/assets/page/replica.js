// One replica, as seen by the replica that serves this page.

import { cluster, useCluster } from "./cluster.js";
import { html } from "./dom.js";
import { Findings, OtherPages, heard, isCurrent, milliseconds, pageOf } from "./replicas.js";
import { link } from "./router.js";
import { Traffic } from "./traffic.js";
import { Mark, duration, some, clock } from "./words.js";

const SECURED = { certificate: "a certificate", key: "the shared key", "": "nothing (meant for a single machine)" };
const CLOCK_MS = 2_000; // smaller differences may be only the request's latency

const size = (bytes) => bytes < 2 ** 30 ? `${Math.round(bytes / 2 ** 20)} MiB` : `${(bytes / 2 ** 30).toFixed(1)} GiB`;

function clockOf({ time_ms: time }) {
  const ahead = time - cluster.heardAt;
  if (Math.abs(ahead) < CLOCK_MS) return "matches this device";
  return `${duration(Math.abs(ahead) / 1_000)} ${ahead > 0 ? "ahead of" : "behind"} this device. One of the two clocks is wrong`;
}

// Only the replica itself knows its disk and its clock.
function own(state) {
  const { disk_free_bytes: bytes, disk_free_inodes: inodes } = state;
  return [
    ...state.is_read_replica ? [] : [["Free disk", bytes !== null && `${size(bytes)}${inodes === null ? "" : `, ${inodes.toLocaleString("en")} inodes`}`]],
    ["Clock", clockOf(state)],
    ["Peers authenticate with", state.raft_security.map((one) => SECURED[one]).join(" or ") || SECURED[""]],
    ["HTTP access", state.open ? "other machines need no token" : "other machines need a token or a certificate, or cannot reach it"],
  ];
}

function facts({ state, trouble }, member) {
  const isOwn = member.node_id === state.node_id, isNow = isCurrent(member), isReader = "feeder" in member;
  const now = (value, format = String) => isNow && (value ?? "") !== "" && format(value);
  return [
    ["Address for clients", member.http && (pageOf(member) ? html`<a href=${pageOf(member)} rel="noreferrer">${member.http}</a>` : member.http)],
    isReader ? ["Feeder", now(member.feeder || "none")] : ["Address for replicas", [member.raft, member.ip_address && `at ${member.ip_address}`].filter(Boolean).join(", ")],
    ["Version", now(member.version)],
    ["Lag", now(member.lag, (lag) => lag ? `${lag.toLocaleString("en")} log entries` : "none")],
    ...isReader ? [] : [["Disk sync", now(member.sync_p99_ms, (ms) => `99 % within ${milliseconds(ms)}, in the last 5 minutes`)]],
    ...isOwn ? own(state) : [
      ["Last contact", !trouble && member.contact_age_ms !== null && heard(member.contact_age_ms)],
      ["Connection", trouble ? "" : !member.connected ? "not connected" : state.is_read_replica ? "connected" : `secured by ${SECURED[member.secured_by]}`],
      ...member.trouble ? [["Problem", member.trouble]] : [],
      ["Voter", member.votes ? "yes" : isReader ? "no: it is a read replica" : "not yet: it is joining"],
    ],
  ];
}

export function Replica({ id }) {
  const { state, trouble, heardAt } = useCluster();
  const up = html`<nav class="up" aria-label="Up"><a href=${link([])}>Overview</a></nav>`;
  if (!state) return html`${up}<h1 tabindex="-1">Replica ${id}</h1><p role="status">${trouble || "Loading …"}</p>`;
  const member = [...state.members, ...state.read_replicas].find((one) => one.node_id === id);
  if (!member) return html`
    ${up}<h1 tabindex="-1">Replica ${id}</h1>
    <p>The cluster has no replica of this name. Its replicas are ${some(state.members.map((one) => one.node_id), 9)}.</p>`;
  const [level, word] = cluster.judge(member);
  const findings = trouble ? [] : state.findings.filter((one) => one.node_id === id);
  const isOwn = id === state.node_id, page = pageOf(member, link(["replicas", id]));
  return html`
    ${up}
    <div class="title"><h1 tabindex="-1">Replica ${id}</h1><${Mark} level=${level}>${word}<//></div>
    ${findings.length > 0 && html`<section class="card state" data-level="warn" aria-label="Problems"><h2>Problems</h2><${Findings} findings=${findings} /></section>`}
    ${!findings.length && !trouble && (isOwn || member.degraded) && html`<p>This replica has no known problems.</p>`}
    <section class="card" aria-label="State">
      <h2>${isOwn ? "State" : `As ${state.feeder || state.node_id} sees it`}</h2>
      ${trouble && html`<p class="refused">This is the state at ${clock(heardAt)}; ${state.node_id} has not responded since. Try another replica: <${OtherPages} but=${state.node_id} /></p>`}
      <dl class="known">${facts(cluster, member).map(([name, value]) => html`<dt>${name}</dt><dd>${value || html`<span class="dim">unknown</span>`}</dd>`)}</dl>
    </section>
    ${isOwn && html`<${Traffic} />`}
    ${!isOwn && page && html`<p>For its disk, clock and requests, <a href=${page} rel="noreferrer">open the console of ${id}</a>.</p>`}`;
}
