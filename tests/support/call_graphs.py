"""Random platforms whose requests are played one by one, with planted faults.

Each failed request knows the fault that it came from, so it can judge a likely cause.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass
from random import Random
from typing import NamedTuple

from registry.routing.traffic.latencies import add_sample
from registry.state.catalog.commands import (
    CallCounts,
    Dependency,
    NoteCallers,
    NoteTraffic,
)
from tests.support.service_metrics import Platform

KINDS = ("chain", "fan-out", "cycle", "hang", "two faults", "optional")
ROUND_S, MAX_DEPTH = 10, 12
NOISE = "noise"


@dataclass
class Edge:
    callee: str
    # The share of the caller's requests that need it.
    share: float = 1.0
    timeout_ms: float = 5_000
    tries: int = 1
    is_optional: bool = False


class Result(NamedTuple):
    took_ms: float
    # The service whose fault has made it fail or wait; empty if all is well.
    origin: str = ""
    has_failed: bool = False


class Graph:
    """Services with lower numbers call those with higher ones, except in cycles."""

    def __init__(self, kind, seed):
        self.random = random = Random(f"{kind} {seed}")
        self.names = names = [f"s{n}" for n in range(random.randint(5, 12))]
        self.edges = {name: [] for name in names}
        self.noise = {name: random.choice((0, 0, 0.002, 0.01)) for name in names}
        self.requests = random.choice((10, 30, 60))
        for n, name in enumerate(names[1:], 1):
            near = names[n - 1] if kind == "chain" else random.choice(names[:n])
            self._link(names[0] if kind == "fan-out" and n < 5 else near, name)
            if n > 1 and random.random() < 0.4:
                self._link(random.choice(names[: n - 1]), name)
        culprits = random.sample(names[1:], 2 if kind == "two faults" else 1)
        for _ in range(3 * (kind == "cycle")):
            caller = random.choice((culprits[0], *names[2:]))
            callee = random.choice(names[: names.index(caller)])
            self.edges[caller].insert(0, Edge(callee, random.uniform(0.05, 0.15)))
        ways = ("hangs", "slow") if kind == "hang" else ("down", "errors", "errors")
        self.planted = {name: random.choice(ways) for name in culprits}
        self.error_share = random.choice((0.2, 0.5, 1.0))
        self.faults = {}
        self.platform = Platform()
        self._counts = {}
        # For each service: the origins of its failed requests, and "" for the others.
        self.origins = defaultdict(Counter)
        if kind == "optional":
            self.faults["ads"] = random.choice(("down", "errors"))
            self.noise["ads"], self.edges["ads"] = 0, []
            for name in {culprits[0], *random.sample(names, 3)}:
                self.edges[name].insert(0, Edge("ads", is_optional=True))

    def _link(self, caller, callee):
        random = self.random
        if all(edge.callee != callee for edge in self.edges[caller]):
            share, tries = random.choice((1, 1, 0.6, 0.3)), random.choice((1, 1, 2))
            timeout_ms = random.choice((2_000, 5_000, 10_000))
            self.edges[caller].append(Edge(callee, share, timeout_ms, tries))

    def play(self):
        """Play two days with a few rounds, then the faults for up to three minutes."""
        platform = self.platform
        for name in self.edges:
            platform.up(name)
        if self.faults.get("ads") == "down":
            platform.lose("ads")
        for _ in range(58 * ("ads" in self.faults)):
            self._round(2, pause_s=3_000)
        self._note_callers()
        for _ in range(5):
            self._round(self.requests)
        for name, fault in self.planted.items():
            self.faults[name] = fault
            if fault == "down":
                platform.lose(name)
            for _ in range(self.random.randint(0, 3)):
                self._round(self.requests)
        for _ in range(self.random.randint(0, 8)):
            self._round(self.requests)
        self.origins.clear()
        for _ in range(4):
            self._round(self.requests)

    def _note_callers(self):
        pairs = [(e.callee, name) for name, own in self.edges.items() for e in own]
        now_ms = self.platform.clock.wall_ms()
        noted = tuple(
            Dependency((callee, "itself", caller), "", ("watch",), now_ms)
            for callee, caller in pairs
        )
        command = NoteCallers(
            replica="a", expected=0, steady_ms=0, dependencies=noted, at_ms=now_ms
        )
        self.platform.apply(command)

    def _round(self, requests, pause_s=ROUND_S):
        """Users call the first service, and a job calls the third."""
        for _ in range(requests):
            self._call("users", Edge("s0", timeout_ms=15_000), 0)
        for _ in range(requests // 5):
            self._call("job", Edge("s2", timeout_ms=15_000), 0)
        self.platform.wait(pause_s)
        items, self._counts = tuple(self._counts.values()), {}
        at_ms = self.platform.clock.wall_ms()
        self.platform.apply(NoteTraffic(items=items, at_ms=at_ms))

    def _call(self, caller, edge, depth):
        key = edge.callee, "itself", caller
        counts = self._counts.setdefault(key, CallCounts(key, ROUND_S * 1_000))
        waited_ms = 0.0
        for _ in range(edge.tries):
            took_ms, origin, has_failed = self._serve(edge.callee, depth)
            is_late = took_ms > edge.timeout_ms
            took_ms, has_failed = min(took_ms, edge.timeout_ms), has_failed or is_late
            waited_ms += took_ms
            is_down = self.faults.get(edge.callee) == "down"
            counts.calls += 1
            counts.errors += has_failed
            counts.timeouts += is_late
            counts.server_errors += has_failed and not (is_late or is_down)
            add_sample(counts.latencies, 1, () if is_down else (took_ms,))
            self.origins[edge.callee][origin * has_failed] += 1
            if not has_failed:
                break
        return Result(waited_ms, origin, has_failed)

    def _serve(self, name, depth):
        random, fault = self.random, self.faults.get(name)
        if fault in ("down", "hangs"):
            return Result(1e9 * (fault == "hangs"), name, True)
        took_ms, origin = random.uniform(2, 20), ""
        if fault == "slow":
            took_ms, origin = 7_000, name
        for edge in self.edges[name]:
            if depth < MAX_DEPTH and random.random() < edge.share:
                result = self._call(name, edge, depth + 1)
                took_ms += result.took_ms
                if result.has_failed and not edge.is_optional:
                    return Result(took_ms, result.origin, True)
                if result.took_ms > 1_000:
                    origin = result.origin
        share = 1 if name == "ads" else self.error_share
        if fault == "errors" and random.random() < share:
            return Result(took_ms, name, True)
        if random.random() < self.noise[name]:
            return Result(took_ms, NOISE, True)
        return Result(took_ms, origin)

    def causes_of(self, name):
        """Return the other services whose planted faults have made requests fail."""
        return self.origins[name].keys() & self.planted.keys() - {name}

    def is_victim(self, name):
        """True if a tenth of its requests, and at least ten, fail by others' faults."""
        found = self.origins[name]
        failed = sum(found[origin] for origin in self.causes_of(name))
        return failed >= max(10, found.total() / 10)
