"""A platform whose calls take given times."""

from registry.diagnosis.service_states.answers import States
from registry.discovery.hidden_names import sees_all
from registry.routing.traffic.latencies import add_sample
from registry.state.catalog.commands import (
    CallCounts,
    Dependency,
    NoteCallers,
    NoteTraffic,
)
from tests.support.service_metrics import Platform


def counts_of(pair, latencies_ms, span_ms=10_000):
    """``pair`` is such as "web>shop"."""
    caller, name = pair.split(">")
    counts = CallCounts((name, "itself", caller), span_ms, len(latencies_ms))
    add_sample(counts.latencies, counts.calls, latencies_ms)
    return counts


def slowing_rounds(now_ms, pairs):
    """Return two minutes of calls of 15 ms, and then two of 1.8 s, up to now."""
    return [
        NoteTraffic(
            items=tuple(
                counts_of(p, [15 if ago_s >= 120 else 1_800] * 20) for p in pairs
            ),
            at_ms=now_ms - 1_000 * ago_s,
        )
        for ago_s in range(230, -1, -10)
    ]


class Paced(Platform):
    def __init__(self, *pairs):
        super().__init__()
        for name in sorted({pair.partition(">")[2] for pair in pairs}):
            self.up(name)
        keys = (counts_of(pair, ()).key for pair in pairs)
        noted = tuple(Dependency(key, "", ("watch",), 1) for key in keys)
        self._now(NoteCallers, replica="a", expected=0, steady_ms=0, dependencies=noted)

    def run(self, seconds, calls, watched="shop"):
        """Play rounds with these latencies by pair; say in which one it was slow."""
        found = []
        for _ in range(seconds // 10):
            self.wait(10)
            drawn = calls() if callable(calls) else calls
            items = (counts_of(pair, ms) for pair, ms in drawn.items() if ms)
            self._now(NoteTraffic, items=tuple(items))
            found.append(bool(self.versions.slowdowns.of(watched)))
        return found

    def states(self, sees=sees_all):
        return States(self.context, self.versions, sees)
