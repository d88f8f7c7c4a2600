// Changes a policy: the usual settings as fields, everything as JSON. Both show the same document.

import { ask } from "./api.js";
import { openDialog } from "./dialog.js";
import { html, useEffect, useRef, useState } from "./dom.js";
import { Field, Options } from "./field.js";
import { PolicyPreview } from "./policypreview.js";
import { complete, differences, merged, sentencesOf, withField } from "./policytext.js";
import { Since } from "./words.js";

const written = (document) => JSON.stringify(document, null, 2);
const BALANCING = [["", "the registry's default"], ["round_robin", "round robin"], ["weighted", "weighted"], ["least_connections", "least connections"],
  ["p2c", "power of two choices"], ["adaptive", "adaptive"], ["consistent_hash", "consistent hash"]];
const ZONES = [["prefer", "prefer the caller's zone"], ["require", "only the caller's zone"], ["ignore", "any zone"]];
const MODES = [["", "the registry's default"], ["enforce", "eject instances whose calls fail"], ["monitor", "only mark such instances"], ["disabled", "off"]];
const NUMBERS = [
  ["breaker.consecutive_errors", "Eject after failures in a row", "0 turns this rule off."],
  ["breaker.failure_rate_pct", "Eject at a failure rate of (%)"],
  ["breaker.open_ms", "Eject for at least (ms)"],
  ["breaker.max_ejection_pct", "Eject at most (% of the instances)"],
];

// A replica that has just started sends no ETag yet.
export const ifMatch = ({ tag }) => tag ? { "If-Match": tag } : {};

const valueAt = (document, path) => path.split(".").reduce((value, field) => value?.[field], document);
const shown = (value) => value === undefined ? "default" : JSON.stringify(value);

export const Sentences = ({ of }) => html`<ul class="sentences">${of.map((text) => html`<li>${text}</li>`)}</ul>`;

function Changes({ of }) {
  return html`<ul class="sentences">${of.map(([path, before, after]) => html`<li key=${path}><code>${path}</code>: ${shown(before)} → ${shown(after)}</li>`)}</ul>`;
}

// What it means to replace one policy by another. position: of a former policy, which comes back with its release.
export function Consequences({ name, before, after, position }) {
  const now = new Set(sentencesOf(before)), then = sentencesOf(after).filter((text) => !now.has(text));
  const changes = differences(before, after), ofRoutes = changes.filter(([path]) => path === "routes");
  return html`
    ${then.length > 0 && html`<p>After this change, the policy says:</p><${Sentences} of=${then} />`}
    <${PolicyPreview} name=${name} policy=${{ ...after, position }} />
    <${Changes} of=${changes.filter((one) => !ofRoutes.includes(one))} />
    ${ofRoutes.length > 0 && html`<details class="raw"><summary>The routes change; show them as JSON</summary><${Changes} of=${ofRoutes} /></details>`}`;
}

// The routes as a canary of one version, { version, pct, others }; null if they have another shape.
function trialIn(routes) {
  if (!Array.isArray(routes)) return null;
  if (!routes.length) return { version: "", pct: "", others: "" };
  const [{ match, split, ...rest }] = routes;
  const isTrial = routes.length === 1 && !match && !rest.subset && split?.length === 2 && split[1]?.subset?.version
    && split.every(({ subset }) => Object.keys(subset ?? {}).every((field) => field === "version"));
  return isTrial ? { version: split[1].subset.version, pct: split[1].pct, others: split[0].subset?.version ?? "" } : null;
}

function routesOf({ version, pct, others }) {
  if (!version) return [];
  return [{ split: [{ subset: others ? { version: others } : {}, pct: typeof pct === "number" ? 100 - pct : 0 }, { subset: { version }, pct }] }];
}

const number = (text) => text.trim() && Number.isFinite(Number(text)) ? Number(text) : text;

function Trial({ trial, versions, changed }) {
  const set = (fields) => changed(routesOf({ ...trial, ...fields }));
  const choose = (version) => {
    const isKept = trial.version && trial.others !== version;
    set({ version, pct: trial.version ? trial.pct : 10, others: isKept ? trial.others : versions.find((one) => one !== version) ?? "" });
  };
  return html`
    <${Field} name="trial" label="Canary version" value=${trial.version} list="known-versions" placeholder="none" changed=${choose} />
    <datalist id="known-versions">${versions.map((version) => html`<option key=${version} value=${version} />`)}</datalist>
    ${trial.version && html`
      <${Field} name="trial-pct" label="Canary's share of the calls (%)" value=${trial.pct} inputmode="decimal" changed=${(text) => set({ pct: number(text) })} />
      <${Field} name="trial-others" label="Version for all other calls" value=${trial.others} list="known-versions" placeholder="any" changed=${(others) => set({ others })} />`}`;
}

// Somebody else has changed the policy since this editor was opened.
function Conflict({ base, mine, current, decide }) {
  const theirs = differences(base.document, current.document);
  const paths = new Set(theirs.map(([path]) => path));
  const both = mine ? differences(base.document, mine).filter(([path]) => paths.has(path)) : [];
  return html`
    <div class="conflict" role="alert">
      <p><b>Somebody else has changed this policy</b>${current.at && html`, <${Since} time=${current.at} /> ago`}:</p>
      <${Changes} of=${theirs} />
      ${both.length > 0 && html`<p>You both changed ${both.map(([path]) => path).join(", ")}. If you put your changes on top, your values win.</p>`}
      <div class="actions">
        <button type="button" disabled=${!mine} onClick=${() => decide(merged(base.document, mine, current.document))}>Put my changes on top of theirs</button>
        <button type="button" onClick=${() => decide(current.document)}>Discard my changes</button>
      </div>
    </div>`;
}

// current: the policy in the registry, { document, position, at, tag }. look() reloads it. saved(message) closes the editor.
export function PolicyEditor({ name, at, current, instances, look, saved }) {
  const [base, rebase] = useState(current);
  const [text, type] = useState(() => written(current.document));
  const [mistakes, tell] = useState([]);
  const form = useRef(null), list = useRef(null);
  useEffect(() => form.current.querySelector("select, input").focus(), []);
  useEffect(() => {
    if (mistakes.length) list.current?.focus();
  }, [mistakes]);

  let mine = null, trouble = "";
  try {
    mine = complete(JSON.parse(text));
  } catch (error) {
    trouble = `This is not valid JSON: ${error.message}`;
  }
  const change = (field, value) => type(written(withField(mine, field, value)));
  const changes = mine ? differences(base.document, mine) : [];
  const isOutdated = current.position !== base.position;
  const consequences = mine && html`<${Consequences} name=${name} before=${base.document} after=${mine} />`;

  const put = async () => {
    try {
      await ask(at, { method: "PUT", body: mine, headers: ifMatch(base) });
      saved(`The policy of ${name} has changed.`);
    } catch (error) {
      if (error.code === "policy_changed") look(); // the editor shows the conflict once the policy is reloaded
      else if (error.code === "invalid_policy") tell(error.told.mistakes);
      else throw error;
    }
  };
  const submit = (event) => {
    event.preventDefault();
    tell([]);
    if (!changes.length) saved("");
    else openDialog({ title: `Change the policy of ${name}?`, body: consequences, label: "Change it", run: put });
  };
  const decide = (document) => {
    rebase(current);
    type(written(document));
  };

  const isSame = isOutdated && mine && !differences(current.document, mine).length;
  useEffect(() => {
    if (isSame) saved(`The policy of ${name} has changed.`); // an earlier try worked, and its answer was lost
  }, [isSame]);
  const versions = [...new Set([...instances.values()].map((one) => one.version).filter(Boolean))].sort();
  const trial = trialIn(mine?.routes);
  const choice = (field, label, of) => html`
    <${Field} name=${field} label=${label} as="select" value=${valueAt(mine, field) ?? ""} disabled=${!mine}
      changed=${(value) => change(field, value || (field === "breaker.mode" ? null : ""))}><${Options} of=${of} /><//>`;
  return html`
    <form ref=${form} class="editor" onSubmit=${submit}>
      ${isOutdated && !isSame && html`<${Conflict} base=${base} mine=${mine} current=${current} decide=${decide} />`}
      <div class="form">
        ${choice("balancing.policy", "Load balancing", BALANCING)}
        ${choice("balancing.zone", "Zones", ZONES)}
        <${Field} name="failover" label="Failover services" value=${mine && Array.isArray(mine.failover) ? mine.failover.join(", ") : ""} disabled=${!mine}
          placeholder=${`none, or ${name}-dr`} changed=${(typed) => change("failover", typed.trim() ? typed.split(",").map((one) => one.trim()) : [])} />
        ${trial ? html`<${Trial} trial=${trial} versions=${versions} changed=${(routes) => change("routes", routes)} />`
          : mine && html`<p class="dim">These routes have no fields here: change them as JSON below, or a release with <code>registry canary</code>.</p>`}
        <${Field} name="timeout_ms" label="Timeout of each try (ms)" inputmode="numeric" value=${mine?.timeout_ms || ""} disabled=${!mine}
          placeholder="none" changed=${(typed) => change("timeout_ms", number(typed) || undefined)} />
        <${Field} name="may_wait_ms" label="Long polls may wait (ms)" inputmode="numeric" value=${mine?.may_wait_ms || ""} disabled=${!mine}
          placeholder="no long polls" changed=${(typed) => change("may_wait_ms", number(typed) || undefined)} />
        ${choice("breaker.mode", "Circuit breaker", MODES)}
        ${NUMBERS.map(([field, label, hint]) => html`
          <${Field} key=${field} name=${field} label=${label} hint=${hint} inputmode="numeric" value=${valueAt(mine, field) ?? ""} disabled=${!mine}
            changed=${(typed) => change(field, number(typed))} />`)}
      </div>
      <details open=${Boolean(trouble) || undefined}>
        <summary>Everything as JSON</summary>
        <${Field} name="json" label="The whole policy. Fields that you leave out get their defaults." as="textarea" rows=${16} value=${text} trouble=${trouble} changed=${type} />
      </details>
      ${mistakes.length > 0 && html`
        <div ref=${list} class="refused" role="alert" tabindex="-1"><p>Not changed. The policy is invalid:</p>
          <${Sentences} of=${mistakes} /></div>`}
      ${changes.length > 0 && html`<div class="future" role="status">${consequences}</div>`}
      <div class="buttons">
        <button type="button" onClick=${() => saved("")}>Cancel</button>
        <button class="main" disabled=${!mine || isOutdated}>Change the policy</button>
      </div>
    </form>`;
}
