// Promotes a canary, or rolls a version back. `traffic` is the answer of GET /services/NAME/traffic.

import { askFirst, Buttons, OBSTACLES } from "./actions.js";
import { ask, path } from "./api.js";
import { andMore } from "./callers.js";
import { catalog } from "./catalog.js";
import { Copyable } from "./copy.js";
import { word } from "./curl.js";
import { html } from "./dom.js";
import { troubleOf } from "./states.js";
import { isBadVerdict, verdictOf, versionName } from "./verdicts.js";
import { capitalized, percent, plural, some } from "./words.js";

const MAX_TRIES = 3;
const MAX_CALLERS = 5;
const PROTOCOLS = { consul: "Consul", eureka: "Eureka", dns: "DNS" };

export const trafficPath = (name) => `${path("services", name, "traffic")}?instances=0`;

// Empty if all known callers follow policies.
export function ignoringText({ callers_without_policies: callers, callers_without_policies_count: count }) {
  if (!count) return "";
  const how = (one) =>
    `${PROTOCOLS[one.protocol] ?? one.protocol}${one.fetches_everything ? ", if it calls this service" : ""}`;
  const names = callers.slice(0, MAX_CALLERS).map((one) => `${one.name} (${how(one)})`);
  const who = names.length ? `: ${names.join(", ")}${andMore(count - names.length)}` : "";
  return `${plural(count, "caller ignores policies, and calls", "callers ignore policies, and call")} every listed instance${who}.`;
}

const rowOf = (traffic, version) => traffic.versions.find((one) => one.version === version);
const othersOf = (traffic, version) => traffic.versions.filter((one) => one.version !== version);
const namesOf = (rows) => some(rows.map((one) => versionName(one.version)));
const shareText = (row) => percent((row?.share_pct ?? 0) / 100);
// It changes with each step of a release, but not when the leader only adapts the split to the instances.
const stepOf = ({ canary }) => (canary ? `${canary.version} ${canary.phase} ${canary.pct}` : "none");

function promotionFacts(traffic, version) {
  const row = rowOf(traffic, version);
  const former = othersOf(traffic, version).filter((one) => one.share_pct);
  const facts = [
    {
      key: stepOf(traffic),
      text: `${version} gets all calls instead of ${shareText(row)}.${former.length ? ` No calls go to ${namesOf(former)} any more; those instances stay registered.` : ""}`,
    },
  ];
  if (!row?.listed) return [...facts, { key: "none", isBad: true, text: `No instance of ${version} is listed.` }];
  const isGood = verdictOf(row)[0] === "ok";
  const all = former.reduce((sum, one) => sum + one.listed, row.listed);
  return [
    ...facts,
    {
      key: row.verdict,
      isBad: !isGood,
      text: `The verdict on ${version} is "${verdictOf(row)[1]}"${isGood ? "" : ', not "good"'}: ${row.reason}.`,
    },
    all > row.listed && {
      key: "load",
      text: `${plural(row.listed, "instance takes", "instances take")} the calls that ${all.toLocaleString("en")} share now.`,
    },
  ];
}

function rollBackFacts(traffic, version) {
  const others = othersOf(traffic, version).filter((one) => one.listed || one.remote);
  const inUse = others.filter((one) => one.share_pct);
  // Taking a promotion back also revives the former versions, which only the registry knows.
  const isPromoted = traffic.canary?.phase === "promoted" && traffic.canary.version === version;
  const whereTo = isPromoted
    ? " The versions that it has replaced get calls again."
    : inUse.length
      ? ` They go to ${namesOf(inUse)}.`
      : "";
  return [
    {
      key: stepOf(traffic),
      text: `${version} gets no calls instead of ${shareText(rowOf(traffic, version))}.${whereTo} Its instances stay registered.`,
    },
    !others.length && {
      key: "none",
      isBad: true,
      text: "No other version lists an instance that could take the calls.",
    },
  ];
}

const STEPS = {
  promote: { label: "Promote", done: "promoted", factsOf: promotionFacts },
  abort: { label: "Roll back", done: "rolled back", factsOf: rollBackFacts },
};

const shellWord = (text) => (/^\w[\w.:+-]*$/.test(text) ? text : word(text));

function confirmStep(step, version, traffic) {
  const { label, done, factsOf } = STEPS[step];
  const name = traffic.service_name;
  const factsAt = (now) => factsOf(now, version).filter(Boolean);
  const keysAt = (now) => JSON.stringify(factsAt(now).map((one) => one.key));
  let shown = traffic;
  const look = (_policy, _registration, _machine, answer) => {
    shown = answer?.body ?? shown;
    const trouble = answer && troubleOf(answer);
    const ignoring = ignoringText(shown);
    return [
      ...factsAt(shown),
      ignoring && {
        key: "ignoring",
        isBad: true,
        text: `${ignoring} Drain the instances that must get no calls${step === "abort" ? ", or run the command below with --unlist" : ""}.`,
      },
      trouble && { key: "old", isBad: true, text: `${capitalized(trouble)}, so this may be out of date.` },
    ].filter(Boolean);
  };
  // The leader may rewrite the split at any time. That is no reason to ask again, if what was confirmed still holds.
  const run = async () => {
    const confirmed = keysAt(shown);
    let tag = shown.policy_etag;
    for (let turn = 1; ; turn += 1) {
      try {
        const request = { method: "POST", body: { version }, headers: { "If-Match": tag } };
        catalog.wrote(await ask(path("services", name, "canary", step), request));
        return `${version} of ${name} is ${done}.`;
      } catch (error) {
        if (error.code !== "policy_changed" || turn === MAX_TRIES) throw error;
      }
      const { body: now } = await ask(`${trafficPath(name)}&consistent=true`);
      if (keysAt(now) !== confirmed) throw new Error("the release has just changed. Read this again, then confirm");
      tag = now.policy_etag;
    }
  };
  askFirst({
    title: `${label} ${version} of ${name}?`,
    also: trafficPath(name),
    look,
    more: html`
      <p class="dim">Only the split of the policy changes, and calls in progress are not interrupted. The same as a command:</p>
      <${Copyable} text=${`registry canary ${name} ${shellWord(version)} --${step}`} />`,
    label,
    run,
  });
}

// Without a running release, the version that was promoted or that does worse can still be rolled back.
export function ReleaseButtons({ traffic }) {
  const { service_name: name, canary, versions } = traffic;
  const why = OBSTACLES.policy(name);
  const button = (step, version) => ({
    label: `${STEPS[step].label}${version === canary?.version ? "" : ` ${version}`} …`,
    act: () => confirmStep(step, version, traffic),
    why,
  });
  const worse = versions.find((one) => one.version && one.share_pct && isBadVerdict(one));
  const back = worse?.version ?? (canary?.phase === "promoted" && canary.version);
  const buttons =
    canary?.phase === "running"
      ? [button("promote", canary.version), button("abort", canary.version)]
      : back && [button("abort", back)];
  return buttons && html`<${Buttons} id="release" of=${buttons} />`;
}
