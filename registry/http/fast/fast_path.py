"""What all connections share to answer requests without aiohttp.

Everything that has arrived on all connections is handled in one turn of the event loop.
Each answer takes microseconds, but ten thousand of them would make the turn so long
that the followers miss their leader. So after some hundreds a connection keeps what it
receives, and a `TurnQueue` lets it continue in one of the next turns. Below that number
this costs one comparison per chunk.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from math import inf
from typing import Protocol

from registry.http.connections.turn_queue import Share, TurnQueue
from registry.http.fast.parser import PlainRequest
from registry.http.fast.tokens import KnownTokens
from registry.protocols.native.fast.picks import FastPicks
from registry.protocols.native.fast.reads import FastReads
from registry.protocols.native.fast.reports import REPORT_ROUTE, FastReports
from registry.protocols.native.fast.writes import FastWrites
from registry.routing.picks.pools import ROUND_ROBIN
from registry.telemetry.counters import Latencies

# Answers in a turn: about 10 ms.
SHARE = Share(512, 1, inf)
# In answers: what aiohttp does with a request before the request can wait in its queue.
AIOHTTP_COSTS = 8
READ_ROUTE = "/services/{service_name}"
PICK_ROUTE = "/route/{service_name}"


class ManyRequestsObserver(Protocol):
    """Counts many answered requests at once."""

    def observe_request(
        self, method: str, route: str, status: int, count: int = 1
    ) -> None:
        """``route`` is the path's template."""

    def observe_pick(self, service: str, policy: str, count: int = 1) -> None:
        """Instances of a service were picked by this policy."""


@dataclass(slots=True)
class FastPath:
    """Reads, picks and reports are counted in plain integers (I3)."""

    reads: FastReads
    picks: FastPicks
    reports: FastReports
    writes: FastWrites
    # None: requests need no token.
    tokens: KnownTokens | None
    queue: TurnQueue
    # Given without aiohttp, since the start.
    answers: int = 0

    def knows(self, target: bytes) -> bool:
        """Return True if a GET will probably be answered here."""
        return self.reads.knows(target) or self.picks.knows(target)

    def know_all(self, requests: Iterable[PlainRequest]) -> bool:
        """Return True if all of these will probably be answered here."""
        for request in requests:
            if request.method == b"GET":
                if request.body or not self.knows(request.target):
                    return False
            elif not (self.writes.knows(request) or self.reports.knows(request)):
                return False
        return True

    def answer(self, request: PlainRequest, now_s: float) -> bytes | None:
        """Return the whole answer to a GET; None: the ordinary handler must answer."""
        target = request.target
        answer = self.reads.answer(target, request.condition, now_s)
        return answer or self.picks.answer(target, now_s)

    def flush_counts(self, observer: ManyRequestsObserver) -> None:
        """Give the metrics the requests since the last call."""
        reads = self.reads
        listed, reads.listed = reads.listed, 0
        unchanged, reads.unchanged = reads.unchanged, 0
        reads.latencies.answered += listed + unchanged
        for status, count in ((200, listed), (304, unchanged)):
            if count:
                observer.observe_request("GET", READ_ROUTE, status, count)
        if reports := self.reports.take_count():
            observer.observe_request("POST", REPORT_ROUTE, 202, reports)
            self.reports.latencies.answered += reports
        for service, count in self.picks.take_counts():
            observer.observe_request("GET", PICK_ROUTE, 200, count)
            observer.observe_pick(service, ROUND_ROBIN, count)
            self.picks.latencies.answered += count

    def latencies(self) -> Mapping[tuple[str, ...], Latencies]:
        """Return how long some answers took, by method and route."""
        return {
            ("GET", READ_ROUTE): self.reads.latencies,
            ("GET", PICK_ROUTE): self.picks.latencies,
            ("POST", REPORT_ROUTE): self.reports.latencies,
            **{("POST", r): taken for r, taken in self.writes.latencies.items()},
        }

    def counters(self) -> Mapping[str, float]:
        """Return the numbers that a scrape shows."""
        return {"registry_fast_answers_total": float(self.answers)}
