// The frame of the console: who is logged in, which view the address selects, and whether the data is up to date.

import { Access, Who } from "./access.js";
import { Audit } from "./audit.js";
import { catalog, useCatalog } from "./catalog.js";
import { cluster, useCluster } from "./cluster.js";
import { OwnDatacenter, datacenterStyle, givenName } from "./datacenter.js";
import { Dialogs } from "./dialog.js";
import { html, render, useEffect, useLayoutEffect, useRef, visible } from "./dom.js";
import { ExpiredLogin } from "./expired.js";
import { Instance } from "./instance.js";
import { Keys } from "./keys.js";
import { Locks } from "./locks.js";
import { Login, TokenForm } from "./login.js";
import { Machine } from "./machine.js";
import { Machines } from "./machines.js";
import { MapPage } from "./map.js";
import { outages } from "./outages.js";
import { Overview } from "./overview.js";
import { finishLogin, hasLogin } from "./person.js";
import { Register } from "./register.js";
import { RemoteService } from "./remote.js";
import { isRemote } from "./remotenames.js";
import { Replica } from "./replica.js";
import { formerScrollY, link, replace, route, useRoute } from "./router.js";
import { Service } from "./service.js";
import { Services } from "./services.js";
import { entered, may, maySeeAny, pageRefusal, session, useSession } from "./session.js";
import { states } from "./states.js";
import { Tokens } from "./tokens.js";
import { plural, clock, some } from "./words.js";

const RETRY_MS = 3_000;

// The first part of the address selects a view; further parts select a service, an instance, a machine or a replica.
const VIEWS = {
  "": () => html`<${Overview} />`,
  services: ([, name, id], query) =>
    id ? html`<${Instance} key=${id} name=${name} id=${id} />`
      : name ? html`<${isRemote(name) ? RemoteService : Service} key=${name} name=${name} query=${query} />` : html`<${Services} query=${query} />`,
  map: ([, name], query) => html`<${MapPage} name=${name} query=${query} />`,
  machines: ([, name], query) => name ? html`<${Machine} key=${name} name=${name} />` : html`<${Machines} query=${query} />`,
  keys: (_, query) => html`<${Keys} view="keys" query=${query} />`,
  sessions: (_, query) => html`<${Keys} view="sessions" query=${query} />`,
  locks: (_, query) => html`<${Locks} query=${query} />`,
  tokens: (_, query) => html`<${Tokens} query=${query} />`,
  audit: (_, query) => html`<${Audit} query=${query} />`,
  register: (_, query) => html`<${Register} query=${query} />`,
  access: () => html`<${Access} />`,
  replicas: ([, id]) => id ? html`<${Replica} key=${id} id=${id} />` : html`<${Overview} />`,
};

const TITLES = new Map([["services", "Services"], ["map", "Map"], ["machines", "Machines"], ["keys", "Keys"], ["sessions", "Sessions"], ["locks", "Locks"], ["tokens", "Tokens"], ["audit", "Audit"], ["register", "Register an instance"], ["access", "Your permissions"]]);

const ICON = document.querySelector("link[rel=icon]"), PLAIN_ICON = ICON.href;
const ICON_COLOURS = { down: "c0262d", unknown: "8a94a0" };

// [kind, text] for the tab's icon and title; empty if no service is down. A hidden tab does not ask for the states, and an older
// replica does not give them; then the outages stand in.
function alarm() {
  const [down, first] = catalog.knowsStates && !document.hidden
    ? [catalog.grouped().counts.down, catalog.sorted().find((name) => states.unwell.get(name)?.health === "down")] : [outages.failure || catalog.lag ? 0 : outages.downCount, outages.firstDown];
  if (down) return ["down", `🔴 ${down === 1 ? `${first} is` : `${plural(down, "service")} are`} down`];
  return (document.hidden ? outages.failure || catalog.lag : catalog.trouble) ? ["unknown", "States unknown"] : [];
}

// Tells tabs, bookmarks and the entries of the back button apart: "shop-7 · shop · service-registry".
// The datacenter and outages come first, so that a narrow tab in the background shows them.
function titleOf([view, ...names], warning) {
  const own = names.length ? names.reverse() : [TITLES.get(view)];
  return visible([givenName(), warning, ...own, "service-registry"].filter(Boolean).join(" · "));
}

// How many services are down or degraded, on every page.
function Troubles() {
  if (!catalog.knowsStates) return catalog.trouble && html`<a class="mark" href=${link([])} title=${catalog.trouble}>states unknown</a>`;
  const { down, degraded } = catalog.grouped().counts;
  return html`
    ${down > 0 && html`<a class="mark" data-level="down" href=${link(["services"], { level: "bad" })}>${down.toLocaleString("en")} down</a>`}
    ${degraded > 0 && html`<a class="mark" data-level="warn" href=${link(["services"], { level: "warn" })}>${degraded.toLocaleString("en")} degraded</a>`}`;
}

// The query of GET /events for the services to follow: those in the page's address, or else all that the token may see.
// null if the token may see none.
function followed() {
  if (may("discover") || catalog.chosen.length) return location.search;
  const query = new URLSearchParams(location.search);
  query.set("permitted", "true");
  return maySeeAny() ? `?${query}` : null;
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
  const store = useCluster().state?.key_store, view = parts[0] === "sessions" ? "keys" : parts[0] ?? "";
  const showsKeys = store?.keys > 0 || store?.sessions > 0 || view === "keys" || (!pageRefusal() && session.access.read_keys?.length > 0);
  // The tab stays once it is there, as locks come and go. A narrow token does not get the totals.
  const locks = cluster.state?.locks, showsLocks = useRef(false);
  showsLocks.current ||= view === "locks" || (locks ? locks.held + locks.delayed > 0 || locks.all_delayed : session.access.tokens && session.access.lock?.length > 0);
  const { isLive } = catalog.picture;
  const [kind, warning] = alarm(), title = titleOf(parts, warning);
  useLayoutEffect(() => { document.title = title; }, [title]);
  useLayoutEffect(() => { ICON.href = kind ? PLAIN_ICON.replaceAll("2563eb", ICON_COLOURS[kind]) : PLAIN_ICON; }, [kind]);
  const tab = (place, text) => html`
    <a href=${link(place ? [place] : [])} aria-current=${view === place ? "page" : undefined}>${text}</a>`;
  return html`
    <header style=${datacenterStyle()}>
      <a class="skip" href="#main" onClick=${(event) => { event.preventDefault(); document.getElementById("main").focus(); }}>Skip to the content</a>
      <a class="brand" href=${link([])}>service-registry${cluster.state ? html` <small>${cluster.state.node_id}</small>` : ""}</a>
      <${OwnDatacenter} />
      <nav aria-label="Views">${tab("", "Overview")}${tab("services", "Services")}${tab("map", "Map")}${tab("machines", "Machines")}${showsKeys && tab("keys", "Keys")}${showsLocks.current && tab("locks", "Locks")}${session.access.tokens && may("admin") && tab("tokens", "Tokens")}${session.access.tokens && may("admin") && tab("audit", "Audit")}<a href="docs">API</a></nav>
      <${Search} />
      ${catalog.isFollowing && html`<span id="live" data-state=${isLive ? "on" : "off"}>${isLive ? "live" : "not connected"}</span>`}
      <${Troubles} />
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
    const when = picture.isKnown ? ` This page shows the state at ${clock(picture.heardAt)}.` : "";
    told.push(`No live connection to this replica${picture.trouble ? ` (${picture.trouble})` : ""}; reconnecting.${when}`);
  }
  if (tooMany) told.push(`${plural(tooMany, "instance")} are registered, more than this page can hold. To see one service, open /?service=NAME.`);
  if (catalog.query === null) told.push(html`Your token may not see any service: it lacks the permission <code>discover</code>.`);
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
  const { state, trouble, issuers } = useSession();
  if (state === "out" && issuers) return html`<${Login} />`;
  if (state !== "in") return html`
    <main id="main"><p role="status">${state !== "unreachable" ? "Connecting to this replica …" : `No connection: ${trouble}. Trying again …`}</p>
      ${state === "unreachable" && hasLogin() && html`<${TokenForm} label="Use this token" />`}</main>`;
  return html`
    <${Header} />
    <${ExpiredLogin} />
    <${Freshness} />
    ${pageRefusal() && html`<p id="read-only" class="dim">Read-only: ${pageRefusal()}</p>`}
    ${maySeeAny() && !may("discover") && html`<p id="partial" class="dim">This console shows only services that your token may see: ${some(session.access.discover)}.</p>`}
    <${View} />
    <${Dialogs} />`;
}

export async function start(element) {
  document.title = titleOf([]);
  render(html`<${App} />`, element);
  if (!await finishLogin()) return;
  await entered();
  const query = followed();
  cluster.follow();
  document.addEventListener("visibilitychange", () => catalog.drawSoon());
  while (!await catalog.follow(query).then(() => true, () => false)) await new Promise((done) => setTimeout(done, RETRY_MS));
}
