// The registrations that share an address. Events and lists have each address once, so these come from a list of their own, in pages.

import { useAnswer } from "./answer.js";
import { path } from "./api.js";
import { html, useState } from "./dom.js";
import { PAGE } from "./paging.js";
import { link } from "./router.js";
import { judge } from "./verdicts.js";
import { Mark, address, causeText, plural } from "./words.js";

// One registration, with a link to its view.
export function Registered({ one }) {
  // The breaker of a registration is not known here, so a healthy one need not be listed.
  const [level, word] = one.status === "healthy" ? ["ok", "healthy"] : judge(one);
  const notes = [one.client_id && `client's id ${one.client_id}`, one.tags?.join(", "), one.registrations > 1 && `one instance with ${plural(one.registrations - 1, "other")}`];
  return html`
    <li>
      <a href=${link(["services", one.service_name, one.service_id])}>${one.service_id}</a> ${address(one)} <${Mark} level=${level}>${word}<//>${" "}
      <span class="dim">${[causeText(one.cause), ...notes].filter(Boolean).join(" · ")}</span>
    </li>`;
}

// at: only this address. state: see useAnswer().
export function Sharing({ name, at, state }) {
  const [pages, setPages] = useState([]); // the `after` of each page but the first
  const query = new URLSearchParams({ shared: true, limit: PAGE, after: pages.at(-1) ?? "", ...(at && { address: at }) });
  if (!pages.length) query.delete("after");
  const { body, refused } = useAnswer(`${path("services", name, "registrations")}?${query}`, state, undefined, { isCostly: true });
  if (!pages.length && !body?.total) return null;
  const shown = body?.registrations ?? [], first = pages.length * PAGE;
  return html`
    <section class="card sharing" aria-label="Shared addresses">
      <h2>${at ? `All registrations at ${at}` : "Registrations that share an address"}</h2>
      <p class="dim">Callers get each address once, as long as one of its instances is healthy. Drains and circuit breakers apply to the whole address.</p>
      <ul class="scrolls">${shown.map((one) => html`<${Registered} key=${one.service_id} one=${one} />`)}</ul>
      ${(pages.length > 0 || body.next) && html`
        <div class="actions">
          <span role="status">${body ? `${(first + 1).toLocaleString("en")} to ${(first + shown.length).toLocaleString("en")} of ${plural(body.total, "registration")}` : refused?.message ?? "Loading …"}</span>
          <button type="button" disabled=${!pages.length} onClick=${() => setPages(pages.slice(0, -1))}>Previous</button>
          <button type="button" disabled=${!body?.next} onClick=${() => setPages([...pages, body.next])}>Next</button>
        </div>`}
    </section>`;
}
