// The name of our own datacenter, so that production and staging do not look alike.

import { cluster } from "./cluster.js";
import { html } from "./dom.js";

const DEFAULT = "dc1";
const LOADED = document.querySelector("meta[name=datacenter]")?.content ?? "";

// The address may lead to another cluster than when the page was loaded, as after a new port forwarding.
export const ownDatacenter = () => cluster.state?.datacenter ?? LOADED;

// Empty for the default name, which tells no two clusters apart.
export const givenName = () => (ownDatacenter() === DEFAULT ? "" : ownDatacenter());

// Each given name has its own colour. Red is left out, as it means an outage.
export function datacenterStyle() {
  const hash = [...givenName()].reduce((sum, letter) => (sum * 31 + letter.charCodeAt(0)) % 65_521, 0);
  return givenName() ? { "--datacenter": `hsl(${40 + ((hash * 173) % 280)} 65% 30%)` } : {};
}

export function OwnDatacenter() {
  const hint = givenName() ? "This datacenter" : "This datacenter. SERVICE_REGISTRY_DATACENTER gives it a name.";
  return (
    ownDatacenter() &&
    html`<span id="datacenter" class=${givenName() && "named"} style=${datacenterStyle()} title=${hint}>${ownDatacenter()}</span>`
  );
}
