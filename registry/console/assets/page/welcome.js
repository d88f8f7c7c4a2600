// An empty registry: how to register the first service, and what comes next.

import { here } from "./api.js";
import { Copyable } from "./copy.js";
import { html } from "./dom.js";
import { link } from "./router.js";
import { session } from "./session.js";

const FIRST = { name: "my-service", host: "my-service-1", port: 8500, ttl_seconds: 0 };

function command() {
  const token = session.access?.tokens ? ' --header "Authorization: Bearer $TOKEN"' : "";
  return `curl${token} ${here("register").href} -d '${JSON.stringify(FIRST)}'`;
}

export const Welcome = () => html`
  <section class="card" aria-label="First steps">
    <h2>Register the first service</h2>
    <p>Type this in a terminal, and the service appears here at once:</p>
    <${Copyable} text=${command()} />
    <p>Or <a href=${link(["register"])}>fill in a form</a>.</p>
    <p class="dim">This one stays until you remove it. Later, let your services register themselves when they start. They stay listed while they send heartbeats or pass a
      health check; without either they expire, by default after 5 minutes. The <a href="docs">API reference</a> lists all requests.</p>
  </section>
  <section class="card" aria-label="Demo">
    <h2>Or look at a running shop first</h2>
    <p>This command starts a cluster of its own on your machine, with a small shop that you can break. If <code>registry dev</code> is running, stop it first.</p>
    <${Copyable} text="registry dev --demo" />
  </section>`;
