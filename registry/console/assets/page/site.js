// Where an instance answers a browser. Only its registered host and port become a link: whatever else a service says of itself
// stays text.

import { address } from "../stream.js";

// What people write into metadata. It decides about the link if the replica names no scheme.
const SAYS = {
  scheme: { http: "http", https: "https" },
  protocol: { http: "http", https: "https" },
  secure: { true: "https", false: "http" },
  tls: { true: "https" },
  ssl: { true: "https" },
};

function scheme({ scheme: found, metadata = {}, checks = [], check, health_endpoint: endpoint }) {
  if (found) return found;
  for (const [key, value] of Object.entries(metadata)) {
    const said = SAYS[key.toLowerCase()]?.[String(value).toLowerCase()];
    if (said) return said;
  }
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
