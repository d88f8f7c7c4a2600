"""The timeline as SVG: replicas, leaders, and how long the client had to wait.

What was answered at once is a thin stroke, so many of them make a band. What had to
wait is a bar as long as the wait, with its time where there is room for it.
"""

from collections.abc import Iterator

from bench.runs.markup import Markup, tag
from tests.programs.demo.recording import CALL, READ, UP, WRITE, Asked, Recording, Span

WIDTH, LEFT, RIGHT, TOP = 1100, 92, 10, 30
LANE, GAP, GROUP_GAP = 20, 6, 16
TICK_S = 5
# What takes longer is drawn as a wait.
WAIT_S = 0.1
# A replica that is down for as long before the end was killed.
KILLED_S = 0.5
CHARACTER = 6.5
ROWS = {CALL: "calls", READ: "reads", WRITE: "writes"}

STYLE = Markup("""
svg { display: block; min-width: 860px; width: 100%; height: auto; }
svg text { fill: var(--soft); font: 12px system-ui, "DejaVu Sans", sans-serif; }
svg text.name { fill: var(--ink); font-weight: 600; }
svg text.number { fill: var(--card); font-weight: 700; }
svg text.wait { fill: var(--card); font-weight: 600; }
.rule { stroke: var(--line); } .band { fill: var(--band); } .badge { fill: var(--bad); }
.up { fill: var(--up); } .leads { fill: var(--lead); }
.done { stroke: var(--ok); stroke-width: 1.2; } .key { fill: var(--ok); }
.again { stroke: var(--late); stroke-width: 2; }
.waited { fill: var(--late); } .failed { fill: var(--bad); }
.killed { stroke: var(--bad); stroke-width: 2.5; fill: none; stroke-linecap: round; }
""")


def picture(recording: Recording) -> Markup:
    """Draw it."""
    return _Picture(recording).draw()


class _Picture:
    def __init__(self, recording: Recording) -> None:
        self._recording = recording
        lanes = list(dict.fromkeys(lane for lane, _ in recording.spans))
        first = min((one.began_s for one in recording.asked), default=0.0)
        self._from_s = first
        self._to_s = max((e.ended_s for e in recording.episodes), default=first) + 1.0
        self._y: dict[str, int] = {}
        y = TOP
        for group in (
            [lane for lane in lanes if len(lane) == 1],
            [lane for lane in lanes if len(lane) > 1],
            [*ROWS],
        ):
            for name in group:
                self._y[name] = y
                y += LANE + GAP
            y += GROUP_GAP
        self._bottom = y - GROUP_GAP

    def draw(self) -> Markup:
        parts = (
            *self._frame(),
            *self._bands(),
            *self._lanes(),
            *(part for kind in ROWS for part in self._row(kind)),
        )
        box = f"0 0 {WIDTH} {self._bottom + 46}"
        return tag("svg", *parts, viewBox=box, role="img")

    def _x(self, at_s: float) -> float:
        share = (at_s - self._from_s) / (self._to_s - self._from_s)
        return round(LEFT + min(1.0, max(0.0, share)) * (WIDTH - LEFT - RIGHT), 1)

    def _frame(self) -> Iterator[Markup]:
        """Draw the names of the lanes, the time, and the key."""
        for name, y in self._y.items():
            yield tag("text", ROWS.get(name, name), x=0, y=y + 15, class_="name")
        took_s = int(self._to_s - self._from_s)
        for second in range(0, took_s + 1, TICK_S):
            x = self._x(self._from_s + second)
            yield tag("line", x1=x, x2=x, y1=TOP, y2=self._bottom, class_="rule")
            yield tag("text", f"{second} s", x=x + 3, y=self._bottom + 14)
        x = LEFT
        for kind, told in (
            ("leads", "leads"),
            ("up", "up"),
            ("key", "answered at once"),
            ("waited", "the client waits, or tries another instance"),
            ("failed", "failed"),
        ):
            y = self._bottom + 30
            yield tag("rect", x=x, y=y, width=14, height=10, rx=2, class_=kind)
            yield tag("text", told, x=x + 20, y=y + 10)
            x += 44 + int(len(told) * CHARACTER)

    def _bands(self) -> Iterator[Markup]:
        for number, episode in enumerate(self._recording.episodes, 1):
            x = self._x(episode.began_s)
            width = round(self._x(episode.ended_s) - x, 1)
            height = self._bottom - TOP + 6
            yield tag(
                "rect", x=x, y=TOP - 6, width=width, height=height, rx=4, class_="band"
            )
            yield tag("rect", x=x, y=4, width=18, height=18, rx=9, class_="badge")
            yield tag(
                "text",
                str(number),
                x=x + 9,
                y=17,
                text_anchor="middle",
                class_="number",
            )
            yield tag("text", episode.title, x=x + 24, y=17)

    def _lanes(self) -> Iterator[Markup]:
        for (lane, kind), spans in self._recording.spans.items():
            for span in spans:
                yield self._bar(span, self._y[lane], LANE, kind)
                if kind == UP and span.to_s < self._to_s - KILLED_S:
                    x, y = self._x(span.to_s) + 8, self._y[lane] + LANE / 2
                    cross = f"M{x - 4} {y - 4}l8 8M{x + 4} {y - 4}l-8 8"
                    yield tag("path", d=cross, class_="killed")

    def _row(self, kind: str) -> Iterator[Markup]:
        """Draw what the client did of one kind."""
        y = self._y[kind]
        asked = [one for one in self._recording.asked if one.kind == kind]
        quick = [one for one in asked if one.is_done and one.took_s < WAIT_S]
        yield self._strokes([one for one in quick if one.tries == 1], y, "done")
        yield self._strokes([one for one in quick if one.tries > 1], y, "again")
        for one in asked:
            if one.is_done and one.took_s < WAIT_S:
                continue
            span = Span(one.began_s, one.began_s + one.took_s)
            yield self._bar(span, y, LANE, "waited" if one.is_done else "failed")
            told = f"{one.took_s:.2f} s"
            middle = (self._x(span.from_s) + self._x(span.to_s)) / 2
            if self._x(span.to_s) - self._x(span.from_s) > len(told) * CHARACTER:
                yield tag(
                    "text",
                    told,
                    x=middle,
                    y=y + 14,
                    text_anchor="middle",
                    class_="wait",
                )

    def _strokes(self, asked: list[Asked], y: int, kind: str) -> Markup:
        strokes = (f"M{self._x(one.began_s)} {y}v{LANE}" for one in asked)
        return tag("path", d="".join(strokes), class_=kind)

    def _bar(self, span: Span, y: int, height: int, kind: str) -> Markup:
        x = self._x(span.from_s)
        width = round(max(1.5, self._x(span.to_s) - x), 1)
        told = tag("title", f"{kind} for {span.to_s - span.from_s:.2f} s")
        return tag(
            "rect", told, x=x, y=y, width=width, height=height, rx=3, class_=kind
        )
