// Asks a person to log in again, above whatever the page shows. Forms and dialogs below it stay as they are.

import { html, useEffect, useRef, useState } from "./dom.js";
import { useExpired } from "./person.js";
import { logInAgain, logOut } from "./session.js";

function Expired({ expired }) {
  const box = useRef(null);
  const [trouble, setTrouble] = useState("");
  useEffect(() => box.current.showModal(), [expired]);
  const again = () => logInAgain(expired.issuer).catch((error) => setTrouble(`Not logged in: ${error.message}`));
  return html`
    <p class="banner" id="expired-banner" role="status"><b>Your login has expired.</b> This page is no longer updated.${" "}
      <button type="button" onClick=${() => box.current.showModal()}>Log in …</button></p>
    <dialog ref=${box} id="expired" aria-labelledby="expired-title">
      <form method="dialog">
        <h2 id="expired-title">Your login has expired</h2>
        <p>Log in again in a separate window. What you have typed here stays.</p>
        ${expired.trouble && !trouble && html`<p class="dim">It was not renewed, because ${expired.trouble}.</p>`}
        ${trouble && html`<p class="refused" role="alert">${trouble}</p>`}
        <div class="buttons">
          <button type="button" onClick=${logOut}>Log out</button>
          <button>Not now</button>
          <button type="button" class="main" autofocus onClick=${again}>Log in</button>
        </div>
      </form>
    </dialog>`;
}

export function ExpiredLogin() {
  const expired = useExpired();
  return expired && html`<${Expired} expired=${expired} />`;
}
