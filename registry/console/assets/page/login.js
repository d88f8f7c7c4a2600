// The login page, and the form for a token. The token stays in this tab: sessionStorage, and nowhere else.

import { OwnDatacenter, givenName } from "./datacenter.js";
import { html, useEffect, useRef, useState } from "./dom.js";
import { leaveFor } from "./person.js";
import { logIn, useSession } from "./session.js";

// A password manager is a better place for the token than a file or a note. It needs a user name, hence the hidden field.
export function TokenForm({ trouble: before = "", label = "Log in", isFirst = false }) {
  const [{ isBusy, trouble }, set] = useState({ isBusy: false, trouble: before });
  const field = useRef(null);
  useEffect(() => {
    if (isFirst) field.current.focus();
  }, []);
  const submit = async (event) => {
    event.preventDefault();
    set({ isBusy: true, trouble: "" });
    try {
      await logIn(field.current.value);
    } catch (error) {
      set({ isBusy: false, trouble: error.message });
      field.current.select();
    }
  };
  return html`
    <form class="card token" onSubmit=${submit}>
      <input type="text" name="username" autocomplete="username" value="service-registry" hidden readonly />
      <label for="token">Token</label>
      <input id="token" ref=${field} name="password" type="password" autocomplete="current-password" required
        aria-invalid=${Boolean(trouble)} aria-describedby="token-trouble" />
      <p id="token-trouble" class="refused" role="alert">${trouble && `Not logged in: ${trouble}`}</p>
      <button class="main" disabled=${isBusy}>${isBusy ? "Logging in …" : label}</button>
    </form>`;
}

function Issuers({ issuers, trouble: before }) {
  const [trouble, setTrouble] = useState(before);
  const first = useRef(null);
  useEffect(() => first.current.focus(), []);
  return html`
    <section class="card token" id="issuers" aria-label="Company account">
      ${issuers.map((issuer, place) => html`
        <button type="button" class="main" ref=${place ? undefined : first} onClick=${() => leaveFor(issuer).catch((error) => setTrouble(error.message))}>
          ${issuers.length > 1 ? `Log in with ${issuer.name}` : "Log in"}</button>`)}
      <p class="refused" role="alert">${trouble && `Not logged in: ${trouble}`}</p>
    </section>`;
}

export function Login() {
  const { trouble, issuers } = useSession();
  return html`
    <main id="main" class="login">
      ${givenName() && html`<p><${OwnDatacenter} /></p>`}
      ${issuers.length ? html`
        <h1>Log in with your company account</h1>
        <${Issuers} issuers=${issuers} trouble=${trouble} />
        <h2>Or paste a token</h2>
        <${TokenForm} label="Use this token" />` : html`
        <h1>This registry requires a token</h1>
        <${TokenForm} trouble=${trouble} isFirst />`}
      <p class="dim">The token is kept in this tab only, until you close it. The operator of this registry creates tokens with${" "}
        <code>registry token create</code>.</p>
    </main>`;
}
