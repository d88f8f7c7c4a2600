"""Cached answers to ``GET /services/{name}``.

The ordinary handler parses a target and registers it here (``learn``). From then on
both build their answers from the same bodies. A cached answer is valid until the
service's index changes or its period ends (`cache_period.py`).
"""

from collections import deque
from dataclasses import dataclass, field
from functools import partial

from aiohttp import web
from multidict import CIMultiDict

from registry.http.answers import NODE_HEADER, is_unchanged
from registry.http.fast import encoding
from registry.http.fast.cache_period import CachePeriod, CachePeriods
from registry.protocols.cache import Cache
from registry.protocols.frontend import Context
from registry.protocols.native.endpoints.services import ServicesApi
from registry.services.discovery import InstanceFilter
from registry.telemetry.counters import SampledLatencies

TARGETS_PER_SERVICE = 16
# For all cached answers together. The target that was learned first is dropped first.
MAX_BYTES = 64 * 1024 * 1024
# What an entry costs in addition to its answer, about.
ENTRY_BYTES = 1_000
# What each byte of a target costs, about: it may name a thousand tags.
TARGET_COST = 10


@dataclass(slots=True)
class _CachedRead:
    """One target, and its answer in one period."""

    name: str
    wanted: InstanceFilter
    index: int = -1
    period: CachePeriod | None = None
    answer: bytes = b""
    # The answer's headers, for conditional requests.
    headers: CIMultiDict[str] = field(default_factory=CIMultiDict)
    head: bytes = b""
    # The cluster, the index and the length that ``head`` contains.
    head_of: tuple[str, int, int] = ("", -1, -1)


class FastReads:
    """Invariant: ``_by_name`` holds the targets of ``_entries``, oldest first."""

    def __init__(
        self, context: Context, api: ServicesApi, periods: CachePeriods
    ) -> None:
        """``api`` gives the bodies and headers that its own answers have."""
        self._discovery = context.discovery
        self._service_index = context.discovery.service_index
        self._node_id = context.node_id
        self._bodies = api.bodies
        self._headers = api.service_headers
        self._periods = periods
        self._entries = Cache(MAX_BYTES, overhead=ENTRY_BYTES, on_drop=self._dropped)
        self._by_name: dict[str, deque[bytes]] = {}
        # Answers with a list since the last scrape.
        self.listed = 0
        # Answers without a list (304) since the last scrape.
        self.unchanged = 0
        # Sampled from one answer every few milliseconds.
        self.latencies = SampledLatencies()

    def learn(self, target: bytes, name: str, wanted: InstanceFilter) -> None:
        """Answer a target here from now on. Each service keeps its newest targets."""
        if self.knows(target) or not self._discovery.is_known(name):
            return
        targets = self._by_name.setdefault(name, deque())
        targets.append(target)
        if len(targets) > TARGETS_PER_SERVICE:
            self._entries.drop(targets[0])
        self._entries.put(target, _CachedRead(name, wanted), TARGET_COST * len(target))

    def knows(self, target: bytes) -> bool:
        """Return True if the target was learned; ``answer`` may still return None."""
        return self._entries.get(target) is not None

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
        if now_s >= periods.check_at_s:  # Only these answers are timed.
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
        self, entry: _CachedRead, condition: bytes, period: CachePeriod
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

    def _renew(self, target: bytes, entry: _CachedRead, period: CachePeriod) -> bool:
        try:
            body = self._bodies.at_once(entry.name, entry.wanted)
        except Exception:
            # A defect. The ordinary handler will meet it too, log it and answer 500.
            return False
        if body is None:  # gone, or too large to be rendered in one turn
            if not self._discovery.is_known(entry.name):
                self._entries.drop(target)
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
        size = TARGET_COST * len(target) + len(entry.answer) + body.size
        self._entries.resize(target, size)
        return True

    def _dropped(self, target: bytes, entry: _CachedRead) -> None:
        targets = self._by_name[entry.name]
        targets.remove(target)
        if not targets:
            del self._by_name[entry.name]
