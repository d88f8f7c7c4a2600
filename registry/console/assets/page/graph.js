// A small graph of the last minutes: one or two lines, with the value under the pointer, or chosen by the arrow keys.

import { html } from "./dom.js";

const LEAST_SAMPLES = 24; // so that two minutes after a start do not look like fifteen

// The scale ends at 1, 2 or 5 times a power of ten.
export function topOf(most, least) {
  const wanted = Math.max(most, least);
  const power = 10 ** Math.floor(Math.log10(wanted));
  return [1, 2, 5, 10].find((step) => step * power >= wanted * 0.999) * power;
}

const isKnown = (value) => typeof value === "number";

// The commands of an SVG path. Where nothing is known, it has a gap; a value between two gaps is a dot.
function pathOf(values, width, top) {
  let path = "", isOpen = false;
  values.forEach((value, place) => {
    const x = width - values.length + place;
    if (!isKnown(value)) isOpen = false;
    else {
      const at = `${x} ${(100 - 100 * Math.min(1, value / top)).toFixed(2)}`;
      path += isOpen ? `L${at}` : `M${at}h0`;
      isOpen = true;
    }
  });
  return path;
}

export const clock = (time) => new Date(time).toLocaleTimeString([], { hour: "2-digit", minute: "2-digit", second: "2-digit" });

const minutes = (seconds) => seconds < 100 ? `${seconds} s` : `${Math.round(seconds / 60)} min`;

// lines: [{ label, values }], oldest first; timeOf(place): when that was; format(value): with its unit.
// place: of the value that is shown, or null for the newest; point(place) chooses another one. All graphs of a view share it.
export function Graph({ title, lines, everySeconds, timeOf, format, least, place, point, isFresh }) {
  const count = lines[0].values.length;
  const width = Math.max(count, LEAST_SAMPLES);
  const top = topOf(Math.max(0, ...lines.flatMap(({ values }) => values.filter(isKnown))), least);
  const shown = place ?? count - 1;
  const told = (value) => isKnown(value) ? format(value) : "unknown";
  const when = place === null ? isFresh ? "now" : `at ${clock(timeOf(shown))}` : `at ${clock(timeOf(place))}`;
  const values = lines.map(({ label, values }) => `${label} ${told(values[shown])}`).join(", ");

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
  const x = width - count + shown;
  return html`
    <figure class="graph">
      <figcaption>
        <b>${title}</b> <span class="dim">${when}</span>
        <ul>${lines.map(({ label, values }, line) => html`<li data-line=${line}>${label} <b>${told(values[shown])}</b></li>`)}</ul>
      </figcaption>
      <div class="plot" role="slider" tabindex="0" aria-label=${`${title} of the last ${minutes(count * everySeconds)}`}
        aria-valuemin="0" aria-valuemax=${count - 1} aria-valuenow=${shown} aria-valuetext=${`${when}: ${values}`}
        onPointerMove=${moved} onPointerDown=${moved} onPointerLeave=${() => point(null)} onKeyDown=${pressed} onBlur=${() => point(null)}>
        <span class="top">${format(top)}</span>
        <svg viewBox=${`0 0 ${width - 1} 100`} preserveAspectRatio="none" aria-hidden="true">
          <path class="grid" d=${[0, 50, 100].map((y) => `M0 ${y}H${width - 1}`).join("")} />
          ${place !== null && html`<path class="pointer" d=${`M${x} 0V100`} />`}
          ${lines.map(({ values }, line) => html`<path data-line=${line} d=${pathOf(values, width, top)} />`)}
        </svg>
      </div>
      <div class="span dim" aria-hidden="true"><span>${minutes((width - 1) * everySeconds)} ago</span><span>${isFresh ? "now" : clock(timeOf(count - 1))}</span></div>
    </figure>`;
}
