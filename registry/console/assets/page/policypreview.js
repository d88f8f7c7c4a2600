// Where the calls would really go under a policy: POST /services/NAME/policy/preview. The code that picks computes it.

import { useAnswer } from "./answer.js";
import { ask, path } from "./api.js";
import { html } from "./dom.js";
import { useTyped } from "./explanation.js";
import { callsText } from "./policytext.js";
import { versionName } from "./verdicts.js";
import { capitalized, percent } from "./words.js";

const ASK_EACH_MS = 5_000;

// The registry's warnings say what becomes of calls that find no instance.
function Shares({ route: { match, versions }, isFirst }) {
  const calls = capitalized(callsText(match, isFirst));
  const row = ({ version, present_pct: now, share_pct: then }) => html`
    <tr key=${version}>
      <th scope="row">${versionName(version)}</th>
      <td>${now === null ? "–" : percent(now / 100)}</td>
      <td>${then === now ? percent(then / 100) : html`<b>${percent(then / 100)}</b>`}</td>
    </tr>`;
  return html`
    <table>
      <thead><tr>${[`${calls} really go to`, "now", "then"].map((title) => html`<th scope="col">${title}</th>`)}</tr></thead>
      <tbody>${versions.map(row)}</tbody>
    </table>`;
}

export function PolicyPreview({ name, policy }) {
  const wanted = JSON.stringify(policy);
  const asked = useTyped(wanted);
  const read = () => ask(path("services", name, "policy", "preview"), { method: "POST", body: JSON.parse(asked) });
  // Each document is a question of its own, so the answer for an earlier one is never shown.
  const { body, refused } = useAnswer(asked === wanted && asked, "", ASK_EACH_MS, { read, isCostly: true });
  // The mistakes of an invalid policy are shown when it is saved.
  if (refused?.status === 400) return null;
  if (refused) {
    const why =
      { 0: "this replica does not respond", 404: "this replica runs an older version" }[refused.status] ??
      refused.message;
    return html`<p class="refused">The real shares of the versions are not known: ${why}.</p>`;
  }
  if (!body) return html`<p class="dim">Computing the real shares …</p>`;
  const { routes, warnings } = body;
  return html`
    <div class="preview">
      ${warnings.map((text) => html`<p key=${text} class="refused"><b>${text}</b></p>`)}
      ${routes.some((route) => route.versions.length > 1) && routes.map((route, place) => html`<${Shares} route=${route} isFirst=${!place} />`)}
    </div>`;
}
