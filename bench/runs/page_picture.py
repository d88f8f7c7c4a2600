"""Draws the ratios of the page of benchmarks as bars on a logarithmic axis."""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence

from bench.runs.markup import Markup, tag
from bench.runs.page_rows import Measured
from bench.runs.results import number

WIDTH, MARGIN, TOP, LINE = 760, 16, 40, 24
AXIS_LEFT, AXIS_RIGHT = 360, 680
# The picture has its own background, so it reads the same on light and dark pages.
PAPER, INK, GRID = "#fff", "#1c2430", "#dde2ea"
WIN, LOSS, UNCLEAR = "#7fa6f0", "#f0a04b", "#b8c0cc"
TICKS = (0.01, 0.03, 0.1, 0.3, 1, 3, 10, 30, 100, 300)
KEY = "Lines show the spread of the turns. A bar is grey if its spread includes 1."


def picture(by_peer: Mapping[str, Sequence[Measured]]) -> str:
    """Return an SVG file with a bar for each row."""
    ends = [end for rows in by_peer.values() for row in rows for end in row.spread]
    least, most = min(0.25, *ends), max(4, *ends)

    def x_of(ratio: float) -> int:
        share = math.log(ratio / least) / math.log(most / least)
        return round(AXIS_LEFT + share * (AXIS_RIGHT - AXIS_LEFT))

    bottom = TOP + LINE * sum(1 + len(rows) for rows in by_peer.values())
    height = bottom + 2 * LINE + MARGIN
    parts = [
        tag("title", "The registry beside its peers. Above 1, ours is better."),
        tag("rect", width=WIDTH, height=height, rx=8, fill=PAPER),
        _text("← the peer is better", x_of(1) - 10, LINE, "end"),
        _text("ours is better →", x_of(1) + 10, LINE),
        _text("ratio", WIDTH - MARGIN, LINE, "end"),
        _text(KEY, WIDTH - MARGIN, height - 20, "end", font_size=12),
    ]
    for tick in TICKS:
        if least <= tick <= most:
            x, colour = x_of(tick), INK if tick == 1 else GRID
            parts.append(tag("path", d=f"M{x} {TOP}V{bottom}", stroke=colour))
            parts.append(_text(f"{tick:g}", x, bottom + 14, "middle"))
    lines = iter(range(TOP + LINE // 2, bottom, LINE))
    for peer, rows in by_peer.items():
        parts.append(_text(f"Beside {peer}", MARGIN, next(lines), font_weight=700))
        for row in rows:
            parts += _bar(row, next(lines), x_of)
    svg = tag(
        "svg",
        Markup("\n".join(("", *parts, ""))),
        xmlns="http://www.w3.org/2000/svg",
        viewBox=f"0 0 {WIDTH} {height}",
        font_family="system-ui, sans-serif",
        font_size=13,
        fill=INK,
    )
    return f"{svg}\n"


def _bar(row: Measured, y: int, x_of: Callable[[float], int]) -> Iterator[Markup]:
    low, high = row.spread
    colour = WIN if low > 1 else LOSS if high < 1 else UNCLEAR
    left, right = sorted((x_of(1), x_of(row.ratio)))
    yield tag("path", d=f"M{MARGIN} {y - LINE // 2}H{WIDTH - MARGIN}", stroke=GRID)
    yield _text(row.what, MARGIN + 10, y)
    yield tag("rect", x=left, y=y - 7, width=right - left, height=14, fill=colour)
    whisker = f"M{x_of(low)} {y - 3}v6m0-3H{x_of(high)}m0-3v6"
    yield tag("path", d=whisker, stroke=INK)
    yield _text(number(row.ratio), WIDTH - MARGIN, y, "end")


def _text(text: str, x: int, y: int, anchor: str = "start", **style: int) -> Markup:
    """Return a line of text whose middle is at the height ``y``."""
    return tag("text", text, x=x, y=y + 5, text_anchor=anchor, **style)
