// The map of who calls whom: all services while they fit, and otherwise the neighbours of one (#/map/NAME).
// A node is { id, label, level, words, details, href, traffic }; an edge is { from, to, traffic, rate }, with the ids of two nodes
// and the reported calls per second.
// A box is as wide as its label needs, or its longWords: the usual changes of state must not move it.

import { useAnswer } from "./answer.js";
import { ASK_EACH_MS, Notes, alphabetically, hasManyErrors, healthOf, isRemoteService, isServiceName, isUnnamed, trafficText, useCallers, whyUnknown } from "./callers.js";
import { catalog, useCatalog } from "./catalog.js";
import { Copyable } from "./copy.js";
import { html, useEffect, useLayoutEffect, useMemo, useRef, useState } from "./dom.js";
import { layered, threeColumns } from "./maplayout.js";
import { go, link } from "./router.js";
import { may } from "./session.js";
import { states } from "./states.js";
import { byLevel } from "./verdicts.js";
import { Mark, perSecond, plural, some } from "./words.js";

const MAX_DEPENDENCIES = 1_000; // before callers without a name are grouped
const MAX_NODES = 60, MAX_EDGES = 130;
const MAX_ROWS = 9; // on each side of one service
const MAX_LINKS = 12;
const THIN = 1.2, WIDE = 6; // arrows, in pixels
const LEAST_BUSY = 10; // calls per second; no slower arrow gets the full width

const around = (name) => link(["map", name]);

// -- nodes and edges

const rateOf = (...rows) => rows.reduce((sum, one) => sum + (one.traffic?.calls_per_second ?? 0), 0);

// told: see healthOf().
function namedNode(name, told) {
  const [level, words, details] = healthOf(name, told);
  return { id: `name ${name}`, label: name, level, words, details, longWords: catalog.failedOverTo(name) && words, isUnknown: words === "unknown name", href: isServiceName(name) || (told !== undefined && isRemoteService(name)) ? around(name) : undefined };
}

// One node for all callers that are known only by their address.
function unnamedNode(callers) {
  const addresses = [...new Set(callers.map((one) => one.name))].sort(alphabetically);
  const words = addresses.length === 1 ? addresses[0] : plural(addresses.length, "address", "addresses");
  return { id: "unnamed", label: "Unnamed", level: "calm", words, rate: rateOf(...callers), hint: `Callers known only by address: ${some(addresses)}` };
}

// Sorted by id, so that the layout does not depend on the order of the answer.
function graphOf(dependencies) {
  const told = new Map(dependencies.map((one) => [one.service_name, one.health ?? null]));
  const unnamed = unnamedNode(dependencies.map((one) => one.caller).filter(isUnnamed));
  const nodes = new Map(), edges = new Map();
  for (const { service_name: name, caller } of dependencies) {
    const from = isUnnamed(caller) ? unnamed : namedNode(caller.name, told.get(caller.name)), to = namedNode(name, told.get(name));
    if (from.id === to.id) continue;
    nodes.set(from.id, from).set(to.id, to);
    const id = `${from.id}\n${to.id}`;
    const { traffic, rate = 0 } = edges.get(id) ?? {};
    edges.set(id, { from: from.id, to: to.id, traffic: hasManyErrors(traffic) ? traffic : caller.traffic, rate: rate + rateOf(caller) });
  }
  const inOrder = (items) => [...items.keys()].sort().map((id) => items.get(id));
  return { nodes: inOrder(nodes), edges: inOrder(edges) };
}

// -- drawing

function useWidth(element) {
  const [width, set] = useState(0);
  useLayoutEffect(() => {
    const measure = () => set(element.current?.clientWidth ?? 0);
    const observer = new ResizeObserver(() => requestAnimationFrame(measure));
    observer.observe(element.current);
    measure();
    return () => observer.disconnect();
  }, []);
  return width;
}

const signOf = (node) => node.isUnknown ? "? " : { bad: "✕ ", warn: "▲ " }[node.level];

// place(width): returns the layout. titles: of the three columns around one service.
function Drawing({ nodes, edges, place, titles }) {
  const frame = useRef(null);
  const { width, height, boxes, paths } = place(useWidth(frame));
  const [pointedAt, point] = useState(null);
  const byId = new Map(nodes.map((node) => [node.id, node]));
  const active = !titles && byId.has(pointedAt) ? pointedAt : null;
  const touches = (edge) => edge.from === active || edge.to === active;
  const near = new Set(edges.filter(touches).flatMap((edge) => [edge.from, edge.to]));
  // On a narrow screen, start at the chosen service, or one that is down, and its callers.
  useEffect(() => {
    const box = frame.current.querySelector("[aria-current]") ?? frame.current.querySelector("[data-level=bad]");
    if (box) frame.current.scrollLeft = box.offsetLeft + box.offsetWidth + 16 - frame.current.clientWidth;
  }, []);

  const kindOf = (edge) => {
    if (byId.get(edge.to).level === "bad" || hasManyErrors(edge.traffic)) return "failing";
    return byId.get(edge.to).isUnknown ? "unknown" : touches(edge) ? "active" : "plain";
  };
  // With the square root, an arrow with a hundredth of the calls still differs from one without calls.
  const busiest = Math.max(0, ...edges.map((edge) => edge.rate));
  const widthOf = (edge) => THIN + (WIDE - THIN) * Math.sqrt(edge.rate / Math.max(busiest, LEAST_BUSY));
  const arrows = (kind) => html`
    <g data-kind=${kind}>
      <marker id=${`head-${kind}`} markerUnits="userSpaceOnUse" markerWidth="8" markerHeight="11" refY="5.5" orient="auto"><polygon points="0,0 8,5.5 0,11" /></marker>
      ${edges.map((edge, index) => kindOf(edge) === kind && html`
        <path d=${paths[index]} style=${{ "--width": `${widthOf(edge).toFixed(1)}px` }} marker-end=${`url(#head-${kind})`} class=${active && !touches(edge) ? "faded" : ""} />`)}
    </g>`;
  const box = (node) => {
    const { x, y, ...size } = boxes.get(node.id);
    const called = edges.filter((edge) => edge.from === node.id).map((edge) => byId.get(edge.to).label);
    const on = () => point(node.id), off = () => point(null);
    return html`
      <a key=${node.id} class=${`map-node ${active && !near.has(node.id) ? "faded" : ""}`} href=${node.href} tabindex="0" title=${node.hint ?? node.label}
        data-level=${node.level} data-unknown=${node.isUnknown || undefined} aria-current=${node.isCentre}
        style=${{ left: `${x}px`, top: `${y}px`, width: `${size.width}px`, minHeight: `${size.height}px` }}
        onMouseEnter=${on} onMouseLeave=${off} onFocus=${on} onBlur=${off}>
        <b>${node.label}</b>
        <small class="health" title=${node.details || undefined}><span aria-hidden="true">${signOf(node)}</span>${node.words}${titles && node.details && `: ${node.details}`}</small>
        ${node.traffic && html`<small class=${hasManyErrors(node.traffic) ? "refused" : "dim"}>${trafficText(node.traffic)}</small>`}
        ${called.length > 0 && html`<span class="spoken">calls ${called.join(", ")}</span>`}
      </a>`;
  };
  const tabOrder = (a, b) => boxes.get(a.id).x - boxes.get(b.id).x || boxes.get(a.id).y - boxes.get(b.id).y;
  return html`
    <section class="card" aria-label="Who calls whom">
      <div class=${`map-frame ${titles ? "around" : ""}`} ref=${frame}>
        ${titles && html`<div class="map-titles" style=${{ width: `${width}px` }}>${titles.map((text) => html`<h2>${text}</h2>`)}</div>`}
        <div class="map-drawing" style=${{ width: `${width}px` }}>
          <svg width=${width} height=${height} aria-hidden="true">${["plain", "active", "unknown", "failing"].map(arrows)}</svg>
          ${[...nodes].sort(tabOrder).map(box)}
        </div>
      </div>
      <ul class="map-legend">
        <li data-kind="plain">calls</li>
        <li data-kind="plain" class="busy">wider: more calls${busiest > 0 ? `, up to ${perSecond(busiest)}` : " (none are reported)"}</li>
        <li data-kind="failing">calls fail</li><li data-kind="unknown">asks for an unknown name</li>
        <li>${titles ? "Click a neighbour to put it in the middle." : "Point at a service to trace its calls; click it for details."}</li>
      </ul>
    </section>`;
}

function Links({ title, names }) {
  return names.length > 0 && html`
    <p class="map-links"><span class="dim">${title}</span>
      ${names.slice(0, MAX_LINKS).map((name) => html`<a key=${name} href=${around(name)}><${Mark} level=${healthOf(name)[0]}>${name}<//></a>`)}
      ${names.length > MAX_LINKS && html`<a href=${link(["services"])}>and ${(names.length - MAX_LINKS).toLocaleString("en")} more</a>`}</p>`;
}

const Loading = () => html`<p role="status">Loading …</p>`;

function Status({ body, refused }) {
  if (refused) return html`<p class="refused" role="status">${body ? "This map may be out of date" : "Who calls whom is not known"}: ${whyUnknown(refused)}.</p>`;
  return !body && html`<${Loading} />`;
}

// The registry marks the look-ups by and of dismissed services that have stopped. The map draws them only on request.
const Dismissed = ({ count, name, isShown }) => count > 0 && html`
  <p class="dim" id="dismissed">The map ${isShown ? "includes" : "leaves out"} ${plural(count, "former dependency", "former dependencies")} of dismissed services.${" "}
    <a href=${link(name ? ["map", name] : ["map"], { dismissed: !isShown && "true" })}>${isShown ? "Hide" : "Show"}</a></p>`;

// -- the neighbours of one service

const urgency = (node) => node.level === "bad" ? "bad" : node.level === "warn" || hasManyErrors(node.traffic) ? "warn" : "ok";

// The nodes on one side, problems first. The last one stands for those that do not fit, and leads to the full list.
function side(prefix, nodes, href) {
  const sorted = [...new Map(nodes.map((node) => [node.id, node])).values()]
    .sort((a, b) => byLevel(urgency(a), urgency(b)) || alphabetically(a.label, b.label));
  if (sorted.length > MAX_ROWS) {
    const rest = sorted.splice(MAX_ROWS - 1);
    sorted.push({ id: "more", label: `${rest.length} more`, level: "calm", words: "see the full list", rate: rateOf(...rest), href });
  }
  return sorted.map((node) => ({ ...node, id: `${prefix} ${node.id}` }));
}

function Neighbours({ name, withDismissed }) {
  const answer = useCallers(name), { body } = answer;
  if (!body) return html`<${Status} ...${answer} />`;
  const dismissed = body.health === "dismissed" ? [] : [...body.callers, ...body.calls].filter((one) => one.dismissed);
  const isDrawn = (one) => withDismissed || !dismissed.includes(one);
  const usage = { ...body, callers: body.callers.filter(isDrawn), calls: body.calls.filter(isDrawn) };
  const href = link(["services", name]);
  const count = usage.callers.length + usage.hidden_callers;
  const isOnlyCaller = usage.state === "unknown" && !count && usage.calls.length > 0;
  const centre = { ...namedNode(name, isOnlyCaller ? undefined : usage.health ?? null), href, traffic: usage.traffic, isCentre: true };
  const callers = side("caller", usage.callers.filter((one) => !isUnnamed(one)).map((one) => ({ ...namedNode(one.name), traffic: one.traffic })), href);
  if (usage.callers.some(isUnnamed)) callers.push({ ...unnamedNode(usage.callers.filter(isUnnamed)), href });
  const calls = side("call", usage.calls.map((one) => ({ ...namedNode(one.service_name, one.health ?? null), traffic: one.traffic })), href);
  const columns = [callers, [centre], calls];
  const edges = [
    ...callers.map((node) => ({ from: node.id, to: centre.id, traffic: node.traffic, rate: node.rate ?? rateOf(node) })),
    ...calls.map((node) => ({ from: centre.id, to: node.id, traffic: node.traffic, rate: node.rate ?? rateOf(node) })),
  ];
  const titles = [
    count ? `${usage.has_more ? "At least " : ""}${plural(count, "caller")}` : "No known callers",
    calls.length ? `Calls ${plural(usage.calls.length, "service")}` : "No known calls",
  ];
  return html`
    <${Status} ...${answer} />
    <${Drawing} nodes=${columns.flat()} edges=${edges} titles=${titles} place=${(width) => threeColumns(columns, edges, width)} />
    <p>${centre.isUnknown && usage.nearest && html`The nearest name is <a href=${around(usage.nearest)}>${usage.nearest}</a>. `}
      <a href=${href}>Open the page of ${name}</a></p>
    <${Dismissed} count=${dismissed.length} name=${name} isShown=${withDismissed} />
    <${Notes} usage=${usage} />`;
}

// -- all services

// A service that is down, or else the one with the most callers.
function mostUrgent(dependencies) {
  const counts = new Map(catalog.sorted().map((name) => [name, 0]));
  for (const { service_name: name } of dependencies) counts.set(name, (counts.get(name) ?? 0) + 1);
  const down = new Set(dependencies.filter((one) => one.health === "down").map((one) => one.service_name));
  const isBad = (name) => down.has(name) || states.unwell.get(name)?.health === "down";
  return [...counts.keys()].sort((a, b) => isBad(b) - isBad(a) || counts.get(b) - counts.get(a))[0];
}

function TooLarge({ dependencies, total }) {
  const [name] = useState(() => mostUrgent(dependencies)); // chosen once, so that the view stays while someone reads it
  return html`
    <p class="dim">${plural(total, "dependency", "dependencies")} are too many for one map, so it shows the neighbours of ${name}.</p>
    <${Neighbours} name=${name} />`;
}

function Whole({ nodes, edges }) {
  const [{ dagre, error }, setLibrary] = useState({});
  useEffect(() => {
    import("./dagre.js").then((loaded) => setLibrary({ dagre: loaded }), (failure) => setLibrary({ error: failure }));
  }, []);
  // Boxes move only when an arrow or a failover comes or goes.
  const place = useMemo(() => dagre && layered(dagre, nodes, edges), [dagre, edges.flatMap(({ from, to }) => [from, to]).join("\n"), nodes.map((node) => node.longWords).join()]);
  if (error) return html`<p class="refused">The map could not be loaded. Reload this page.</p>`;
  if (!place) return html`<${Loading} />`;
  const drawn = new Set(nodes.map((node) => node.label));
  return html`
    <${Drawing} nodes=${nodes} edges=${edges} place=${place} />
    <${Links} title="No known callers or calls" names=${catalog.sorted().filter((name) => !drawn.has(name) && catalog.health(name) !== "dismissed" && !isRemoteService(name))} />`;
}

const Empty = () => html`
  <section class="card">
    <h2>${may("discover") ? "No callers seen in the last day" : "No callers that your token may see"}</h2>
    <p>The registry notes a caller when it reads, watches or picks a service. This console and the command line do not count.</p>
    <p>Our client library, <code>registry proxy</code> and Envoy name themselves. Other callers are named by their token, by the service at their address, or by a header:</p>
    <${Copyable} text=${`curl -H 'X-Registry-Caller: my-app' ${location.origin}${location.pathname}services/${catalog.sorted()[0] ?? "NAME"}`} />
  </section>`;

function AllServices({ withDismissed }) {
  const answer = useAnswer(`dependencies?limit=${MAX_DEPENDENCIES}`, "", ASK_EACH_MS), { body } = answer;
  if (!body) return html`<${Status} ...${answer} />`;
  const dependencies = body.dependencies.filter((one) => withDismissed || !one.caller.dismissed);
  const graph = graphOf(dependencies);
  if (body.total > MAX_DEPENDENCIES || graph.nodes.length > MAX_NODES || graph.edges.length > MAX_EDGES) {
    const isLoading = (catalog.isFollowing && !catalog.picture.isKnown && !catalog.picture.trouble) || (!catalog.knowsStates && !catalog.trouble);
    return isLoading ? html`<${Loading} />` : html`<${TooLarge} dependencies=${dependencies} total=${body.total} />`;
  }
  return html`
    <${Status} ...${answer} />
    ${graph.edges.length ? html`<${Whole} ...${graph} />` : html`<${Empty} />`}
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
  const namesOf = (health) => names.filter((one) => catalog.health(one, knowsStates) === health);
  return html`
    <div class="map-page">
      ${name && html`<nav class="up" aria-label="Up"><a href=${link(["map"])}>Map</a></nav>`}
      <div class="title">
        <h1 tabindex="-1">${name ? `Neighbours of ${name}` : "Map"}</h1>
        <${Links} title="Down" names=${namesOf("down")} />
        <${Links} title="Degraded" names=${namesOf("degraded")} />
        <${Chooser} names=${names} />
      </div>
      ${trouble && html`<p class="banner">The states of the services are unknown: ${trouble}.</p>`}
      ${!may("discover") && html`<p class="dim">The map leaves out the services and callers that your token may not see.</p>`}
      ${name ? html`<${Neighbours} key=${name} name=${name} withDismissed=${withDismissed} />` : html`<${AllServices} withDismissed=${withDismissed} />`}
    </div>`;
}
