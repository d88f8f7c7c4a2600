// Charts over time, drawn by uPlot. Those of one card share their range and their cursor.
// A canvas says nothing to a screen reader, so each chart is also a slider that speaks its values.

import { html, useEffect, useLayoutEffect, useRef, useState } from "./dom.js";
import { clock, duration, minuteOf, zoneOf } from "./words.js";

const MINUTE_MS = 60_000;
const HEIGHT = 124;
const FONT = "11px system-ui, sans-serif";
const TICKS_MS = [1, 2, 5, 10, 15, 30].map((minutes) => minutes * MINUTE_MS);
const tickText = new Intl.DateTimeFormat([], { hour: "2-digit", minute: "2-digit" }).format;
const DARK = matchMedia("(prefers-color-scheme: dark)");

// The dashes tell lines apart without colour. The colours are in overview.css; no pair repeats within 42 lines.
const COLOURS = 6;
const DASHES = [[], [6, 5], [0.1, 4], [10, 4, 0.1, 4], [2, 5], [12, 6], [5, 4, 0.1, 4, 0.1, 4]];
const colourOf = (style) => `--line-${style % COLOURS}`;
const dashesOf = (style) => DASHES[style % DASHES.length];
const css = (name) => getComputedStyle(document.body).getPropertyValue(name);

export const LineSample = ({ style }) => html`
  <svg class="line-sample" viewBox="0 0 22 4" aria-hidden="true">
    <path d="M1 2H21" style=${{ stroke: `var(${colourOf(style)})`, strokeDasharray: dashesOf(style).join(" ") }} />
  </svg>`;

export const isKnown = (value) => typeof value === "number";

// An outage is a band, and any other event a line. Versions have their own row of signs, as their share often
// changes in the same minute.
function drawMarks(plot, marks) {
  const { ctx, bbox } = plot;
  const xOf = (time) => Math.max(bbox.left, plot.valToPos(time, "x", true));
  ctx.save();
  ctx.font = `${9 * devicePixelRatio}px sans-serif`;
  ctx.textAlign = "center";
  ctx.textBaseline = "bottom";
  for (const { from, to, kind, sign } of marks.filter((one) => one.to >= plot.scales.x.min)) {
    ctx.fillStyle = css(kind === "outage" ? "--bad" : "--dim");
    ctx.globalAlpha = 1;
    ctx.fillText(sign, xOf(from), bbox.top - (kind === "version" ? 8 * devicePixelRatio : 0));
    ctx.globalAlpha = 0.25;
    const margin = (kind === "outage" ? 3 : 0.5) * devicePixelRatio;
    ctx.fillRect(xOf(from) - margin, bbox.top, xOf(to) - xOf(from) + 2 * margin, bbox.height);
  }
  ctx.restore();
}

// current() returns the newest properties of the Chart.
function optionsOf(current) {
  const { lines, least, format } = current();
  const axis = {
    font: FONT,
    stroke: () => css("--dim"),
    grid: { stroke: () => css("--line"), width: 1 },
    ticks: { show: false },
  };
  // A value between two gaps has no line, so it gets a dot.
  const lonely = ({ data }, line) =>
    [...data[0].keys()].filter((at) => !isKnown(data[line][at - 1]) && !isKnown(data[line][at + 1]));
  const series = ({ style }) => ({
    stroke: () => css(colourOf(style)),
    width: 2,
    cap: "round",
    dash: dashesOf(style).map((length) => length * devicePixelRatio),
    points: { show: false, filter: lonely, size: 6, fill: () => css(colourOf(style)) },
  });
  return {
    width: 0,
    height: HEIGHT,
    ms: 1,
    padding: [18, 26, 0, 0],
    legend: { show: false },
    cursor: { y: false, points: { show: false } },
    scales: { y: { range: (_plot, _min, max) => [0, Math.max(least, 1.1 * max)] } },
    axes: [
      { ...axis, size: 20, space: 60, incrs: TICKS_MS, values: (_, ticks) => ticks.map(tickText) },
      { ...axis, size: 60, space: 24, values: (_, ticks) => ticks.map(format) },
    ],
    series: [{}, ...lines.map(series)],
    hooks: { drawAxes: [(plot) => drawMarks(plot, current().marks)] },
  };
}

// Returns uPlot's chart in this element; null until the library has loaded. The legend works without it.
function usePlot(box, chart) {
  const [plot, setPlot] = useState(null);
  const current = useRef();
  current.current = chart;
  const { times, lines, place } = chart;
  useEffect(() => {
    const created = import("./uplot.js").then(({ default: Plot }) => {
      const one = new Plot(
        optionsOf(() => current.current),
        [],
        box.current,
      );
      setPlot(one);
      return one;
    });
    return () => created.then((one) => one.destroy());
  }, [lines.map((one) => one.style).join()]);
  useEffect(() => {
    if (!plot) return undefined;
    const fit = () => plot.setSize({ width: box.current?.clientWidth ?? 0, height: HEIGHT });
    const observer = new ResizeObserver(fit);
    observer.observe(box.current);
    DARK.addEventListener("change", fit);
    return () => {
      observer.disconnect();
      DARK.removeEventListener("change", fit);
    };
  }, [plot]);
  const data = [times, ...lines.map((one) => one.values)];
  useLayoutEffect(() => {
    if (plot?.series.length === data.length) plot.batch(() => plot.setData(data));
  }, [plot, JSON.stringify([data, chart.marks])]);
  useLayoutEffect(() => plot?.setCursor({ left: place === null ? -10 : plot.valToPos(times[place], "x"), top: 0 }));
  return plot;
}

function Chart(chart) {
  const { title, lines, format, times, marks, place, point, timeText, isFresh } = chart;
  const box = useRef(null);
  const plot = usePlot(box, chart);
  const last = times.length - 1;
  const shown = place ?? last - (chart.isLastHidden ? 1 : 0);
  const told = (value) => (isKnown(value) ? format(value) : "no data");
  const when = place === null && isFresh && shown === last ? "now" : `at ${timeText(times[shown])}`;
  const happened = marks.filter(({ from, to }) => from <= times[shown] && times[shown] <= to).map(({ text }) => text);
  const spoken = [...lines.map(({ label, values }) => `${label} ${told(values[shown])}`), ...happened].join(", ");

  const moved = ({ clientX }) => plot && point(times[plot.posToIdx(clientX - plot.over.getBoundingClientRect().left)]);
  const pressed = (event) => {
    const step = { ArrowLeft: -1, ArrowRight: 1, PageUp: -12, PageDown: 12, Home: -last, End: last }[event.key];
    if (step === undefined && event.key !== "Escape") return;
    event.preventDefault();
    point(step === undefined ? null : times[Math.min(last, Math.max(0, shown + step))]);
  };
  const legend = ({ label, values, style }) =>
    html`<li><${LineSample} style=${style} /><span>${label}</span> <b>${told(values[shown])}</b></li>`;
  return html`
    <figure class="graph">
      <figcaption><b>${title}</b> <span class="dim">${when}</span><ul>${lines.map(legend)}</ul></figcaption>
      <div class="plot" ref=${box} role="slider" tabindex="0" aria-label=${title}
        aria-valuemin="0" aria-valuemax=${last} aria-valuenow=${shown} aria-valuetext=${`${when}: ${spoken}`}
        onPointerMove=${moved} onPointerDown=${moved} onPointerLeave=${() => point(null)}
        onKeyDown=${pressed} onBlur=${() => point(null)} />
    </figure>`;
}

// charts: [{ title, lines, format(value), least, isLastHidden }]; `least` is the lowest top of the scale.
// lines: [{ label, values, style }], with a value for each step up to `lastMs`. Without a style, its position counts.
// ranges: in minutes. Until the reader chooses, it is the shortest that shows all values.
// marks: [{ from, to, kind, sign, text }], with the times of steps. below(time) draws what follows the charts.
export function Charts({ title, charts, lastMs, stepMs, ranges, isFresh, marks = [], below }) {
  const [chosen, choose] = useState(null);
  const [time, point] = useState(null); // it stays selected while new steps arrive
  const stepsOf = ({ values }) => (values.some(Boolean) ? values.length - values.findIndex(Boolean) : 0);
  const neededMs = (Math.max(...charts.flatMap((one) => one.lines.map(stepsOf))) - 1) * stepMs;
  const range = chosen ?? ranges.find((minutes) => minutes * MINUTE_MS >= neededMs) ?? ranges.at(-1);
  const count = (range * MINUTE_MS) / stepMs + 1;
  const times = Array.from({ length: count }, (_, at) => lastMs - (count - 1 - at) * stepMs);
  const place = time === null ? null : Math.min(count - 1, Math.max(0, Math.round((time - times[0]) / stepMs)));
  const shared = { times, marks, place, point, isFresh, timeText: stepMs < MINUTE_MS ? clock : minuteOf };
  const inRange = ({ values, ...line }, style) => ({
    style,
    ...line,
    values: times.map((_, at) => values.at(at - count) ?? null),
  });
  const button = (minutes) => html`
    <button type="button" aria-pressed=${minutes === range} onClick=${() => choose(minutes)}>${duration(60 * minutes)}</button>`;
  return html`
    <section class="card charts" aria-label=${title}>
      <div class="charts-head">
        <h2>${title}</h2>
        <span class="dim">Times in ${zoneOf(lastMs)}</span>
        <div role="group" aria-label="Range">${ranges.map(button)}</div>
      </div>
      <div class="graphs">
        ${charts.map((one) => html`<${Chart} key=${one.title} ...${one} ...${shared} lines=${one.lines.map(inRange)} />`)}
      </div>
      ${below?.(time)}
    </section>`;
}
