"""Renders a run's result as one self-contained HTML page without scripts. No I/O."""

import math
from collections.abc import Iterator, Mapping, Sequence
from html import escape

from registry.loadtest.bench.results import Period, Result
from registry.loadtest.bench.tally import OF_CLUSTER, Series

WIDTH, HEIGHT, LEFT, BOTTOM, MARGIN = 860, 250, 64, 28, 12
# The palette of Okabe and Ito, which colour-blind readers can tell apart.
COLOURS = ("#0072b2", "#e69f00", "#009e73", "#cc79a7", "#56b4e9", "#d55e00", "#888888")
_STYLE = """
:root { color-scheme: light dark }
body { font: 16px/1.5 system-ui, sans-serif; max-width: 56rem; margin: 2rem auto;
  padding: 0 1rem }
h2 { font-size: 1.1rem; margin: 2rem 0 .25rem }
.summary { font-size: 1.3rem; font-weight: 600 }
.wide { overflow-x: auto }
table { font-size: 14px; border-collapse: collapse; font-variant-numeric: tabular-nums }
th, td { padding: .2rem .5rem; text-align: right; border-bottom: 1px solid #8884 }
svg { width: 100%; min-width: 34rem }
svg text { font-size: 13px; fill: currentColor }
line { stroke: #8884 }
polyline { fill: none; stroke-width: 2; stroke-linejoin: round }
.key { margin-right: 1rem; white-space: nowrap }
"""
LEGEND = (
    "Times are the 99th percentile, in ms. Replicas collect heartbeats for up to"
    " 250 ms. The last column is the CPU of the generator."
)
_NAMES = {Series.DELAY: "the generator's own delay", Series.CHECKS: "checks (lateness)"}

# The points of a chart's line, as (seconds, value).
_Line = Sequence[tuple[float, float]]


def step_row(step: Period) -> dict[str, str]:
    """Return the table cells for one step of the run, by column heading."""
    measured = {one: step.series.get(one) for one in OF_CLUSTER}
    rates = [one.per_second for one in measured.values() if one]
    return {
        "instances": f"{step.instances:,}",
        "per second": f"{sum(rates):,.0f}",
        **{str(n): f"{f.p99_ms:,.1f}" if f else "-" for n, f in measured.items()},
        "failed": f"{sum(step.failures.values()):,}",
        "generator": f"{step.generator_cpu_pct:.0f} %",
    }


def page(result: Result, described: str) -> str:
    """Return the HTML page. ``described`` is a description of the workload."""
    points = result.timeline
    sizes = {"instances": [(one.at_seconds, one.instances) for one in points]}
    cpu = {"CPU": [(one.at_seconds, one.generator_cpu_pct) for one in points]}
    rows = [step_row(step) for step in result.steps]
    table = [_row("th", list(row)) for row in rows[:1]]
    table += [_row("td", list(row.values())) for row in rows]
    return f"""<!doctype html>
<html lang="en"><meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>registry bench</title><style>{_STYLE}</style>
<h1>registry bench</h1>
<p class="summary">{escape(result.summary)}</p>
<p>Cluster: {escape(", ".join(result.urls))}</p>
<p>{escape(described)}</p>
<h2>Steps</h2>
<p>{escape(LEGEND)}</p>
<div class="wide"><table>{"".join(table)}</table></div>
{_chart("Instances", sizes)}
{_chart("99th percentile, in milliseconds", _lines(points, "p99_ms"), is_log=True)}
{_chart("Requests and events per second", _lines(points, "per_second", OF_CLUSTER))}
{_chart("CPU of the load generator, in percent of a core", cpu)}
</html>
"""


def _row(tag: str, cells: list[str]) -> str:
    return f"<tr>{''.join(f'<{tag}>{escape(cell)}</{tag}>' for cell in cells)}</tr>"


def _lines(
    points: list[Period], figure: str, wanted: Sequence[Series] = tuple(Series)
) -> dict[str, _Line]:
    return {
        _NAMES.get(series, series): [
            (one.at_seconds, getattr(one.series[series], figure))
            for one in points
            if series in one.series
        ]
        for series in wanted
    }


def _chart(title: str, lines: Mapping[str, _Line], *, is_log: bool = False) -> str:
    points = [point for line in lines.values() for point in line]
    if not points:
        return ""
    seconds, highest = _ticks(max(points)[0]), max(value for _, value in points)
    values = _ticks(highest)
    if is_log:
        values = [10**n for n in range(-1, math.ceil(math.log10(max(highest, 1))) + 1)]

    def x(at_s: float) -> float:
        return round(LEFT + (WIDTH - LEFT - 3 * MARGIN) * at_s / seconds[-1], 1)

    def y(value: float) -> float:
        share = value / values[-1]
        if is_log:
            share = (math.log10(max(value, values[0])) + 1) / (len(values) - 1)
        return round(HEIGHT - BOTTOM - (HEIGHT - BOTTOM - MARGIN) * share, 1)

    def parts() -> Iterator[str]:
        for value in values:
            yield f'<line x1="{LEFT}" x2="{WIDTH}" y1="{y(value)}" y2="{y(value)}"/>'
            place = f'x="{LEFT - 6}" y="{y(value) + 4}" text-anchor="end"'
            yield f"<text {place}>{value:,g}</text>"
        for at_s in seconds:
            place = f'x="{x(at_s)}" y="{HEIGHT - 6}" text-anchor="middle"'
            yield f"<text {place}>{at_s:,g} s</text>"
        for line, colour in zip(lines.values(), COLOURS, strict=False):
            path = " ".join(f"{x(at_s)},{y(value)}" for at_s, value in line)
            yield f'<polyline stroke="{colour}" points="{path}"/>'

    keys = [
        f'<span class="key"><b style="color:{colour}">\u25a0</b> {escape(name)}</span> '
        for (name, line), colour in zip(lines.items(), COLOURS, strict=False)
        if line and len(lines) > 1
    ]
    box = f'viewBox="0 0 {WIDTH} {HEIGHT}" role="img" aria-label="{title}"'
    picture = f'<div class="wide"><svg {box}>{"".join(parts())}</svg></div>'
    return f"<h2>{title}</h2><div>{''.join(keys)}</div>{picture}"


def _ticks(highest: float) -> list[float]:
    """Return up to seven round axis ticks, from 0 to at least ``highest``."""
    unit = 10.0 ** math.floor(math.log10(max(highest, 1) / 6))
    step = next(n * unit for n in (1, 2, 5, 10) if 6 * n * unit >= highest)
    return [n * step for n in range(max(1, math.ceil(highest / step)) + 1)]
