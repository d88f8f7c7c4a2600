// From the fields of the form to the body of POST /register.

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
    if (!key) throw Object.assign(new Error(`write KEY=VALUE, one in each line, not "${line.trim()}"`), { field: "metadata" });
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
  for (const field of ["service_id", "zone", "version"]) if (form[field].trim()) body[field] = form[field].trim();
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

// What will become of it, since nobody sends heartbeats for what a person registers.
export function future({ check, stays, ttl }) {
  const after = ttl.trim() ? `after ${ttl.trim()}${/^\d+$/.test(ttl.trim()) ? " s" : ""}` : "after 5 minutes (the usual setting)";
  if (stays === "forever") {
    return check === "none"
      ? "It stays until somebody deregisters it. Nothing checks it, so callers get it even if it does not answer."
      : "It stays until somebody deregisters it. While its check fails, callers do not get it.";
  }
  return check === "none"
    ? `It leaves ${after} unless something sends heartbeats for it. If nothing will, choose a check, or let it stay for ever.`
    : `It stays while its check passes. If no check passes for that long, it leaves ${after}, and comes back when one passes again.`;
}
