"""What was seen, on one clock: seconds since the recording began."""

import time
from collections.abc import Iterator
from dataclasses import dataclass, field

CALL, WRITE, READ = "call", "write", "read"
UP, LEADS = "up", "leads"


@dataclass(frozen=True, slots=True)
class Asked:
    """One thing that the client did."""

    kind: str
    began_s: float
    took_s: float
    tries: int = 1
    is_done: bool = True


@dataclass(slots=True)
class Span:
    """For how long something was the case."""

    from_s: float
    to_s: float


@dataclass(slots=True)
class Episode:
    """What was killed, and the figure that matters then."""

    title: str
    began_s: float
    ended_s: float = 0.0
    figure: str = ""
    meaning: str = ""
    more: str = ""


@dataclass
class Recording:
    """Grows while the demo runs."""

    asked: list[Asked] = field(default_factory=list)
    # By lane (a replica, or a service's instance) and what was the case.
    spans: dict[tuple[str, str], list[Span]] = field(default_factory=dict)
    episodes: list[Episode] = field(default_factory=list)
    _began_s: float = field(default_factory=time.monotonic)
    _open: set[tuple[str, str]] = field(default_factory=set)

    @property
    def now_s(self) -> float:
        """The time since it began."""
        return time.monotonic() - self._began_s

    def look(self, lane: str, kind: str, *, is_so: bool) -> None:
        """Note what is the case now."""
        key, now_s = (lane, kind), self.now_s
        spans = self.spans.setdefault(key, [])
        if is_so and key not in self._open:
            spans.append(Span(now_s, now_s))
            self._open.add(key)
        elif is_so or key in self._open:
            spans[-1].to_s = now_s
        if not is_so:
            self._open.discard(key)

    def during(self, kind: str, from_s: float, to_s: float) -> Iterator[Asked]:
        """Yield what was under way at any moment from then to then."""
        for one in self.asked:
            is_then = one.began_s <= to_s and from_s <= one.began_s + one.took_s
            if one.kind == kind and is_then:
                yield one

    def longest_s(self, kind: str, from_s: float, to_s: float) -> float:
        """Return how long the client had to wait at worst."""
        return max((one.took_s for one in self.during(kind, from_s, to_s)), default=0.0)
