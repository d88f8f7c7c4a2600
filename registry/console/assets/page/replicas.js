// The health of the cluster as this replica sees it: a summary, the problems, and a table of the replicas.

import { cluster, useCluster } from "./cluster.js";
import { html } from "./dom.js";
import { link } from "./router.js";
import { Advice, Mark, duration, plural, some, clock, withLocalTimes } from "./words.js";

const Unknown = () => html`<span class="dim">unknown</span>`;
const known = (value, format) => (value ?? "") === "" ? html`<${Unknown} />` : format(value);

export const milliseconds = (value) => `${value.toLocaleString("en", { maximumSignificantDigits: 2 })} ms`;
export const heard = (ageMs) => ageMs < 1_000 ? "< 1 s ago" : `${duration(ageMs / 1_000)} ago`;

// Only an address that a replica advertises as http or https becomes a link.
export const pageOf = (member, place = "") => /^https?:\/\//i.test(member.http) ? `${member.http.replace(/\/+$/, "")}/${place}` : "";

// Links to the pages of the other replicas, for when this replica does not answer.
export function OtherPages({ but }) {
  const others = cluster.state?.members.filter((one) => one.node_id !== but && pageOf(one)) ?? [];
  return others.map((one, place) => html`${place ? ", " : ""}<a href=${pageOf(one)} rel="noreferrer">${one.node_id}</a>`);
}

// [level, headline, details]
function verdict() {
  const { state, trouble, heardAt } = cluster;
  if (!state) return trouble ? ["warn", "The state of the cluster is unknown", trouble] : ["calm", "Loading …", ""];
  if (trouble) return ["warn", "The current state of the cluster is unknown", html`This replica has not responded since ${clock(heardAt)}. Try another replica: <${OtherPages} but=${state.node_id} />`];
  const { members, leader, degraded, findings } = state;
  const inContact = members.filter((one) => cluster.judge(one)[1] !== "unreachable").length;
  const replicas = `${inContact} of ${plural(members.length, "replica")} ${inContact === 1 ? "is" : "are"} reachable`;
  const more = leader ? `The leader is ${leader}; ${replicas}.` : `${replicas}.`;
  if (state.is_read_replica && !state.feeder) return ["bad", "Writes fail at this read replica", "No member feeds it. Its data may be out of date."];
  if (!state.caught_up) return ["bad", "This replica does not serve clients yet", more];
  if (!leader || degraded.includes("leader_silent")) return ["bad", "Writes fail at this replica", `It has no contact with a leader; ${replicas}. Its data may be out of date.`];
  if (degraded.includes("disk_low")) return ["bad", "Writes fail at this replica", more];
  if (findings.length) return ["warn", `The cluster works, with ${plural(findings.length, "problem")}`, more];
  const silent = members.filter((one) => !one.degraded).map((one) => one.node_id);
  if (silent.length) return ["ok", "The cluster has no known problems", `${more} Nothing is known about the health of ${some(silent)}.`];
  return ["ok", "The cluster is healthy", more];
}

const FIRST = 4;

// What the registry found, and what to do. A problem that several replicas share is one paragraph.
export function Findings({ findings }) {
  const groups = [];
  for (const one of findings) {
    const same = groups.find(([{ code, advice }]) => code === one.code && advice === one.advice);
    if (same) same.push(one);
    else groups.push([one]);
  }
  const paragraph = (group) => html`
    <p key=${group[0].code}>${group.map(({ text }) => html`${withLocalTimes(text)}<br />`)}${group[0].advice && html`<${Advice}>${group[0].advice}<//>`}</p>`;
  return html`
    <div class="findings">${groups.slice(0, FIRST).map(paragraph)}</div>
    ${groups.length > FIRST && html`
      <details><summary>${plural(groups.length - FIRST, "more problem")}</summary><div class="findings">${groups.slice(FIRST).map(paragraph)}</div></details>`}`;
}

export function ClusterState() {
  useCluster();
  const [level, title, more] = verdict();
  const findings = cluster.trouble || !cluster.state ? [] : cluster.state.findings;
  return html`
    <section class="card state" data-level=${level} aria-label="Cluster" id="cluster">
      <h2>Cluster</h2>
      <p role="status"><b>${title}</b></p>
      <p class="dim">${more}</p>
      <${Findings} findings=${findings} />
    </section>`;
}

// A member's last report may be out of date if that member or this replica has gone silent.
export const isCurrent = (member) => !cluster.trouble && cluster.judge(member)[1] !== "unreachable";

// Explicit ARIA roles: on a phone the cells of a row are stacked, and browsers then no longer treat the table as one.
const Cell = ({ title, children }) => html`<td role="cell" data-title=${title}>${children}</td>`;

function Row({ member }) {
  const { node_id: own } = cluster.state;
  const [level, word] = cluster.judge(member);
  const isReader = "feeder" in member;
  const remark = isReader ? member.feeder && `fed by ${member.feeder}` : !member.votes && "joining";
  const now = (value, format) => isCurrent(member) ? known(value, format) : html`<${Unknown} />`;
  return html`
    <tr role="row" data-replica=${member.node_id}>
      <th role="rowheader" scope="row"><a href=${link(["replicas", member.node_id])}>${member.node_id}</a>${member.node_id === own && html` <small class="dim">this replica</small>`}</th>
      <td role="cell"><${Mark} level=${level}>${word}<//>${remark && html` <small class="dim">${remark}</small>`}</td>
      <${Cell} title="lag">${now(member.lag, (lag) => lag.toLocaleString("en"))}<//>
      <${Cell} title="disk sync">${isReader ? html`<span class="dim">no disk</span>` : now(member.sync_p99_ms, milliseconds)}<//>
      <${Cell} title="version">${now(member.version, String)}<//>
      <${Cell} title="last contact">${member.node_id !== own && known(cluster.trouble ? null : member.contact_age_ms, heard)}<//>
    </tr>`;
}

const COLUMNS = [
  ["Replica"], ["State"],
  ["Lag", "log entries that the replica has not applied yet"],
  ["Disk sync", "99th percentile of its disk sync times in the last 5 minutes"],
  ["Version"],
  ["Last contact", "when the replica that serves this page last heard from it"],
];

export function Replicas() {
  const { state } = useCluster();
  if (!state) return null;
  return html`
    <section class="card" aria-label="Replicas">
      <h2>Replicas</h2>
      <table class="replicas" role="table" aria-label="Replicas">
        <thead role="rowgroup"><tr role="row">${COLUMNS.map(([name, title]) => html`<th role="columnheader" scope="col" title=${title}>${name}</th>`)}</tr></thead>
        <tbody role="rowgroup">${[...state.members, ...state.read_replicas].map((member) => html`<${Row} key=${member.node_id} member=${member} />`)}</tbody>
      </table>
    </section>`;
}
