// The frame of the console: who is logged in, which view the address selects, and whether the data is up to date.

import { Access, ChooseService, Who } from "./access.js";
import { catalog, useCatalog } from "./catalog.js";
import { cluster, useCluster } from "./cluster.js";
import { Dialogs } from "./dialog.js";
import { html, render, useEffect, useLayoutEffect, useRef, visible } from "./dom.js";
import { Instance } from "./instance.js";
import { Login } from "./login.js";
import { Machine } from "./machine.js";
import { Machines } from "./machines.js";
import { MapPage } from "./map.js";
import { outages } from "./outages.js";
import { Overview } from "./overview.js";
import { Register } from "./register.js";
import { Replica } from "./replica.js";
import { formerScrollY, link, replace, route, useRoute } from "./router.js";
import { Service } from "./service.js";
import { Services } from "./services.js";
import { entered, may, pageRefusal, session, useSession } from "./session.js";
import { plural } from "./words.js";

const RETRY_MS = 3_000;

// The first part of the address selects a view; further parts select a service, an instance, a machine or a replica.
const VIEWS = {
  "": () => html`<${Overview} />`,
  services: ([, name, id], query) =>
    id ? html`<${Instance} key=${id} name=${name} id=${id} />`
      : name ? html`<${Service} key=${name} name=${name} query=${query} />` : html`<${Services} query=${query} />`,
  map: ([, name]) => html`<${MapPage} name=${name} />`,
  machines: ([, name], query) => name ? html`<${Machine} key=${name} name=${name} />` : html`<${Machines} query=${query} />`,
  register: (_, query) => html`<${Register} query=${query} />`,
  access: () => html`<${Access} />`,
  replicas: ([, id]) => id ? html`<${Replica} key=${id} id=${id} />` : html`<${Overview} />`,
};

const TITLES = new Map([["services", "Services"], ["map", "Map"], ["machines", "Machines"], ["register", "Register an instance"], ["access", "Your permissions"]]);

// Tells tabs, bookmarks and the entries of the back button apart: "shop-7 · shop · service-registry".
// Outages come first, so that a tab in the background shows them.
function titleOf([view, ...names]) {
  const down = catalog.downCount();
  const alarm = down > 0 && `🔴 ${down === 1 && !outages.moreDown ? `${catalog.down()[0].service_name} is` : `${plural(down, "service")} are`} down`;
  const own = names.length ? names.reverse() : [TITLES.get(view)];
  return visible([alarm, ...own, "service-registry"].filter(Boolean).join(" · "));
}

// The query of GET /events for the services to follow: those in the page's address, or else all that the token may see.
// null if the token names no service that we could ask for: it has only patterns such as web-*, or nothing.
function followed() {
  if (location.search) return location.search;
  if (may("discover")) return "";
  const names = session.access.discover.filter((pattern) => !pattern.endsWith("*"));
  return names.length ? `?${new URLSearchParams(names.map((name) => ["service", name]))}` : null;
}

function Search() {
  const field = useRef(null);
  const { query } = useRoute();
  useEffect(() => {
    const pressed = (event) => {
      if (event.key !== "/" || /^(input|textarea|select)$/i.test(document.activeElement?.tagName)) return;
      event.preventDefault();
      field.current.focus();
    };
    document.addEventListener("keydown", pressed);
    return () => document.removeEventListener("keydown", pressed);
  }, []);
  const typed = (event) => {
    const { parts, query: now } = route();
    const next = { ...Object.fromEntries(now), text: event.target.value };
    if (parts[0] === "services" && parts.length === 1) replace(["services"], next);
    else if (event.target.value) location.hash = link(["services"], { text: event.target.value });
  };
  return html`
    <input id="search" ref=${field} type="search" aria-label="Search services and instances" placeholder="Search   ( / )"
      autocomplete="off" spellcheck="false" value=${query.get("text") ?? ""} onInput=${typed} />`;
}

function Header() {
  const { parts } = useRoute();
  useCatalog();
  const { isLive } = catalog.picture;
  const title = titleOf(parts), down = catalog.downCount();
  useLayoutEffect(() => { document.title = title; }, [title]);
  const tab = (place, text) => html`
    <a href=${link(place ? [place] : [])} aria-current=${(parts[0] ?? "") === place ? "page" : undefined}>${text}</a>`;
  return html`
    <header>
      <a class="skip" href="#main" onClick=${(event) => { event.preventDefault(); document.getElementById("main").focus(); }}>Skip to the content</a>
      <a class="brand" href=${link([])}>service-registry${cluster.state ? html` <small>${cluster.state.node_id}</small>` : ""}</a>
      <nav aria-label="Views">${tab("", "Overview")}${tab("services", "Services")}${tab("map", "Map")}${tab("machines", "Machines")}<a href="docs">API</a></nav>
      <${Search} />
      ${catalog.isFollowing && html`<span id="live" data-state=${isLive ? "on" : "off"}>${isLive ? "live" : "not connected"}</span>`}
      ${down > 0 && html`<a class="mark" data-level="down" href=${link(["services"], { level: "bad" })}>${down.toLocaleString("en")} down</a>`}
      <${Who} />
    </header>`;
}

// Warnings above every view that its data may be out of date or incomplete.
function Freshness() {
  const { picture, tooMany } = useCatalog();
  useCluster();
  const told = [];
  if (cluster.trouble) told.push(cluster.trouble);
  if (picture.ageMs) told.push(`This data may be ${Math.round(picture.ageMs / 1000)} s out of date: the replica has lost contact with the leader, or lags behind it.`);
  if (picture.isRefused) told.push(`Your token may not list these services: ${picture.trouble}.`);
  else if (!picture.isLive && (picture.trouble || picture.isKnown)) {
    const when = picture.isKnown ? ` This page shows the state at ${new Date(picture.heardAt).toLocaleTimeString()}.` : "";
    told.push(`No live connection to this replica${picture.trouble ? ` (${picture.trouble})` : ""}; reconnecting.${when}`);
  }
  if (tooMany) told.push(`${plural(tooMany, "instance")} are registered, more than this page can hold. To see one service, open /?service=NAME.`);
  if (catalog.query === null) told.push(html`<${ChooseService} patterns=${session.access.discover} />`);
  if (picture.doubt) told.push(`${picture.doubt}.`);
  return html`<ul id="freshness" role="status">${told.map((text) => html`<li>${text}</li>`)}</ul>`;
}

function View() {
  const { parts, query } = useRoute();
  const place = parts.join("/");
  const isFirst = useRef(true);
  useEffect(() => {
    if (!isFirst.current) {
      scrollTo(0, formerScrollY());
      // Focus the heading so that a screen reader announces the new view, unless the user is typing a search.
      if (document.activeElement?.id !== "search") document.querySelector("#main h1")?.focus({ preventScroll: true });
    }
    isFirst.current = false;
  }, [place]);
  const draw = VIEWS[parts[0] ?? ""] ?? (() => html`<h1 tabindex="-1">Page not found</h1><p><a href=${link([])}>Back to the overview</a></p>`);
  return html`<main id="main" tabindex="-1">${draw(parts, query)}</main>`;
}

function App() {
  const { state, trouble } = useSession();
  if (state === "out") return html`<${Login} />`;
  if (state !== "in") return html`
    <main id="main"><p role="status">${state === "asking" ? "Connecting to this replica …" : `No connection: ${trouble}. Trying again …`}</p></main>`;
  return html`
    <${Header} />
    <${Freshness} />
    ${pageRefusal() && html`<p id="read-only" class="dim">Read-only: ${pageRefusal()}</p>`}
    <${View} />
    <${Dialogs} />`;
}

export async function start(element) {
  render(html`<${App} />`, element);
  await entered();
  const query = followed();
  cluster.follow();
  while (!await catalog.follow(query).then(() => true, () => false)) await new Promise((done) => setTimeout(done, RETRY_MS));
}
