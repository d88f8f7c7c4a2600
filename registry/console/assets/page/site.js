// Where an instance answers a browser. Only its registered host and port become a link: whatever else a service says of itself
// stays text.

import { address } from "../stream.js";

// The replica says the scheme. This only decides whether the port looks like one for browsers.
function scheme({ scheme: found, metadata = {}, checks = [], check, health_endpoint: endpoint }) {
  if (found) return found;
  if ([metadata.scheme, metadata.protocol].some((said) => /^http$/i.test(said)) || "secure" in metadata) return "http";
  if (endpoint || check) return endpoint || (check.kind ?? "http") === "http" ? "http" : null;
  const kinds = checks.map(({ kind }) => kind).filter((kind) => kind !== "reported");
  if (kinds.length && !kinds.includes("http")) return null;
  // Most services speak HTTP without saying so.
  return Object.keys(metadata).some((key) => /^(scheme|protocol)$/i.test(key)) ? null : "http";
}

// Returns a URL, or null if it has no port, or if its checks or its metadata name another protocol.
export function siteOf(instance) {
  const found = scheme(instance);
  if (!found || !instance.port) return null;
  const host = instance.host.includes(":") ? `[${instance.host}]` : instance.host.toLowerCase();
  try {
    const url = new URL(`${found}://${address(instance)}/`);
    return url.hostname === host ? url.href : null; // browsers read the host 1234 as 0.0.4.210
  } catch {
    return null;
  }
}
