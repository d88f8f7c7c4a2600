// How calls to a service are balanced, and when instances are ejected: described in sentences, with an editor.

import { OBSTACLES } from "./actions.js";
import { useAnswer } from "./answer.js";
import { ask, path } from "./api.js";
import { useCatalog } from "./catalog.js";
import { openDialog, say } from "./dialog.js";
import { html, useState } from "./dom.js";
import { Consequences, PolicyEditor, Sentences, ifMatch } from "./policyeditor.js";
import { PolicyHistory } from "./policyhistory.js";
import { PolicyPreview } from "./policypreview.js";
import { complete, sentencesOf } from "./policytext.js";
import { Since, localTime } from "./words.js";

const NONE = new Map();
const LEAST_MS = 500;

// tag: the ETag of the policy, if the page has heard it elsewhere. A new one reloads the policy.
export function Policy({ name, tag }) {
  const catalog = useCatalog();
  const [turn, again] = useState(0);
  const [isOpen, open] = useState(false);
  const [changedAt, setChangedAt] = useState(0);
  const at = path("services", name, "policy");
  const { body, headers, refused, askedAt } = useAnswer(at, `${turn} ${tag}`, undefined, { leastMs: LEAST_MS });
  if (!body) return refused && html`<section class="card" aria-label="Policy"><h2>Policy</h2><p class="dim">The policy cannot be shown now: ${refused.message}.</p></section>`;
  const instances = catalog.picture.services.get(name) ?? NONE;
  const why = OBSTACLES.policy(name);
  const current = { document: complete(body), position: body.position, at: body.updated_at, tag: headers.get("ETag") };
  const look = () => again((n) => n + 1);
  // We loaded this policy before our own last change, so the registry would refuse an edit that is based on it.
  const isOld = askedAt < changedAt;
  const changed = () => {
    setChangedAt(performance.now());
    look();
  };

  const write = async (to, request, message) => {
    try {
      await ask(to, { ...request, headers: ifMatch(current) });
    } finally {
      changed();
    }
    open(false);
    return message;
  };
  const reset = () => openDialog({
    title: `Reset the policy of ${name} to the default?`,
    body: html`<p>This deletes the service's own policy. The default is:</p><${Sentences} of=${sentencesOf(complete({}))} /><${PolicyPreview} name=${name} policy=${{}} />`,
    label: "Reset to the default",
    isGrave: true,
    run: () => write(at, { method: "DELETE" }, `${name} has the default policy.`),
  });
  const bringBack = ({ at: time, policy, position }) => openDialog({
    title: `Bring back the ${time ? `policy of ${localTime(time)}` : "default policy"}?`,
    body: html`<${Consequences} name=${name} before=${current.document} after=${complete(policy)} position=${position} />`,
    label: "Bring it back",
    run: () => write(`${at}/undo`, { method: "POST", body: { to: position } }, `${name} has its earlier policy again.`),
  });
  const saved = (text) => {
    open(false);
    if (!text) return;
    changed();
    say(text);
  };
  return html`
    <section class="card policy" aria-label="Policy">
      <h2>Policy</h2>
      <p class="dim">${isOld ? "Loading the new policy …" : body.default ? "This service has no policy of its own. By default:" : html`This service has its own policy, set <${Since} time=${body.updated_at} /> ago:`}</p>
      <${Sentences} of=${sentencesOf(current.document)} />
      <p class="dim">The circuit breaker applies to all callers. The other rules apply to callers that use the Python library, <code>registry proxy</code> or xDS, or let the registry pick an instance
        (<code>GET /route/${name}</code>); other callers choose from the list themselves.</p>
      ${isOpen ? html`<${PolicyEditor} name=${name} at=${at} current=${current} instances=${instances} look=${look} saved=${saved} />` : html`
        <div class="actions">
          <button type="button" onClick=${() => open(true)} disabled=${isOld || Boolean(why)} title=${why || undefined} aria-describedby=${why ? "policy-why" : undefined}>Change the policy</button>
          ${!body.default && html`<button type="button" onClick=${reset} disabled=${isOld || Boolean(why)} title=${why || undefined} aria-describedby=${why ? "policy-why" : undefined}>Reset to the default</button>`}
        </div>
        ${why && html`<p class="dim" id="policy-why">${why}</p>`}`}
      ${tag && html`<${PolicyHistory} name=${name} position=${current.position} bringBack=${bringBack} why=${isOld ? "Loading the new policy …" : why} />`}
    </section>`;
}
