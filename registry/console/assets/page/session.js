// What the person at this page may do, from GET /access. Without tokens nobody logs in.

import { Refused, ask, hasToken, keepToken, onUnknownToken, reloadWithoutToken, withToken } from "./api.js";
import { HIDDEN, useListener } from "./dom.js";
import { announceLogout, expiresEarly, hasLogin, isLoggedOut, keepLogin, leaveFor, loginByPopup, person, usualIssuer } from "./person.js";
import { plainName } from "./remotenames.js";

// state: "asking", "in", "out" (a token is needed), "unreachable"
// issuers: where people can log in; null until the login page needs them
export const session = { state: "asking", access: null, trouble: "", issuers: null };
const listeners = new Set();
const RETRY_MS = 3_000;
let wasIn = false;

function become(changes) {
  Object.assign(session, changes);
  for (const listener of listeners) listener({});
}

export function useSession() {
  useListener(listeners);
  return session;
}

const pause = (ms) => new Promise((done) => setTimeout(done, ms));
const changed = () => new Promise((done) => {
  const once = () => {
    listeners.delete(once);
    done();
  };
  listeners.add(once);
});

// Returns as soon as the registry has let this person in.
export async function entered() {
  const hadToken = hasToken();
  // Without the token of this tab, the browser may still have a login of its own.
  if (!await look() && session.state === "out" && hadToken) await look();
  while (session.state !== "in") {
    if (session.state !== "out") await pause(RETRY_MS).then(look);
    else await (session.issuers ? changed() : offerLogins());
  }
  wasIn = true;
}

// A browser that has logged in before goes straight to its issuer, unless there is a refusal to show.
async function offerLogins() {
  const issuers = await ask("access/login").then(({ body }) => body.issuers, ({ status }) => status && status < 500 ? [] : null);
  if (!issuers) return pause(RETRY_MS); // only an older replica's refusal means that there are none
  const usual = !session.trouble && usualIssuer(issuers);
  if (usual) await leaveFor(usual).then(() => pause(RETRY_MS), (error) => become({ trouble: error.message }));
  become({ issuers });
}

async function look() {
  try {
    const { body } = await ask("access");
    become({ state: "in", access: body, trouble: "" });
  } catch (error) {
    if (!error.isUnknown) become({ state: "unreachable", trouble: error.message });
  }
  return session.state === "in";
}

// A stream ends when its token may see other services. What the former rights have shown must not stay in memory.
export async function reloadIfRightsChanged() {
  const answer = session.access?.tokens && await ask("access").catch(() => null);
  if (answer) takeAccess(answer.body);
}
person.onRenewed = reloadIfRightsChanged; // the new token may have other groups

// A person who may only see more than before keeps their form.
function takeAccess(access) {
  const { client, discover } = session.access;
  const seesMore = hasLogin() && maySeeAny() && discover.every((pattern) => covers(access.discover, pattern));
  if (access.client !== client || !(seesMore || String(access.discover) === String(discover))) location.reload();
  else become({ access });
}

// A pasted token often comes with other text: the name of a header or a variable, "Bearer", quotes, line ends.
const MADE = /srt_(?:keys_|cluster_)?[\w-]{43}(?![\w-])/; // by `registry token create`
export function tokenIn(typed) {
  const made = MADE.exec(typed);
  if (made) return made[0];
  const text = typed.replace(HIDDEN, "").trim().replace(/^(authorization|x-registry-token):\s*/i, "").replace(/^(bearer|token):?\s+/i, "");
  return text.replace(/^["'\s]+|["'\s]+$/g, "");
}

// A replica may not know a new token yet. A later try finds it caught up, or reaches another one.
const accessOf = (token, retries = 3) => ask("access", { headers: withToken(token) }).catch((error) => {
  if (!["token_unconfirmed", "keys_missing"].includes(error.code) || !retries) throw error;
  return pause(1_000).then(() => accessOf(token, retries - 1));
});

// Throws Refused if the login fails; the session is then unchanged.
export async function logIn(typed) {
  const token = tokenIn(typed);
  if (!token) throw new Refused(0, { detail: "this text contains no token" });
  if (/\s/.test(token)) throw new Refused(0, { detail: "a token cannot contain spaces" });
  const { body } = await accessOf(token);
  keepLogin(null);
  keepToken(token);
  if (wasIn) location.reload(); // what the former login has shown must not stay in memory
  else become({ state: "in", access: body, trouble: "" });
}

// Throws if the login fails; the session is then unchanged.
export async function logInAgain(issuer) {
  const login = await loginByPopup(issuer);
  const { body } = await accessOf(login.token);
  keepLogin(login);
  takeAccess(body);
}

export function logOut() {
  announceLogout();
  leave();
}
for (const event of ["storage", "pageshow"]) addEventListener(event, () => isLoggedOut() && leave());

// Nothing that the token has shown stays in this tab: neither in memory nor in the address.
function leave() {
  keepLogin(null);
  history.replaceState(null, "", "#/");
  reloadWithoutToken();
}

onUnknownToken((refused) => {
  if (wasIn && expiresEarly(refused)) return;
  const isTold = hasToken() || (wasIn && refused.code === "unknown_token");
  const trouble = isTold ? refused.message : session.trouble || history.state?.trouble || "";
  keepLogin(null);
  keepToken("");
  history.replaceState(wasIn ? { trouble } : null, "");
  if (wasIn) reloadWithoutToken(); // what the token has shown must not stay in memory
  else become({ state: "out", access: null, trouble });
});

export const covers = (patterns, name) => patterns.some((p) => p === name || (p.endsWith("*") && name.startsWith(p.slice(0, -1))));

// may("register", "shop"), may("discover", "*"), may("admin"). Rights for shop@west go by shop.
export function may(right, service = "*") {
  const access = session.access;
  if (!access) return false;
  return access.admin || (right !== "admin" && covers(access[right] ?? [], plainName(service)));
}

export const maySeeAny = () => session.access.admin || session.access.discover.length > 0;

// Why this page cannot change anything; empty if it can.
export const pageRefusal = () => session.access?.page_writes ?? "";
