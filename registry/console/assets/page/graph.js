// A small graph of the last minutes: a few lines, with the value under the pointer, or chosen by the arrow keys.

import { html } from "./dom.js";
import { clock, minuteOf } from "./words.js";

const LEAST_SAMPLES = 24; // so that two minutes after a start do not look like fifteen

// The scale ends at 1, 2 or 5 times a power of ten.
export function topOf(most, least) {
  const wanted = Math.max(most, least);
  const power = 10 ** Math.floor(Math.log10(wanted));
  return [1, 2, 5, 10].find((step) => step * power >= wanted * 0.999) * power;
}

const isKnown = (value) => typeof value === "number";

// The commands of two SVG paths: the line, with gaps where nothing is known, and a dot for each value between two gaps.
function pathsOf(values, width, top) {
  let path = "", dots = "";
  values.forEach((value, place) => {
    if (!isKnown(value)) return;
    const at = `${width - values.length + place} ${(100 - 100 * Math.min(1, value / top)).toFixed(2)}`;
    const isOpen = isKnown(values[place - 1]);
    path += `${isOpen ? "L" : "M"}${at}`;
    if (!isOpen && !isKnown(values[place + 1])) dots += `M${at}h0`;
  });
  return [path, dots];
}

const minutes = (seconds) => seconds < 100 ? `${seconds} s` : `${Math.round(seconds / 60)} min`;

// The dashes tell lines apart without colour. The colours are in overview.css; no pair repeats within 42 lines.
const COLOURS = 6, DASHES = ["none", "6 5", "0.1 4", "10 4 0.1 4", "2 5", "12 6", "5 4 0.1 4 0.1 4"];
const strokeOf = (style) => ({ stroke: `var(--line-${style % COLOURS})`, strokeDasharray: DASHES[style % DASHES.length] });

export const LineSample = ({ style }) => html`
  <svg class="line-sample" viewBox="0 0 22 4" aria-hidden="true"><path d="M1 2H21" style=${strokeOf(style)} /></svg>`;

// lines: [{ label, values, style }], oldest first; without a style, a line has that of its position. timeOf(place): when that was;
// format(value): with its unit; missing: the words for no value. marks: [{ from, to, kind, sign, text }], by places.
// place: of the value that is shown, or null for `newest`; point(place) chooses another one. All graphs of a view share it.
export function Graph({ title, lines, everySeconds, timeOf, format, least, place, point, isFresh, newest, marks = [], missing = "unknown", leastSamples = LEAST_SAMPLES }) {
  const count = lines[0].values.length;
  const width = Math.max(count, leastSamples);
  const top = topOf(Math.max(0, ...lines.flatMap(({ values }) => values.filter(isKnown))), least);
  const shown = place ?? newest ?? count - 1;
  const told = (value) => isKnown(value) ? format(value) : missing;
  const timeText = (at) => (everySeconds < 60 ? clock : minuteOf)(timeOf(at));
  const when = place === null && isFresh && shown === count - 1 ? "now" : `at ${timeText(shown)}`;
  const happened = marks.filter(({ from, to }) => from <= shown && shown <= to).map(({ text }) => text);
  const values = [...lines.map(({ label, values }) => `${label} ${told(values[shown])}`), ...happened].join(", ");

  const moved = (event) => {
    const box = event.currentTarget.getBoundingClientRect();
    const x = Math.round((event.clientX - box.left) / box.width * (width - 1)) - (width - count);
    point(Math.min(count - 1, Math.max(0, x)));
  };
  const pressed = (event) => {
    const next = { ArrowLeft: shown - 1, ArrowRight: shown + 1, PageUp: shown - 12, PageDown: shown + 12, Home: 0, End: count - 1 }[event.key];
    if (next === undefined && event.key !== "Escape") return;
    event.preventDefault();
    point(next === undefined ? null : Math.min(count - 1, Math.max(0, next)));
  };
  const xOf = (at) => width - count + at;
  // A mark covers its samples, and half of the way to their neighbours.
  const area = ({ from, to }) => `M${Math.max(0, xOf(from) - 0.5)} 0V100H${Math.min(width - 1, xOf(to) + 0.5)}V0Z`;
  return html`
    <figure class="graph">
      <figcaption>
        <b>${title}</b> <span class="dim">${when}</span>
        <ul>${lines.map(({ label, values, style }, line) => html`
          <li><${LineSample} style=${style ?? line} /><span title=${label}>${label}</span> <b>${told(values[shown])}</b></li>`)}</ul>
      </figcaption>
      <div class="plot" role="slider" tabindex="0" aria-label=${`${title} of the last ${minutes(count * everySeconds)}`}
        aria-valuemin="0" aria-valuemax=${count - 1} aria-valuenow=${shown} aria-valuetext=${`${when}: ${values}`}
        onPointerMove=${moved} onPointerDown=${moved} onPointerLeave=${() => point(null)} onKeyDown=${pressed} onBlur=${() => point(null)}>
        <span class="top">${format(top)}</span>
        <svg viewBox=${`0 0 ${width - 1} 100`} preserveAspectRatio="none" aria-hidden="true">
          ${marks.map((one) => one.kind === "outage" ? html`<path class="outage" d=${area(one)} />` : html`<path class="event" d=${`M${xOf(one.from)} 0V100`} />`)}
          <path class="grid" d=${[0, 50, 100].map((y) => `M0 ${y}H${width - 1}`).join("")} />
          ${place !== null && html`<path class="pointer" d=${`M${xOf(shown)} 0V100`} />`}
          ${lines.map(({ values, style }, line) => {
            const [path, dots] = pathsOf(values, width, top), stroke = strokeOf(style ?? line);
            return html`<path data-line=${line} style=${stroke} d=${path} />${dots && html`<path class="dots" style=${{ stroke: stroke.stroke }} d=${dots} />`}`;
          })}
        </svg>
        ${marks.length > 0 && html`
          <div class="signs" aria-hidden="true">${marks.map(({ from, kind, sign, text }) => html`
            <i data-kind=${kind} title=${text} style=${{ left: `${100 * xOf(from) / (width - 1)}%` }}>${sign}</i>`)}</div>`}
      </div>
      <div class="span dim" aria-hidden="true"><span>${minutes((width - 1) * everySeconds)} ago</span><span>${isFresh ? "now" : timeText(count - 1)}</span></div>
    </figure>`;
}
