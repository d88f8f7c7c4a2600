// A person's login at an issuer: how this tab gets it, keeps it and renews it.
//
// The tokens stay in this tab's sessionStorage. Other tabs learn only the issuer's name, and get tokens of their own
// from the issuer, which knows the browser. A tab that shows data never leaves for the issuer, as it may hold a form:
// it logs in again through a popup.

import { here, keepToken, onRequest, Refused } from "./api.js";
import { useListener } from "./dom.js";
import * as oidc from "./oidc.js";

const LOGIN = "service-registry-login";
const ATTEMPT = "service-registry-attempt";
const LAST_ISSUER = "service-registry-issuer";
const LAST_LOGOUT = "service-registry-logout";
const POPUP = "popup."; // begins the state of a login in a popup
const MARGIN_MS = 2_000; // a token is not sent in its last moments, as it could expire on the way
const RETRY_MS = 5_000;

// If the browser forbids storage, there is no stored value, and a write returns false.
function stored(area, key) {
  try {
    return JSON.parse(window[area].getItem(key));
  } catch {
    return null;
  }
}

function store(area, key, value) {
  try {
    if (value) window[area].setItem(key, JSON.stringify(value));
    else window[area].removeItem(key);
    return true;
  } catch {
    return false;
  }
}

let login = stored("sessionStorage", LOGIN);
let renewing = null;
let retryAt = 0;
let trouble = ""; // why the last renewal failed

// expired: null, or { issuer, trouble } while the person must log in again. Each refused write replaces the object.
export const person = { expired: null, onRenewed: () => {} };
export const expiryListeners = new Set();
const tabs = new BroadcastChannel(`service-registry ${location.pathname}`);

export function useExpired() {
  useListener(expiryListeners);
  return person.expired;
}

function setExpired(expired) {
  if (expired === person.expired) return;
  person.expired = expired;
  for (const listener of expiryListeners) listener({});
}

// null ends the login of this tab.
export function keepLogin(next) {
  const { tab = next && crypto.randomUUID(), logout = stored("localStorage", LAST_LOGOUT) } = login ?? {};
  login = next && { ...next, tab, logout };
  trouble = "";
  store("sessionStorage", LOGIN, login);
  if (!next) return;
  keepToken(next.token);
  store("localStorage", LAST_ISSUER, next.issuer.name);
  setExpired(null);
}

export const hasLogin = () => Boolean(login);
export const isLoggedOut = () => Boolean(login) && login.logout !== stored("localStorage", LAST_LOGOUT);

// A person logs out of all tabs, also of those that show another page now. A pasted token belongs to one tab.
export function announceLogout() {
  store("localStorage", LAST_ISSUER, null);
  if (login) store("localStorage", LAST_LOGOUT, Math.random());
}

// False in a duplicate of a tab. It has a copy of the refresh token, and many issuers end a login whose refresh token
// is used twice. After a reload, the former page may hold the lock for a moment.
const ownsLogin = () =>
  new Promise((tell) => {
    const hold = () => new Promise(() => tell(true));
    navigator.locks.request(login.tab, { signal: AbortSignal.timeout(1_000) }, hold).catch(() => tell(false));
  });

const ageMs = () => (Date.now() < login.issuedAt ? Infinity : Date.now() - login.issuedAt);
const isOver = () => Boolean(login) && ageMs() >= login.lifeMs - MARGIN_MS;

// Some issuers date their tokens back, so a token can expire early. False if this cannot explain the refusal.
export function expiresEarly(refused) {
  if (!login || !refused.message.includes("(claim exp)") || ageMs() < 2 * RETRY_MS) return false;
  login.lifeMs = 0;
  return true;
}

async function renew(former) {
  try {
    const next = await oidc.renew(former);
    if (login !== former) return;
    keepLogin(next);
    person.onRenewed();
  } catch (error) {
    if (login !== former) return;
    if (!(error instanceof oidc.Unreachable)) former.refreshToken = "";
    trouble = error.message;
    retryAt = Date.now() + RETRY_MS;
  }
}

// The console asks something every few seconds, so its requests drive the renewal. No expired token is sent: the
// replica would report it as a client that is locked out.
async function refresh() {
  if (login?.refreshToken && ageMs() > login.lifeMs / 2 && Date.now() >= retryAt)
    renewing ??= renew(login).finally(() => {
      renewing = null;
    });
  if (isOver() && !person.expired) await renewing;
}

onRequest(async (method) => {
  await refresh();
  if (!isOver()) return;
  if (!person.expired || method !== "GET") setExpired({ issuer: login.issuer, trouble });
  throw new Refused(403, { code: "login_expired", detail: "your login has expired" });
});

// Leaves this page for the issuer, which sends the browser back to finishLogin().
export async function leaveFor(issuer) {
  const attempt = await oidc.begin(issuer);
  if (!store("sessionStorage", ATTEMPT, { ...attempt, asked: location.search + location.hash }))
    throw new Error("this browser does not let the page store anything");
  location.assign(attempt.url);
}

// The issuer at which this browser has logged in before. None if this tab has left for an issuer and come back without
// a response: the issuer may be broken, and the person may want to paste a token.
export const usualIssuer = (issuers) =>
  !stored("sessionStorage", ATTEMPT) && issuers.find(({ name }) => name === stored("localStorage", LAST_ISSUER));

// Returns false if this page only takes an issuer's response, and is about to close or reload.
export async function finishLogin() {
  const response = new URLSearchParams(location.search);
  const state = response.get("state");
  if (state === null || !(response.has("code") || response.has("error"))) {
    const isForeign = login && (isLoggedOut() || !(await ownsLogin()));
    if (!isForeign) await refresh();
    if (isForeign || isOver()) {
      keepLogin(null);
      keepToken("");
    }
    return true;
  }
  if (state.startsWith(POPUP)) {
    tabs.postMessage({ state, search: location.search });
    document.body.textContent = "You can close this window.";
    close();
    return false;
  }
  const attempt = stored("sessionStorage", ATTEMPT);
  store("sessionStorage", ATTEMPT, null);
  let failure = null;
  try {
    if (attempt?.state !== state) throw new Error("the response belongs to another login (wrong state)");
    keepLogin(await oidc.finish(attempt, location.search));
  } catch (error) {
    failure = { trouble: error.message };
  }
  history.replaceState(failure, "", here(attempt?.asked ?? ""));
  location.reload(); // the views read the address when they are loaded
  return false;
}

// Call it directly from a click. Returns a login, which is not kept yet. An issuer's page can cut the popup's tie to
// this tab, so the response comes by a channel, and this tab cannot tell whether the popup was closed.
export async function loginByPopup(issuer) {
  const popup = open("", "_blank", "popup,width=520,height=720");
  if (!popup) throw new Error("the browser has blocked the window for the login");
  popup.opener = null;
  const attempt = await oidc.begin(issuer, POPUP).catch((error) => {
    popup.close();
    throw error;
  });
  popup.location = attempt.url;
  const search = await new Promise((done) =>
    tabs.addEventListener("message", ({ data }) => data.state === attempt.state && done(data.search)),
  );
  return oidc.finish(attempt, search);
}
