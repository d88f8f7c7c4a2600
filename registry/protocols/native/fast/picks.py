"""Cached answers to plain ``GET /route/{name}``: one for each instance, in turn.

A pick is plain if it has no options and the service uses round robin, has no routing
rules, and has no instance on trial or in slow start. The ordinary handler registers
targets here (``learn``), and picks itself as soon as one of these conditions fails.

Cached answers are valid for as long as those to reads (`reads.py`).
"""

import zlib
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial

from aiohttp import web

from registry.http.answers import NODE_HEADER
from registry.http.fast import encoding
from registry.http.fast.cache_period import CachePeriod, CachePeriods
from registry.model import Instance
from registry.protocols.cache import Cache
from registry.protocols.frontend import Context
from registry.protocols.native.endpoints.route import RouteApi
from registry.telemetry.counters import SampledLatencies

# The target that was learned first is dropped first.
MAX_TARGETS = 20_000
# For all targets and their answers together. The ordinary handler serves dropped ones.
MAX_BYTES = 32 * 1024 * 1024


@dataclass(slots=True)
class _CachedPicks:
    """One target, and its answers in one period."""

    target: bytes
    name: str
    index: int = -1
    period: CachePeriod | None = None
    instances: Sequence[Instance] = ()
    # The bodies at this index. Each is empty until its instance is picked.
    bodies: list[bytes] = field(default_factory=list)
    # The answers in this period. Each is empty until its instance is picked.
    answers: list[bytes] = field(default_factory=list)
    turn: int = -1
    # The number of picks since the last scrape.
    picked: int = 0
    size: int = 0


class FastPicks:
    """Answers the targets that it has learned."""

    def __init__(self, context: Context, api: RouteApi, periods: CachePeriods) -> None:
        """``api`` gives the bodies and headers that its own answers have."""
        self._service_index = context.discovery.service_index
        self._pool = context.picker.plain
        self._node_id = context.node_id
        self._body = api.plain_body
        self._headers = api.headers
        self._periods = periods
        # The first instance to pick: it must not be the same on all replicas.
        self._first = zlib.crc32(context.node_id.encode())
        self._entries = Cache(MAX_BYTES, keeps_newest=True, on_drop=self._count)
        # Picks by targets that were dropped since the last scrape, by service.
        self._picked: dict[str, int] = {}
        # Sampled from one answer every few milliseconds.
        self.latencies = SampledLatencies()

    def learn(self, target: bytes, name: str) -> None:
        """Answer a target here from now on: it asks for a plain pick of a service."""
        if not self.knows(target):
            self._entries.put(target, _CachedPicks(target, name), len(target))
            if len(self._entries) > MAX_TARGETS:
                self._entries.drop(next(iter(self._entries.unused())))

    def knows(self, target: bytes) -> bool:
        """Return True if the target was learned; ``answer`` may still return None."""
        return self._entries.get(target) is not None

    def answer(
        self, target: bytes, condition: bytes | None, now_s: float
    ) -> bytes | None:
        """Return the whole answer; None: the ordinary handler must pick.

        ``now_s`` is the event loop's time. Picks ignore ``condition``.
        """
        entry = self._entries.get(target)
        if entry is None:
            return None
        periods = self._periods
        if now_s >= periods.check_at_s:  # Only these answers are timed.
            periods.at(now_s)
            return self.latencies.timed(partial(self.answer, target, None, now_s))
        period = periods.present
        if period is None:
            return None
        index = self._service_index(entry.name)
        is_current = entry.period is period and entry.index == index
        if not is_current and not self._renew(entry, period, index):
            return None
        turn = entry.turn + 1
        if turn >= len(entry.answers):
            turn = 0
        entry.turn = turn
        entry.picked += 1
        return entry.answers[turn] or self._render(entry, turn, period)

    def take_counts(self) -> list[tuple[str, int]]:
        """Return each service with its picks since the last call."""
        for entry in self._entries.values():
            self._count(entry.target, entry)
        picked, self._picked = self._picked, {}
        return list(picked.items())

    def _renew(self, entry: _CachedPicks, period: CachePeriod, index: int) -> bool:
        pool = self._pool(entry.name)
        if pool is None or pool.index != index:
            self._entries.drop(entry.target)
            return False
        if entry.index != index:
            entry.index, entry.instances = index, pool.instances
            entry.bodies = [b""] * len(pool.instances)
            if entry.turn < 0:
                entry.turn = self._first % len(pool.instances)
        self._entries.touch(entry.target)  # Otherwise its growth could evict it.
        entry.period = period
        entry.answers = [b""] * len(pool.instances)
        entry.size = len(entry.target) + sum(map(len, entry.bodies))
        self._entries.resize(entry.target, entry.size)
        return True

    def _render(self, entry: _CachedPicks, turn: int, period: CachePeriod) -> bytes:
        body = entry.bodies[turn]
        if not body:
            body = self._body(entry.name, entry.index, entry.instances[turn])
            entry.bodies[turn] = body
        response = web.Response(
            headers=self._headers(entry.index), content_type="application/json"
        )
        response.headers[NODE_HEADER] = self._node_id
        head = encoding.head(response, len(body))
        answer = entry.answers[turn] = encoding.whole(head, period.date, body)
        entry.size += len(answer) + len(body)
        self._entries.resize(entry.target, entry.size)
        return answer

    def _count(self, _target: bytes, entry: _CachedPicks) -> None:
        if entry.picked:
            self._picked[entry.name] = self._picked.get(entry.name, 0) + entry.picked
            entry.picked = 0
