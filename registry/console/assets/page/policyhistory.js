// Who has changed the policy of a service, and what: GET /services/NAME/policy/history.

import { useAnswer } from "./answer.js";
import { path } from "./api.js";
import { html, useState } from "./dom.js";
import { Since } from "./words.js";

const FIRST = 3;

const byText = ({ by, is_automatic: isAutomatic }) => (isAutomatic ? ", by the registry" : by && `, by ${by}`);

// position: of the present policy. bringBack(change) is offered for the earlier ones, unless `why` says why not.
export function PolicyHistory({ name, position, bringBack, why }) {
  const { body } = useAnswer(path("services", name, "policy", "history"), String(position), undefined, { leastMs: 0 });
  const [isWhole, setWhole] = useState(false);
  const changes = body?.is_recorded ? body.changes : [];
  if (!changes.some((one) => one.at)) return null;
  const item = (change, place) => html`
    <li key=${change.position}>
      <div>
        <span class="dim">${change.at ? html`<${Since} time=${change.at} /> ago${byText(change)}` : "Before that"}</span>
        <ul class="sentences">${change.summary.map((text) => html`<li>${text}</li>`)}</ul>
      </div>
      ${place > 0 && html`<button type="button" disabled=${Boolean(why)} title=${why || undefined} onClick=${() => bringBack(change)}>Bring back …</button>`}
    </li>`;
  return html`
    <h3>Last changes</h3>
    <ol class="policy-changes">${changes.slice(0, isWhole ? undefined : FIRST).map(item)}</ol>
    ${changes.length > FIRST && html`<button type="button" onClick=${() => setWhole(!isWhole)}>${isWhole ? "Show less" : `Show all ${changes.length}`}</button>`}`;
}
