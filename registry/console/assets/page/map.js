// The map of calls between services. It draws an excerpt if they do not all fit. #/map/NAME draws one service's neighbours.
// A node is { id, label, level, words, details, canary, href }; an edge is { from, to, traffic, hasErrors }, with the ids of two nodes.
// An edge stands for look-ups. It has traffic only if its caller reports calls.
// A box is as wide as its label needs, or its longWords: the usual changes of state must not move it.

import { useAnswer } from "./answer.js";
import { ASK_EACH_MS, Notes, alphabetically, commonestError, givenUp, hasGivenUp, hasManyErrors, healthOf, isRemoteService, isServiceName, isUnnamed, trafficText, useCallers, whyUnknown } from "./callers.js";
import { catalog, useCatalog } from "./catalog.js";
import { Copyable } from "./copy.js";
import { html, useEffect, useLayoutEffect, useMemo, useRef, useState } from "./dom.js";
import { excerptOf, hasProblem, rateOf } from "./mapexcerpt.js";
import { columnsIn, layered, threeColumns } from "./maplayout.js";
import { go, link } from "./router.js";
import { may } from "./session.js";
import { states } from "./states.js";
import { byLevel } from "./verdicts.js";
import { useAllTraffic } from "./versions.js";
import { Mark, latency, perSecond, percent, plural, some } from "./words.js";

const MAX_DEPENDENCIES = 5_000; // before callers without a name are grouped
const READABLE = { nodes: 30, edges: 45 }, ON_REQUEST = { nodes: 60, edges: 130 }; // a whole map
const MAX_ROWS = 9; // on each side of one service
const MAX_LINKS = 12, MAX_LISTED = 1_000;
const MIN_HEIGHT = 240, BELOW_LEGEND = 44; // pixels
const THIN = 1.2, WIDE = 6; // arrows, in pixels
const LEAST_BUSY = 10; // calls per second; no slower arrow gets the full width

const around = (name) => link(["map", name]);

// -- nodes and edges

// The reported calls of all rows that one arrow stands for. Percentiles cannot be added up, nor can different commonest errors.
function callsOf(rows) {
  const reported = rows.filter((one) => one.traffic), sum = (value) => reported.reduce((total, one) => total + value(one), 0);
  const rate = sum(rateOf), mean = (field) => rate && sum((one) => rateOf(one) * (one.traffic[field] ?? 0)) / rate;
  const [error, ...others] = new Set(reported.filter((one) => one.traffic.error_ratio).map((one) => one.traffic.commonest_error));
  const summed = { calls_per_second: rate, error_ratio: mean("error_ratio"), given_up_ratio: mean("given_up_ratio"), p95_ms: null };
  const traffic = reported.length > 1 ? { ...summed, commonest_error: others.length ? "" : error } : reported[0]?.traffic;
  return { traffic, hasErrors: rows.some((one) => one.hasErrors || hasManyErrors(one.traffic)) };
}

// told: see healthOf().
function namedNode(name, told) {
  const [level, words, details] = healthOf(name, told);
  return { id: `name ${name}`, label: name, level, words, details, isCause: states.victims.has(name), longWords: catalog.failedOverTo(name) && words, isUnknown: words === "unknown name", href: isServiceName(name) || (told !== undefined && isRemoteService(name)) ? around(name) : undefined };
}

// One node for all callers that are known only by their address.
function unnamedNode(callers) {
  const addresses = [...new Set(callers.map((one) => one.name))].sort(alphabetically);
  const words = addresses.length === 1 ? addresses[0] : plural(addresses.length, "address", "addresses");
  return { id: "unnamed", label: "Unnamed", level: "calm", words, hint: `Callers known only by address: ${some(addresses)}` };
}

// Sorted by id, so that the layout does not depend on the order of the answer. A service without arrows is `isAlone`.
function graphOf(dependencies, canaries) {
  const told = new Map(dependencies.map((one) => [one.service_name, one.health ?? null]));
  const unnamed = unnamedNode(dependencies.map((one) => one.caller).filter(isUnnamed));
  const nodes = new Map(), edges = new Map();
  const named = (name) => nodes.get(`name ${name}`) ?? { ...namedNode(name, told.get(name)), canary: canaries.get(name), callers: 0 };
  for (const { service_name: name, caller } of dependencies) {
    const from = isUnnamed(caller) ? unnamed : named(caller.name), to = named(name);
    if (from.id === to.id) continue;
    nodes.set(from.id, from).set(to.id, to);
    const id = `${from.id}\n${to.id}`, calls = callsOf([edges.get(id) ?? {}, caller]);
    if (!edges.has(id)) to.callers += 1;
    to.hasErrors ||= calls.hasErrors;
    edges.set(id, { id, from: from.id, to: to.id, ...calls, isFailing: calls.hasErrors || to.level === "bad" });
  }
  for (const node of catalog.sorted().filter((name) => !isRemoteService(name)).map(named)) {
    if (!nodes.has(node.id) && node.words !== "dismissed") nodes.set(node.id, { ...node, isAlone: true });
  }
  const inOrder = (items) => [...items.keys()].sort().map((id) => items.get(id));
  return { nodes: inOrder(nodes), edges: inOrder(edges) };
}

// -- drawing

// What the window leaves for the drawing. A line that appears above the map later does not squeeze it.
function useRoom(frame) {
  const [room, set] = useState({ width: 0, height: 0 });
  useLayoutEffect(() => {
    const measure = () => {
      if (!frame.current) return;
      const { clientWidth: width, lastChild: drawing, nextSibling: legend } = frame.current;
      const taken = drawing.getBoundingClientRect().top + scrollY + legend.offsetHeight + BELOW_LEGEND;
      set({ width, height: Math.max(MIN_HEIGHT, document.documentElement.clientHeight - Math.ceil(taken)) });
    };
    const observer = new ResizeObserver(() => requestAnimationFrame(measure)); // a scroll bar causes no resize event
    observer.observe(frame.current);
    measure();
    addEventListener("resize", measure);
    return () => { observer.disconnect(); removeEventListener("resize", measure); };
  }, []);
  return room;
}

const urgency = (node) => node.hasErrors && node.level !== "bad" ? "warn" : node.level;
const signOf = (node) => node.isUnknown ? "? " : { bad: "✕ ", warn: "▲ " }[node.level];

// place(room): returns the layout. titles: of the three columns around one service.
function Drawing({ nodes, edges, place, titles }) {
  const frame = useRef(null);
  const room = useRoom(frame), { width, height, zoom, boxes, paths, labels } = place(room);
  const [pointedAt, point] = useState(null);
  const byId = new Map(nodes.map((node) => [node.id, node]));
  const active = !titles && byId.has(pointedAt) ? pointedAt : null;
  const touches = (edge) => edge.from === active || edge.to === active;
  const near = new Set(edges.filter(touches).flatMap((edge) => [edge.from, edge.to])).add(active);
  // On a narrow screen, start at the chosen service, the likely cause or the worst one, and its callers.
  useEffect(() => {
    const box = ["[aria-current]", ".map-node:has(.cause)", "[data-level=bad]", "[data-level=warn]"].map((one) => frame.current.querySelector(one)).find(Boolean);
    if (box) frame.current.scrollLeft = box.offsetLeft + box.offsetWidth + 6 - room.width;
  }, [room.width]);

  const kindOf = (edge) => {
    if (byId.get(edge.to).level === "bad" || edge.hasErrors) return "failing";
    return byId.get(edge.to).isUnknown ? "unknown" : touches(edge) ? "active" : "plain";
  };
  // With the square root, an arrow with a hundredth of the calls still differs from one without calls.
  const busiest = Math.max(0, ...edges.map(rateOf));
  const widthOf = (edge) => THIN + (WIDE - THIN) * Math.sqrt(rateOf(edge) / Math.max(busiest, LEAST_BUSY));
  const arrows = (kind) => html`
    <g data-kind=${kind}>
      <marker id=${`head-${kind}`} markerUnits="userSpaceOnUse" markerWidth="8" markerHeight="11" refY="5.5" orient="auto"><polygon points="0,0 8,5.5 0,11" /></marker>
      ${edges.map((edge, index) => kindOf(edge) === kind && html`
        <path d=${paths[index]} style=${{ "--width": `${widthOf(edge).toFixed(1)}px` }} marker-end=${`url(#head-${kind})`} class=${active && !touches(edge) ? "faded" : ""} />`)}
    </g>`;
  const figures = (edge, index) => edge.traffic && html`
    <div class=${`map-figures ${active && !touches(edge) ? "faded" : ""}`} style=${{ left: `${labels[index].x}px`, top: `${labels[index].y}px` }}
      title=${`${byId.get(edge.from).label} → ${byId.get(edge.to).label}: ${trafficText(edge.traffic)}`}>
      <span>${perSecond(rateOf(edge))}</span> <span class=${edge.hasErrors ? "refused" : "dim"}>${percent(edge.traffic.error_ratio)} errors</span>
      ${hasGivenUp(edge.traffic) && html`<span class="dim">${givenUp(edge.traffic)} given up</span>`}
      ${edge.hasErrors && commonestError(edge.traffic) ? html`<span class="refused">${commonestError(edge.traffic)}</span>`
        : edge.traffic.p95_ms !== null && html`<span class="dim">p95 ${latency(edge.traffic.p95_ms)}</span>`}
    </div>`;
  const box = (node) => {
    const { x, y, ...size } = boxes.get(node.id);
    const called = edges.filter((edge) => edge.from === node.id).map((edge) => byId.get(edge.to).label + (edge.traffic ? ` (${trafficText(edge.traffic)})` : ""));
    const leftOut = node.callers - edges.filter((edge) => edge.to === node.id).length;
    // A box is not green while calls to it or from it fail.
    const fails = node.hasErrors || hasManyErrors(node.traffic) || edges.some((edge) => edge.hasErrors && [edge.from, edge.to].includes(node.id));
    const on = () => point(node.id), off = () => point(null);
    return html`
      <a key=${node.id} class=${`map-node ${active && !near.has(node.id) ? "faded" : ""}`} href=${node.href} tabindex="0" title=${node.hint ?? node.label}
        data-level=${fails && node.level === "ok" ? "calm" : node.level} data-unknown=${node.isUnknown || undefined} aria-current=${node.isCentre}
        style=${{ left: `${x}px`, top: `${y}px`, width: `${size.width}px`, minHeight: `${size.height}px` }}
        onMouseEnter=${on} onMouseLeave=${off} onFocus=${on} onBlur=${off}>
        <b>${node.label}</b>
        <small class="health" title=${node.details || undefined}><span aria-hidden="true">${signOf(node)}</span>${node.words}${titles && node.details && `: ${node.details}`}</small>
        ${node.isCause && html`<small class="cause">likely cause</small>`}
        ${node.canary && !node.isCause && html`<small class="canary" title=${`Version ${node.canary.version}`}>canary ${percent(node.canary.pct / 100)}</small>`}
        ${leftOut > 0 && html`<small class="dim">+ ${plural(leftOut, "caller")}</small>`}
        ${node.isCentre && node.traffic && html`<small class=${hasManyErrors(node.traffic) ? "refused" : "dim"}>${trafficText(node.traffic)}</small>`}
        ${called.length > 0 && html`<span class="spoken">calls ${called.join(", ")}</span>`}
      </a>`;
  };
  const tabOrder = (a, b) => boxes.get(a.id).x - boxes.get(b.id).x || boxes.get(a.id).y - boxes.get(b.id).y;
  return html`
    <section class="card" aria-label="Who calls whom">
      <div class=${`map-frame ${titles ? "around" : ""}`} ref=${frame}>
        ${titles && html`<div class="map-titles" style=${{ width: `${width}px` }}>${titles.map((text) => html`<h2>${text}</h2>`)}</div>`}
        <div class="map-drawing" style=${{ width: `${width}px`, zoom }}>
          <svg width=${width} height=${height} aria-hidden="true">${["plain", "active", "unknown", "failing"].map(arrows)}</svg>
          <div aria-hidden="true">${edges.map(figures)}</div>
          ${[...nodes].sort(tabOrder).map(box)}
        </div>
      </div>
      <ul class="map-legend">
        <li data-kind="plain">rate, errors and latency, if reported</li>
        <li data-kind="plain" class="busy">wider: more calls${busiest > 0 ? `, up to ${perSecond(busiest)}` : " (none are reported)"}</li>
        <li data-kind="failing">calls fail</li><li data-kind="unknown">asks for an unknown name</li>
        <li>${titles ? "Click a neighbour to put it in the middle." : "Click a service for its neighbours."}</li>
      </ul>
    </section>`;
}

function Links({ title, nodes, limit = MAX_LINKS }) {
  const [isOpen, open] = useState(false), shown = nodes.slice(0, isOpen ? MAX_LISTED : limit);
  const more = nodes.length > shown.length && `and ${(nodes.length - shown.length).toLocaleString("en")} more`;
  return nodes.length > 0 && html`
    <p class="map-links"><span class="dim">${title}</span>
      ${shown.map((node) => html`<a key=${node.id} href=${node.href} title=${node.words}><${Mark} level=${urgency(node)}>${node.label}<//></a>`)}
      ${more && (shown.length < MAX_LISTED ? html`<button type="button" onClick=${() => open(true)}>${more}</button>` : html`<a href=${link(["services"])}>${more}</a>`)}</p>`;
}

const Loading = () => html`<p role="status">Loading …</p>`;

function Status({ body, refused, isOverdue }) {
  if (isOverdue) refused ??= { message: "waiting for a response from this replica" };
  if (refused) return html`<p class="refused" role="status">${body ? "This map may be out of date" : "Who calls whom is not known"}: ${whyUnknown(refused)}.</p>`;
  return !body && html`<${Loading} />`;
}

// The registry marks the look-ups by and of dismissed services that have stopped. The map draws them only on request.
const Dismissed = ({ count, name, isShown }) => count > 0 && html`
  <p class="dim" id="dismissed">The map ${isShown ? "includes" : "leaves out"} ${plural(count, "former dependency", "former dependencies")} of dismissed services.${" "}
    <a href=${link(name ? ["map", name] : ["map"], { dismissed: !isShown && "true" })}>${isShown ? "Hide" : "Show"}</a></p>`;

// -- the neighbours of one service

// The nodes on one side, by name; each has the traffic of its arrow. If they do not fit, those with problems are drawn, and then
// the busiest, by `firstRates` so that new figures move nothing. The last node stands for the rest, and leads to the full list.
function side(prefix, rows, href, firstRates) {
  const nodes = [...Map.groupBy(rows, (node) => `${prefix} ${node.id}`)].map(([id, same]) => ({ ...same[0], ...callsOf(same), id }));
  for (const node of nodes) firstRates[node.id] ??= rateOf(node);
  const level = (node) => hasProblem(node) ? urgency(node) : "ok";
  nodes.sort((a, b) => byLevel(level(a), level(b)) || firstRates[b.id] - firstRates[a.id]);
  const rest = nodes.length > MAX_ROWS ? nodes.splice(MAX_ROWS - 1) : [], troubled = rest.filter(hasProblem).length;
  nodes.sort((a, b) => alphabetically(a.label, b.label));
  const state = troubled ? { level: "warn", words: `${troubled} with problems` } : { level: "calm", words: "see the full list" };
  return rest.length ? [...nodes, { id: `${prefix} more`, label: `${rest.length} more`, ...state, ...callsOf(rest), href }] : nodes;
}

function Neighbours({ name, withDismissed, canaries }) {
  const firstRates = useRef({}).current;
  const answer = useCallers(name), { body } = answer;
  if (!body) return html`<${Status} ...${answer} />`;
  const dismissed = body.health === "dismissed" ? [] : [...body.callers, ...body.calls].filter((one) => one.dismissed);
  const isDrawn = (one) => withDismissed || !dismissed.includes(one);
  const usage = { ...body, callers: body.callers.filter(isDrawn), calls: body.calls.filter(isDrawn) };
  const href = link(["services", name]);
  const count = usage.callers.length + usage.hidden_callers;
  const isOnlyCaller = usage.state === "unknown" && !count && usage.calls.length > 0;
  const centre = { ...namedNode(name, isOnlyCaller ? undefined : usage.health ?? null), href, traffic: usage.traffic, isCentre: true };
  const callers = side("caller", usage.callers.filter((one) => !isUnnamed(one)).map((one) => ({ ...namedNode(one.name), traffic: one.traffic })), href, firstRates);
  if (usage.callers.some(isUnnamed)) callers.push({ ...unnamedNode(usage.callers.filter(isUnnamed)), ...callsOf(usage.callers.filter(isUnnamed)), href });
  const calls = side("call", usage.calls.map((one) => ({ ...namedNode(one.service_name, one.health ?? null), traffic: one.traffic })), href, firstRates);
  const columns = [callers, [centre], calls];
  const edges = [
    ...callers.map((node) => ({ from: node.id, to: centre.id, ...callsOf([node]) })),
    ...calls.map((node) => ({ from: centre.id, to: node.id, ...callsOf([node]) })),
  ];
  const titles = [
    count ? `${usage.has_more ? "At least " : ""}${plural(count, "caller")}` : "No known callers",
    calls.length ? `Calls ${plural(usage.calls.length, "service")}` : "No known calls",
  ];
  return html`
    <${Status} ...${answer} />
    <${Drawing} nodes=${columns.flat().map((node) => ({ ...node, canary: canaries.get(node.label) }))} edges=${edges} titles=${titles} place=${(room) => threeColumns(columns, edges, room)} />
    <p>${centre.isUnknown && usage.nearest && html`The nearest name is <a href=${around(usage.nearest)}>${usage.nearest}</a>. `}
      <a href=${href}>Open the page of ${name}</a></p>
    <${Dismissed} count=${dismissed.length} name=${name} isShown=${withDismissed} />
    <${Notes} usage=${usage} />`;
}

// -- all services

function Layered({ nodes, edges }) {
  const [{ dagre, error }, setLibrary] = useState({});
  useEffect(() => {
    import("./dagre.js").then((loaded) => setLibrary({ dagre: loaded }), (failure) => setLibrary({ error: failure }));
  }, []);
  // Boxes move only when a box, an arrow or a failover comes or goes.
  const place = useMemo(() => dagre && layered(dagre, nodes, edges), [dagre, [...nodes, ...edges].map((one) => `${one.id} ${one.longWords}`).join()]);
  if (error) return html`<p class="refused">The map could not be loaded. Reload this page.</p>`;
  return place ? html`<${Drawing} nodes=${nodes} edges=${edges} place=${place} />` : html`<${Loading} />`;
}

// The choice stays while someone reads it, unless a service outside it goes down or starts a canary.
// Other new problems are named above the drawing.
function Excerpt({ graph, children }) {
  const choice = useRef(null), [, redraw] = useState(null);
  const isLoading = (catalog.isFollowing && !catalog.picture.isKnown && !catalog.picture.trouble) || (!catalog.knowsStates && !catalog.trouble);
  if (isLoading && !choice.current) return html`<${Loading} />`;
  const urgent = graph.nodes.filter((node) => node.level === "bad" || node.canary), stateOf = (node) => `${node.id} ${node.level === "bad"}`;
  const choose = () => { choice.current = { ids: excerptOf(graph, columnsIn(innerWidth)), known: new Set(urgent.map(stateOf)) }; };
  const isDrawn = ({ id }) => choice.current?.ids.has(id);
  if (!graph.nodes.some(isDrawn) || urgent.some((node) => !isDrawn(node) && !choice.current.known.has(stateOf(node)))) choose();
  const nodes = graph.nodes.filter(isDrawn), edges = graph.edges.filter(isDrawn);
  const showsErrors = (node) => edges.some((edge) => edge.to === node.id && edge.hasErrors);
  const missing = graph.nodes.filter((node) => hasProblem(node) && !(isDrawn(node) && (signOf(node) || showsErrors(node))));
  return html`
    <div class="map-excerpt">
      <span class="dim">${nodes.length} of ${plural(graph.nodes.length, "service")} and callers: problems, canaries, then the busiest.</span>
      <button type="button" onClick=${() => { choose(); redraw({}); }}>Redraw</button>${children}
      <${Links} title="More problems" nodes=${missing.sort((a, b) => byLevel(urgency(a), urgency(b)))} limit=${4} />
    </div>
    <${Layered} nodes=${nodes} edges=${edges} />
    <section class="card map-index"><${Links} title="All services and callers" nodes=${graph.nodes} limit=${MAX_LISTED} /></section>`;
}

const Empty = () => html`
  <section class="card">
    <h2>${may("discover") ? "No callers seen in the last day" : "No callers that your token may see"}</h2>
    <p>The registry notes a caller when it reads, watches or picks a service. This console and the command line do not count.</p>
    <p>Our client library, <code>registry proxy</code> and Envoy name themselves. Other callers are named by their token, by the service at their address, or by a header:</p>
    <${Copyable} text=${`curl -H 'X-Registry-Caller: my-app' ${location.origin}${location.pathname}services/${catalog.sorted()[0] ?? "NAME"}`} />
  </section>`;

function AllServices({ withDismissed, isWhole, canaries }) {
  const answer = useAnswer(`dependencies?limit=${MAX_DEPENDENCIES}`, "", ASK_EACH_MS, { isCostly: true }), { body } = answer;
  if (!body) return html`<${Status} ...${answer} />`;
  const graph = graphOf(body.dependencies.filter((one) => withDismissed || !one.caller.dismissed), canaries);
  const linked = graph.nodes.filter((node) => !node.isAlone), fits = (limit) => linked.length <= limit.nodes && graph.edges.length <= limit.edges;
  const drawing = fits(isWhole ? ON_REQUEST : READABLE)
    ? html`<${Layered} nodes=${linked} edges=${graph.edges} /><${Links} title="No known callers or calls" nodes=${graph.nodes.filter((node) => node.isAlone)} />`
    : html`<${Excerpt} key=${withDismissed} graph=${graph}>${fits(ON_REQUEST) && html`<a href=${link(["map"], { all: "true", dismissed: withDismissed && "true" })}>Draw all</a>`}<//>`;
  return html`
    <${Status} ...${answer} />
    ${body.total > MAX_DEPENDENCIES && html`<p class="banner">This map lacks ${plural(body.total - MAX_DEPENDENCIES, "dependency", "dependencies")}, and their errors. Click a service to see its own.</p>`}
    ${graph.edges.length ? drawing : html`<${Empty} />`}
    <${Dismissed} count=${body.dependencies.filter((one) => one.caller.dismissed).length} isShown=${withDismissed} />`;
}

function Chooser({ names }) {
  const [text, set] = useState("");
  const wanted = text.trim(), matches = names.filter((name) => name.toLowerCase().includes(wanted.toLowerCase()));
  const submit = (event) => {
    event.preventDefault();
    go(["map", matches.includes(wanted) ? wanted : matches[0] ?? wanted]);
    set("");
  };
  return html`
    <form class="map-chooser" onSubmit=${submit}>
      <input name="service" list="map-services" aria-label="Show the neighbours of a service" placeholder="Find a service" required
        autocomplete="off" spellcheck="false" autocapitalize="none" value=${text} onInput=${(event) => set(event.target.value)} />
      <datalist id="map-services">${matches.slice(0, MAX_LINKS).map((name) => html`<option value=${name} />`)}</datalist>
      <button>Show</button>
    </form>`;
}

export function MapPage({ name, query }) {
  const withDismissed = query.get("dismissed") === "true";
  const names = useCatalog().sorted();
  const { knowsStates, trouble } = catalog;
  const { byName, gap } = useAllTraffic(), canaries = new Map([...byName].map(([service, one]) => [service, one.canary]));
  const nodesOf = (health) => names.filter((one) => catalog.health(one, knowsStates) === health).map((one) => namedNode(one));
  return html`
    <div class="map-page">
      ${name && html`<nav class="up" aria-label="Up"><a href=${link(["map"])}>Map</a></nav>`}
      <div class="title">
        <h1 tabindex="-1">${name ? `Neighbours of ${name}` : "Map"}</h1>
        <${Links} title="Down" nodes=${nodesOf("down")} limit=${6} />
        <${Links} title="Degraded" nodes=${nodesOf("degraded")} limit=${4} />
        <${Chooser} names=${names} />
      </div>
      ${trouble && html`<p class="banner">The states of the services are unknown: ${trouble}.</p>`}
      ${!may("discover") && html`<p class="dim">The map leaves out the services and callers that your token may not see.</p>`}
      <${name ? Neighbours : AllServices} key=${name} name=${name}
        withDismissed=${withDismissed} isWhole=${query.get("all") === "true"} canaries=${canaries} />
      ${gap && html`<p class="dim" title=${gap}>The map may lack the shares of canaries.</p>`}
    </div>`;
}
