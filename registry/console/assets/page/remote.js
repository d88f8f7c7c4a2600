// One service of another datacenter, such as shop@west. Only its link changes it, so the view has no actions.

import { Callers, useCallers } from "./callers.js";
import { useCatalog, usePicture } from "./catalog.js";
import { html } from "./dom.js";
import { Explanation } from "./explanation.js";
import { History } from "./history.js";
import { LateCopies } from "./linked.js";
import { datacenterOf, plainName } from "./remotenames.js";
import { link } from "./router.js";
import { forbidden, Instances, stateOf, Up } from "./service.js";
import { Sharing } from "./sharing.js";
import { countsText, describe } from "./verdicts.js";
import { Mark } from "./words.js";

const NONE = new Map();

export function RemoteService({ name, query }) {
  const catalog = useCatalog();
  const refusal = forbidden(catalog, name);
  const picture = usePicture(!refusal && name);
  const instances = picture.services.get(name) ?? NONE;
  const state = stateOf(instances);
  const { body: usage } = useCallers(!refusal && name, state);
  const waiting = picture.trouble ? `This service cannot be shown now: ${picture.trouble}.` : "Loading …";
  const hindrance = refusal ?? (!picture.isKnown && html`<p role="status">${waiting}</p>`);
  if (hindrance) return html`<${Up} /><h1 tabindex="-1">${name}</h1>${hindrance}`;
  const plain = plainName(name);
  const there = datacenterOf(name);
  const own = html`<a href=${link(["services", plain])}>${plain}</a>`;
  return html`
    <${Up} />
    <div class="title">
      <h1 tabindex="-1">${name}</h1>
      <${Mark} level="calm">in ${there}: ${countsText(describe(instances))}<//>
    </div>
    ${!picture.isLive && html`<p class="banner">This list is not live; reconnecting.</p>`}
    <${LateCopies} picture=${picture} name=${name} />
    <p>
      These are copies of the instances of ${plain} in the datacenter ${there}. To change one, use the registry there.${" "}
      ${catalog.failedOverTo(plain) === there ? html`<b>Our own ${own} is failed over to them.</b>` : html`See also our own ${own}.`}
    </p>
    <${Explanation} query=${name} state=${state} without=${["gone", "expired", "draining", "none_left", "unknown"]} />
    ${instances.size > 0 && html`<${Instances} name=${name} instances=${instances} query=${query} /><${Sharing} name=${name} state=${state} />`}
    ${usage?.callers.length > 0 && html`<${Callers} usage=${usage} />`}
    <${History} name=${name} state=${state} />`;
}
