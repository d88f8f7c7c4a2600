"""Cached answers to ``GET /services/{name}``.

The ordinary handler parses a target and registers it here (``learn``). From then on
both build their answers from the same bodies. A cached answer is valid until the
service's index changes or its period ends (`cache_period.py`).
"""

from collections import OrderedDict, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from aiohttp import web
from multidict import CIMultiDict

from registry.http.answers import is_unchanged
from registry.http.connections.middleware import NODE_HEADER
from registry.http.fast import encoding
from registry.http.fast.cache_period import CachePeriod, CachePeriods
from registry.protocols.native.messages.service_lists import ServiceBodies
from registry.services.discovery import Discovery, InstanceFilter
from registry.telemetry.counters import SampledLatencies

TARGETS_PER_SERVICE = 16
# Of all cached answers. The target that was learned first is dropped first.
MAX_BYTES = 64 * 1024 * 1024
# What an entry costs in addition to its answer, about.
ENTRY_BYTES = 1_000
# What each byte of a target costs, about: it may name a thousand tags.
TARGET_COST = 10

Headers = Callable[[InstanceFilter, int], dict[str, str]]


@dataclass(slots=True)
class _Entry:
    """One target, and its answer in one period."""

    name: str
    wanted: InstanceFilter
    index: int = -1
    period: CachePeriod | None = None
    answer: bytes = b""
    # Of the answer, for conditional requests.
    headers: CIMultiDict[str] = field(default_factory=CIMultiDict)
    head: bytes = b""
    # The cluster, the index and the length that ``head`` contains.
    head_of: tuple[str, int, int] = ("", -1, -1)
    size: int = 0


class FastReads:
    """Invariant: ``_bytes`` is the size of all entries."""

    def __init__(
        self,
        discovery: Discovery,
        bodies: ServiceBodies,
        periods: CachePeriods,
        *,
        node_id: str,
        headers: Headers,
        max_bytes: int = MAX_BYTES,
    ) -> None:
        """``headers(wanted, index)`` returns those of an ordinary answer."""
        self._discovery = discovery
        self._service_index = discovery.service_index
        self._bodies = bodies
        self._periods = periods
        self._node_id = node_id
        self._headers = headers
        self._max_bytes = max_bytes
        self._entries: OrderedDict[bytes, _Entry] = OrderedDict()
        self._by_name: dict[str, deque[bytes]] = {}
        self._bytes = 0
        # Answers with a list since the last scrape.
        self.listed = 0
        # Answers without one (304) since the last scrape.
        self.unchanged = 0
        # Of one answer in some milliseconds.
        self.latencies = SampledLatencies()

    def learn(self, target: bytes, name: str, wanted: InstanceFilter) -> None:
        """Answer a target here from now on. Each service keeps its newest targets."""
        if target in self._entries or not self._discovery.is_known(name):
            return
        targets = self._by_name.setdefault(name, deque())
        targets.append(target)
        entry = self._entries[target] = _Entry(name, wanted)
        if len(targets) > TARGETS_PER_SERVICE:
            self._forget(targets[0])
        self._resize(entry, _size_of(target))

    def knows(self, target: bytes) -> bool:
        """Return True if the target was learned; ``answer`` may still return None."""
        return target in self._entries

    def answer(
        self, target: bytes, condition: bytes | None, now_s: float
    ) -> bytes | None:
        """Return the whole answer; None: the ordinary handler must answer.

        ``now_s`` is the event loop's time.
        """
        entry = self._entries.get(target)
        if entry is None:
            return None
        periods = self._periods
        if now_s >= periods.check_at_s:  # Only these are timed.
            periods.at(now_s)
            answer = partial(self.answer, target, condition, now_s)
            return self.latencies.timed(answer)
        period = periods.present
        if period is None:
            return None
        index = self._service_index(entry.name)
        is_current = entry.period is period and entry.index == index
        if not is_current and not self._renew(target, entry, period):
            return None
        if condition is not None:
            return self._conditional(entry, condition, period)
        self.listed += 1
        return entry.answer

    def _conditional(
        self, entry: _Entry, condition: bytes, period: CachePeriod
    ) -> bytes:
        asked = condition.decode("utf-8", "surrogateescape")
        if not is_unchanged(asked, entry.headers.get("ETag")):
            self.listed += 1
            return entry.answer
        self.unchanged += 1
        headers = entry.headers.copy()
        del headers["Content-Type"]
        return encoding.unchanged(
            web.Response(status=304, headers=headers), period.date
        )

    def _renew(self, target: bytes, entry: _Entry, period: CachePeriod) -> bool:
        try:
            body = self._bodies.at_once(entry.name, entry.wanted)
        except Exception:
            # A defect. The ordinary handler will meet it too, log it and answer 500.
            return False
        if body is None:  # gone, or too large to be rendered in one turn
            if not self._discovery.is_known(entry.name):
                self._forget(target)
            return False
        head_of = (self._periods.cluster_id, body.index, body.size)
        if entry.head_of != head_of:
            response = web.Response(
                headers=self._headers(entry.wanted, body.index),
                content_type="application/json",
            )
            response.headers[NODE_HEADER] = self._node_id
            entry.head, entry.head_of = encoding.head(response, body.size), head_of
            entry.headers = response.headers
        entry.index, entry.period = body.index, period
        entry.answer = encoding.whole(entry.head, period.date, body.pieces[0])
        self._resize(entry, _size_of(target) + len(entry.answer) + body.size)
        return True

    def _resize(self, entry: _Entry, size: int) -> None:
        self._bytes += size - entry.size
        entry.size = size
        while self._bytes > self._max_bytes and self._entries:
            self._forget(next(iter(self._entries)))

    def _forget(self, target: bytes) -> None:
        entry = self._entries.pop(target)
        self._bytes -= entry.size
        targets = self._by_name[entry.name]
        targets.remove(target)
        if not targets:
            del self._by_name[entry.name]


def _size_of(target: bytes) -> int:
    """Return the memory that an entry takes without its answer."""
    return ENTRY_BYTES + TARGET_COST * len(target)
