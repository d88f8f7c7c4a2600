// What the person at this page may do, and with which login.

import { hasToken } from "./api.js";
import { html } from "./dom.js";
import { TokenForm } from "./login.js";
import { link } from "./router.js";
import { logOut, pageRefusal, useSession } from "./session.js";

const RIGHTS = {
  discover: "See the instances, history and policy of",
  register: "Register, drain and remove instances of",
  policy: "Change the policy of",
  report: "Report call results (from programs, not from this page) for",
};
const OTHER_RIGHTS = { lock: "Hold the locks", read_keys: "Read the keys", write_keys: "Change the keys" };

const services = (patterns) => patterns.includes("*") ? "all services" : patterns.join(", ") || "no service";

// The client's name in the header, as a link to its permissions.
export function Who() {
  const { access } = useSession();
  if (!access?.tokens) return null;
  return html`
    <span class="who"><a href=${link(["access"])} title="Your permissions">${access.client}</a>${" "}
      ${hasToken() && html`<button type="button" onClick=${logOut}>Log out</button>`}</span>`;
}

export function Access() {
  const { access } = useSession();
  const may = access.admin ? html`<p>You may do everything${access.tokens ? "" : ", because you are connected from the replica's own machine"}.</p>` : html`
    <dl class="rights">${Object.entries(RIGHTS).map(([right, words]) => html`
      <dt>${words}</dt><dd data-right=${right}><b>${services(access[right])}</b></dd>`)}
      ${Object.entries(OTHER_RIGHTS).map(([right, words]) => html`
      <dt>${words}</dt><dd data-right=${right}><b>${access[right]?.includes("*") ? "all" : access[right]?.join(", ") || "none"}</b></dd>`)}
      ${access.link?.length > 0 && html`<dt>Run the links to the datacenters</dt><dd data-right="link"><b>${access.link.join(", ")}</b></dd>`}
      <dt>Drain hosts, set circuit breakers, break locks, change the cluster</dt><dd><b>no</b></dd>
    </dl>`;
  return html`
    <h1 tabindex="-1">Your permissions</h1>
    <section class="card" aria-label="Your permissions">
      ${access.tokens ? html`<p>You are logged in as <b>${access.client}</b>.</p>` : html`<p>This registry does not require a token.</p>`}
      ${pageRefusal() ? html`<p>This page cannot change anything: ${pageRefusal()}</p>` : may}
      ${access.tokens && !access.admin && html`<p class="dim">For more permissions, ask the operator of this registry.</p>`}
    </section>
    ${access.tokens && html`
      <section aria-label="Another token">
        <h2>Use another token</h2>
        ${!hasToken() && html`<p>Your browser logged you in with a client certificate or a saved password. To log out, close the browser.</p>`}
        <${TokenForm} label="Use this token" />
      </section>`}`;
}
