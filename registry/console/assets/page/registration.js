// From the fields of the form to the body of POST /register.

import { LABELS } from "./words.js";

const pause = /[,\n]/;

// Raises { field, message }.
function metadataIn(text) {
  if (text.trim().startsWith("{")) {
    try {
      return JSON.parse(text);
    } catch (error) {
      throw Object.assign(error, { field: "metadata", message: `this is not valid JSON: ${error.message}` });
    }
  }
  const found = {};
  for (const line of text.split("\n").filter((one) => one.trim())) {
    const [, key, value] = /^\s*([^=]*?)\s*=(.*)$/.exec(line) ?? [];
    if (!key) throw Object.assign(new Error(`write KEY=VALUE, one per line, not "${line.trim()}"`), { field: "metadata" });
    found[key] = value.trim();
  }
  return found;
}

const CHECKS = {
  none: () => ({}),
  http: ({ path }) => ({ health_endpoint: path.trim() || "/health" }),
  tcp: () => ({ check: { kind: "tcp" } }),
  grpc: ({ path }) => ({ check: { kind: "grpc", ...(path.trim() && { path: path.trim() }) } }),
};

export function bodyOf(form) {
  const body = { name: form.name.trim(), host: form.host.trim(), port: form.port.trim() };
  if (/^\d+$/.test(body.port)) body.port = Number(body.port);
  Object.assign(body, CHECKS[form.check](form));
  if (form.stays === "forever") body.ttl_seconds = 0;
  else if (form.ttl.trim()) body.ttl_seconds = /^\d+$/.test(form.ttl.trim()) ? Number(form.ttl) : form.ttl.trim();
  for (const field of ["service_id", ...LABELS]) if (form[field].trim()) body[field] = form[field].trim();
  if (form.weight.trim()) body.weight = /^\d+$/.test(form.weight.trim()) ? Number(form.weight) : form.weight.trim();
  const tags = form.tags.split(pause).map((tag) => tag.trim()).filter(Boolean);
  if (tags.length) body.tags = tags;
  const metadata = metadataIn(form.metadata);
  if (Object.keys(metadata).length) body.metadata = metadata;
  return body;
}

// The field of the form that an error of the registry names.
export function fieldOf(named = "") {
  const [first, second] = named.split(".");
  if (first === "ttl_seconds") return "ttl";
  if (first === "health_endpoint" || named === "check.path") return "path";
  return first === "check" && second ? "check" : first;
}

// Says how long the instance will stay. This matters because nothing sends heartbeats for an instance that was registered by hand.
export function future({ check, stays, ttl }) {
  const after = ttl.trim() ? `after ${ttl.trim()}${/^\d+$/.test(ttl.trim()) ? " s" : ""}` : "after 5 minutes (by default)";
  if (stays === "forever") {
    return check === "none"
      ? "The instance stays until it is deregistered. It has no health check, so it receives calls even when it is down."
      : "The instance stays until it is deregistered. While its check fails, it receives no calls.";
  }
  return check === "none"
    ? `The instance expires ${after} unless something sends heartbeats for it. If nothing will, choose a health check, or set Expires to "never".`
    : `The instance stays while its check passes. It expires ${after} without a passing check, and comes back when the check passes again.`;
}
