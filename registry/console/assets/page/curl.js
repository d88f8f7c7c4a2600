// The curl line that does what the page does.

import { here } from "./api.js";
import { HIDDEN } from "./dom.js";
import { session } from "./session.js";

// One word of a POSIX shell, whatever the text contains.
export const word = (text) => `'${text.replaceAll("'", "'\\''")}'`;

const escaped = (text) => Array.from({ length: text.length }, (_, at) => `\\u${text.charCodeAt(at).toString(16).padStart(4, "0")}`).join("");

// What cannot be seen is written as JSON escapes, so what is copied is what is shown.
const json = (value) => JSON.stringify(value).replace(HIDDEN, (found, useful) => useful ?? escaped(found));

export function curl(method, path, body) {
  const token = session.access?.tokens ? ' --header "Authorization: Bearer $TOKEN"' : "";
  return `curl -X ${method}${token} ${word(here(path).href)}${body === undefined ? "" : ` -d ${word(json(body))}`}`;
}
