// What the person at this page may do, and with which login.

import { hasToken } from "./api.js";
import { html, useState } from "./dom.js";
import { TokenForm } from "./login.js";
import { link } from "./router.js";
import { logOut, pageRefusal, useSession } from "./session.js";

const RIGHTS = {
  discover: "See the instances, the history and the policy of",
  register: "Register, drain and remove instances of",
  policy: "Change the policy of",
  report: "Report calls to (programs do so, this page does not)",
};

const services = (patterns) => patterns.includes("*") ? "all services" : patterns.join(", ") || "no service";

// In the header: the name leads to what its holder may do.
export function Who() {
  const { access } = useSession();
  if (!access?.tokens) return null;
  return html`
    <span class="who"><a href=${link(["access"])} title="What you may do here">${access.client}</a>${" "}
      ${hasToken() && html`<button type="button" onClick=${logOut}>Log out</button>`}</span>`;
}

// The registry streams services by name, so somebody must name those of a pattern such as web-*.
export function ChooseService({ patterns }) {
  const [name, set] = useState("");
  const submit = (event) => {
    event.preventDefault();
    location.search = new URLSearchParams({ service: name.trim() });
  };
  if (!patterns.length) return html`Your token may see no service: its entry has no <code>discover</code>.`;
  return html`
    <form class="choose" onSubmit=${submit}>
      <label>Your token may see only ${services(patterns)}. Show the service${" "}
        <input name="service" value=${name} required autocomplete="off" spellcheck="false" autocapitalize="none"
          onInput=${(event) => set(event.target.value)} /></label>
      <button>Show</button>
    </form>`;
}

export function Access() {
  const { access } = useSession();
  const may = access.admin ? html`<p>You may do everything${access.tokens ? "" : ", as this page runs on the replica's own machine"}.</p>` : html`
    <dl class="rights">${Object.entries(RIGHTS).map(([right, words]) => html`
      <dt>${words}</dt><dd data-right=${right}><b>${services(access[right])}</b></dd>`)}
      <dt>Drain hosts, set circuit breakers, change the cluster</dt><dd><b>no</b></dd>
    </dl>`;
  const isPartly = access.tokens && access.discover.some((pattern) => pattern !== "*" && pattern.endsWith("*"));
  return html`
    <h1 tabindex="-1">What you may do</h1>
    <section class="card" aria-label="Your rights">
      ${access.tokens ? html`<p>This registry knows you as <b>${access.client}</b>.</p>` : html`<p>This registry wants no token.</p>`}
      ${pageRefusal() ? html`<p>This page cannot change anything: ${pageRefusal()}</p>` : may}
      ${access.tokens && !access.admin && html`<p class="dim">To do more, ask whoever runs this registry: the rights are in its file of tokens.</p>`}
    </section>
    ${isPartly && html`<section class="card"><${ChooseService} patterns=${access.discover} /></section>`}
    ${access.tokens && html`
      <section aria-label="Another token">
        <h2>Use another token</h2>
        ${!hasToken() && html`<p>Your browser sends this login: a certificate, or a password that it has kept. It ends when you close the browser.</p>`}
        <${TokenForm} label="Use this token" />
      </section>`}`;
}
