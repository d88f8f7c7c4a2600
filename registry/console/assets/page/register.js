// A form that registers an instance.

import { OBSTACLES } from "./actions.js";
import { ask } from "./api.js";
import { catalog, useCatalog } from "./catalog.js";
import { Copyable } from "./copy.js";
import { curl } from "./curl.js";
import { openDialog, say } from "./dialog.js";
import { html, useEffect, useRef, useState } from "./dom.js";
import { Field, Options } from "./field.js";
import { choices } from "./filter.js";
import { bodyOf, fieldOf, future } from "./registration.js";
import { isRemote } from "./remotenames.js";
import { go, link } from "./router.js";
import { LABELS, address, capitalized } from "./words.js";

const EMPTY = { name: "", host: "", port: "", check: "none", path: "", stays: "ttl", ttl: "", service_id: "", tags: "", weight: "", metadata: "" };
for (const label of LABELS) EMPTY[label] = "";
const MORE = ["service_id", "tags", ...LABELS, "weight", "metadata"];
const MAX_NAMES = 50;

const newId = () => [...crypto.getRandomValues(new Uint8Array(16))].map((byte) => byte.toString(16).padStart(2, "0")).join("");

// Service names that contain the typed text; those that begin with it come first.
function namesLike(typed) {
  const found = [...catalog.picture.services.keys()].filter((name) => name.includes(typed) && !isRemote(name));
  return found.sort((a, b) => b.startsWith(typed) - a.startsWith(typed) || (a < b ? -1 : 1)).slice(0, MAX_NAMES);
}

// Warnings about what is already registered at this address or under this id.
function replaced(body) {
  const at = address({ host: body.host.toLowerCase(), port: body.port }), told = [];
  for (const [name, instances] of catalog.picture.services) {
    const there = !instances.get(at)?.datacenter && instances.get(at);
    if (there && name !== body.name) {
      told.push(`${at} is also registered as ${name}. Both services will list this address. If this registry allows only one service per address, ${name} will lose it.`);
    } else if (there && there.service_id !== body.service_id) {
      told.push(`${at} is registered already, as ${there.service_id}. The two registrations will count as one instance, with the values of the new one.`);
    }
    if (!body.service_id) continue;
    for (const one of instances.values()) {
      if (one.service_id !== body.service_id || name !== body.name) continue;
      told.push(address(one) === at
        ? `${one.service_id} is registered at this address already. All its values will be replaced, and fields that you leave empty will be cleared.`
        : `${one.service_id} is registered at ${address(one)} now. It will move to the new address.`);
    }
  }
  return told;
}

function Suggestions({ id, of }) {
  return html`<datalist id=${id}>${of.map((value) => html`<option key=${value} value=${value} />`)}</datalist>`;
}

export function Register({ query }) {
  useCatalog();
  const [form, set] = useState(() => ({ ...EMPTY, ...Object.fromEntries([...query].filter(([field]) => field in EMPTY)) }));
  const [{ field, message, isBusy }, tell] = useState({ field: "", message: "", isBusy: false });
  const more = useRef(null), ownId = useRef(newId());
  const change = (fields) => {
    set((now) => ({ ...now, ...fields }));
    if (field in fields) tell({ field: "", message: "", isBusy: false });
  };
  const fieldset = (name, label, rest = {}) => html`
    <${Field} key=${name} name=${name} label=${label} value=${form[name]} trouble=${field === name ? message : ""}
      changed=${(text) => change({ [name]: text })} ...${rest} />`;

  useEffect(() => {
    const timer = setTimeout(() => document.getElementById(form.name ? "field-host" : "field-name").focus()); // after the heading
    return () => clearTimeout(timer);
  }, []);
  useEffect(() => {
    if (!message) return;
    if (MORE.includes(field)) more.current.open = true;
    document.getElementById(field ? `field-${field}` : "not-done")?.focus();
  }, [field, message]);

  // People enter host:port in the host field. Split it only when they leave the field, as more digits of the port may follow.
  const hostEntered = (event) => {
    const [, host, port] = /^\s*(?:\w+:\/\/)?(\[[^\]]+\]|[^:/\s]+):(\d+)\/?\s*$/.exec(event.target.value) ?? [];
    if (host) change({ host, port });
  };

  const refused = (error) => tell({ field: fieldOf(error.field ?? error.told?.field), message: error.message, isBusy: false });
  const send = async (body) => {
    tell({ field: "", message: "", isBusy: true });
    try {
      // We choose the id, so that a retry after an error does not register the instance twice.
      const { body: told } = await ask("register", { method: "POST", body: { service_id: ownId.current, ...body } });
      const odd = told.warnings?.length ? ` Warning: ${told.warnings.join("; ")}.` : "";
      say(`${body.name} is registered at ${address(body)}.${odd}`);
      go(["services", body.name, told.service_id]);
    } catch (error) {
      refused(error);
    }
  };
  const submit = (event) => {
    event.preventDefault();
    let body;
    try {
      body = bodyOf(form);
    } catch (error) {
      refused(error);
      return;
    }
    openDialog({
      title: `Register ${address(body)} as ${body.name}?`,
      body: html`
        <ul class="facts" id="dialog-facts">
          ${replaced(body).map((text) => html`<li data-level="bad">${text}</li>`)}
          <li>This address receives calls to ${body.name} immediately, unless it is drained.</li>
          <li>${future(form)}</li>
        </ul>`,
      label: "Register it",
      run: () => send(body),
    });
  };

  const obstacle = OBSTACLES.register(form.name.trim());
  let line = "";
  try {
    line = curl("POST", "register", bodyOf(form));
  } catch { /* the error is shown when the form is submitted */ }
  return html`
    <nav class="up" aria-label="Up"><a href=${link(["services"])}>Services</a></nav>
    <h1 tabindex="-1">Register an instance</h1>
    <form class="card form" onSubmit=${submit}>
      ${fieldset("name", "Service", { required: true, list: "known-names", hint: form.name.trim() && !catalog.picture.services.has(form.name.trim()) ? "This will be a new service." : "" })}
      <${Suggestions} id="known-names" of=${namesLike(form.name.trim())} />
      ${fieldset("host", "Host", { required: true, onChange: hostEntered, placeholder: "10.0.0.7", hint: "The address at which callers reach the instance." })}
      ${fieldset("port", "Port", { required: true, inputmode: "numeric", placeholder: "9000" })}
      ${fieldset("check", "Health check", { as: "select", children: Options({ of: [["none", "none"], ["http", "HTTP: a path returns 2xx"], ["tcp", "TCP: the port accepts connections"], ["grpc", "gRPC health service"]] }) })}
      ${(form.check === "http" || form.check === "grpc") && fieldset("path", form.check === "http" ? "Path of the check" : "Name of the gRPC service", { placeholder: form.check === "http" ? "/health" : "all" })}
      ${fieldset("stays", "Expires", { as: "select", children: Options({ of: [["ttl", "without heartbeats or passing checks"], ["forever", "never"]] }) })}
      ${form.stays === "ttl" && fieldset("ttl", "Expires after (TTL)", { placeholder: "300 (seconds), 10m, 1h" })}
      <p class="wide future" role="status">${future(form)}</p>
      <details ref=${more} class="wide">
        <summary>More: id, tags, ${LABELS.join(", ")}, weight, metadata</summary>
        <div class="form">
          ${fieldset("service_id", "Id", { hint: "Identifies the instance in heartbeats, such as shop-7. Random by default." })}
          ${fieldset("tags", "Tags", { placeholder: "web, blue" })}
          ${fieldset("zone", "Zone", { list: "known-zones" })}
          <${Suggestions} id="known-zones" of=${choices(catalog.picture.services).zone.values} />
          ${LABELS.filter((label) => label !== "zone").map((label) => fieldset(label, capitalized(label)))}
          ${fieldset("weight", "Weight", { inputmode: "numeric", placeholder: "1", hint: "Its relative share of the calls. With 0, it is used only if there is no other instance." })}
          ${fieldset("metadata", "Metadata", { as: "textarea", rows: 3, isWide: true, placeholder: "owner=payments\nport_admin=9001" })}
        </div>
      </details>
      ${message && !document.getElementById(`field-${field}`) && html`<p class="refused wide" id="not-done" tabindex="-1" role="alert">Not done: ${message}</p>`}
      <div class="buttons wide">
        ${obstacle && form.name.trim() && html`<p class="dim" id="register-why">${obstacle}</p>`}
        <button class="main" disabled=${isBusy || Boolean(obstacle && form.name.trim())} aria-describedby="register-why">${isBusy ? "Registering …" : "Register"}</button>
      </div>
    </form>
    ${form.name.trim() && form.host.trim() && form.port.trim() && line && html`<section aria-label="The same with curl"><h2>The same with curl</h2><${Copyable} text=${line} /></section>`}`;
}
