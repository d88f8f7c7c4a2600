// Reads and writes one key through /v1/kv. Every write is a compare-and-set.

import { ask, path, Refused } from "./api.js";

// A browser resolves dots in a path before it sends the request, which would then reach another key or route.
export const nameTrouble = (name) =>
  /^\/|\/\/|(^|\/)\.\.?(\/|$)/.test(name)
    ? "A key cannot begin with a slash, contain //, or have . or .. as a part."
    : "";

function keyPath(name) {
  if (nameTrouble(name)) throw new Error(nameTrouble(name));
  return path("v1", "kv", ...name.split("/"));
}

function textOf(bytes) {
  try {
    return bytes.includes(0) ? null : new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return null;
  }
}

export const ABSENT = { index: "0", flags: "0" };
const UNSURE = ["outcome_unknown", "internal_error"];

// Returns ABSENT, or { bytes, text, index, flags, holder }. A binary value's text is null.
export async function readKey(name) {
  try {
    const { body, json } = await ask(keyPath(name));
    const bytes = Uint8Array.from(atob(body[0].Value ?? ""), (char) => char.charCodeAt(0));
    const digits = (field) => json.match(`"${field}":\\s*(\\d+)`)[1]; // JSON.parse rounds numbers of 64 bits
    return {
      bytes,
      text: textOf(bytes),
      index: digits("ModifyIndex"),
      flags: digits("Flags"),
      holder: body[0].Session,
    };
  } catch (error) {
    // The 404 for an unknown token has a code, and a proxy's 404 has no index.
    if (error.status === 404 && !error.code && error.headers.has("X-Consul-Index")) return ABSENT;
    throw error;
  }
}

// Replaces `base` with the text, or deletes it if there is no text. If the key has another value by now, the error has it
// as `current`. The error's status is 0 if the write may have taken effect.
export async function writeKey(name, base, text) {
  const options = text === undefined ? { method: "DELETE" } : { method: "PUT", body: new Blob([text]) };
  let failure = new Error(base.bytes ? "the key has changed since you opened it" : "this key exists already");
  const unknown = (why) => new Refused(0, { detail: `${why}. It is safe to try again` });
  try {
    if ((await ask(`${keyPath(name)}?cas=${base.index}&flags=${base.flags}`, options)).body === true) return;
  } catch (error) {
    const isLost = error.code ? UNSURE.includes(error.code) : error.status < 400 || error.status >= 500;
    if (!isLost) throw error;
    failure = unknown(error.message);
  }
  // Even "false" may follow our own write: browsers and proxies repeat a request whose answer was lost.
  const current = await readKey(name).catch((error) => Promise.reject(unknown(error.message)));
  if (current.text !== text) throw Object.assign(failure, current.index !== base.index && { current });
}
