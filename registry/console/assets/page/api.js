// Requests to this replica, with the token of this tab.

const DEADLINE_MS = 15_000; // the replica answers within request_deadline_seconds, by default 5
const MAX_TURNS = 4;
const MAX_RETRY_S = 5;
const KEPT = "service-registry-token";

// Browsers refuse relative addresses if the page's own address contains a password.
export const here = (path) => new URL(path, location.origin + location.pathname);

export class Refused extends Error {
  constructor(status, told) {
    super(told.detail ?? told.title ?? `HTTP ${status}`);
    const isUnknown = status === 401 || told.code === "token_required" || told.code === "unknown_token";
    Object.assign(this, { status, code: told.code ?? "", told, isUnknown });
  }
}

// The token in an address such as http://me:TOKEN@host/. The browser itself would send it only after a refusal that opens its dialog.
function addressed() {
  const { username, password } = new URL(document.baseURI);
  try {
    return decodeURIComponent(password || username);
  } catch { // a lone %
    return password || username;
  }
}

// sessionStorage belongs to this tab. An empty token there means logged out. If the browser forbids storage, a reload loses the token.
let token = "";
try {
  token = sessionStorage.getItem(KEPT) ?? addressed();
} catch {
  token = addressed();
}

export function keepToken(text) {
  token = text;
  try {
    sessionStorage.setItem(KEPT, text);
  } catch { /* kept in memory */ }
}
export const hasToken = () => Boolean(token);

// The page's timers run on until the reload is done, or for good if the person cancels it. So it stops sending: the
// replica would report requests without the token as those of a client that is locked out.
let hasLeft = false;
export function reloadWithoutToken() {
  keepToken("");
  hasLeft = true;
  location.reload();
}

// The header Authorization stays free for a proxy with a login of its own. Headers hold bytes, so other letters go as UTF-8.
const TOKEN = "X-Registry-Token";
export const withToken = (text) => ({ [TOKEN]: String.fromCharCode(...new TextEncoder().encode(text)) });

let whenUnknown = () => {};
export const onUnknownToken = (listener) => { whenUnknown = listener; };

// Runs before each request with this tab's token. It may replace the token, or throw Refused.
let prepare = async () => {};
export const onRequest = (hook) => { prepare = hook; };

// Like fetch(). The header tells the registry that no dialog of the browser should ask for a password.
export async function request(path, { headers = {}, ...options } = {}) {
  if (!(TOKEN in headers)) {
    await prepare(options.method ?? "GET");
    if (hasLeft) throw new Refused(403, { code: "logged_out", detail: "you are logged out; reload this page" });
  }
  const sent = token;
  const own = { "X-Registry-Page": "1", ...(sent && withToken(sent)) };
  const answer = await fetch(here(path), { cache: "no-store", ...options, headers: { ...own, ...headers } });
  if (answer.status === 401 || answer.status === 403) {
    const refused = await refusal(answer.clone());
    // The user may have switched to another token since the request was sent.
    if (refused.isUnknown && sent === token && !hasLeft && !(TOKEN in headers)) whenUnknown(refused);
  }
  return answer;
}

export async function refusal(answer) {
  const code = answer.headers.get("X-Registry-Code"); // only Consul's routes have it; their errors are plain text
  const told = code ? answer.text().then((detail) => ({ code, detail })) : answer.json();
  const refused = new Refused(answer.status, await told.catch(() => ({ code }))); // a proxy's errors are no JSON
  refused.headers = answer.headers;
  refused.retryAfterS = Math.min(Number(answer.headers.get("Retry-After")) || 1, MAX_RETRY_S);
  return refused;
}

const pause = (seconds) => new Promise((done) => setTimeout(done, seconds * 1_000));

// Returns the answer's body, its unparsed text and its headers: const { body, json, headers } = await ask("cluster").
// A token may have a rate limit. A request over the limit had no effect, so it is retried.
export async function ask(path, options) {
  for (let turn = 1; ; turn += 1) {
    try {
      return await once(path, options);
    } catch (error) {
      if (error.status !== 429 || turn === MAX_TURNS) throw error;
      await pause(error.retryAfterS + Math.random());
    }
  }
}

async function once(path, { method = "GET", body, headers } = {}) {
  const options = { method, headers, signal: AbortSignal.timeout(DEADLINE_MS) };
  if (body !== undefined) options.body = body instanceof Blob ? body : JSON.stringify(body);
  let answer;
  try {
    answer = await request(path, options);
  } catch (error) {
    if (error instanceof Refused) throw error;
    const why = error.name === "TimeoutError" ? "this replica did not respond in time" : "this replica cannot be reached";
    throw new Refused(0, { detail: method === "GET" ? why : `${why}; the change may or may not have been made` });
  }
  if (!answer.ok) throw await refusal(answer);
  const json = answer.text(), told = await json.then(JSON.parse).catch(() => null);
  if (told === null) throw new Refused(answer.status, { detail: "the response did not come from the registry; a proxy may have sent it" });
  return { body: told, json: await json, headers: answer.headers };
}

export const path = (...parts) => parts.map(encodeURIComponent).join("/");
