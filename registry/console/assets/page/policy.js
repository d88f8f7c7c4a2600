// How calls to a service are balanced, and when instances are cut off: described in sentences, with an editor.

import { OBSTACLES } from "./actions.js";
import { useAnswer } from "./answer.js";
import { ask, path } from "./api.js";
import { useCatalog } from "./catalog.js";
import { openDialog, say } from "./dialog.js";
import { html, useState } from "./dom.js";
import { PolicyEditor, ifMatch } from "./policyeditor.js";
import { complete, sentencesOf } from "./policytext.js";
import { Since } from "./words.js";

const NONE = new Map();

export const Sentences = ({ of }) => html`
  <ul class="sentences">${of.map(({ text, isBad }) => html`<li key=${text} data-level=${isBad ? "bad" : undefined}>${text}</li>`)}</ul>`;

export function Policy({ name }) {
  const catalog = useCatalog();
  const [turn, again] = useState(0);
  const [isOpen, open] = useState(false);
  const [changedAt, setChangedAt] = useState(0);
  const at = path("services", name, "policy");
  const { body, headers, refused, askedAt } = useAnswer(at, String(turn));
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

  const reset = () => openDialog({
    title: `Reset the policy of ${name} to the default?`,
    body: html`<p>This deletes the service's own policy. The default is:</p><${Sentences} of=${sentencesOf(complete({}), instances)} />`,
    label: "Reset to the default",
    isGrave: true,
    run: async () => {
      try {
        await ask(at, { method: "DELETE", headers: ifMatch(current) });
      } finally {
        changed();
      }
      open(false);
      return `${name} has the default policy.`;
    },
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
      <${Sentences} of=${sentencesOf(current.document, instances)} />
      <p class="dim">The circuit breaker applies to all callers. The other rules apply to callers that use the Python library or xDS, or let the registry pick an instance
        (<code>GET /route/${name}</code>); other callers choose from the list themselves.</p>
      ${isOpen ? html`<${PolicyEditor} name=${name} at=${at} current=${current} instances=${instances} look=${look} saved=${saved} />` : html`
        <div class="actions">
          <button type="button" onClick=${() => open(true)} disabled=${isOld || Boolean(why)} title=${why || undefined} aria-describedby=${why ? "policy-why" : undefined}>Change the policy</button>
          ${!body.default && html`<button type="button" onClick=${reset} disabled=${isOld || Boolean(why)} title=${why || undefined} aria-describedby=${why ? "policy-why" : undefined}>Reset to the default</button>`}
        </div>
        ${why && html`<p class="dim" id="policy-why">${why}</p>`}`}
    </section>`;
}
