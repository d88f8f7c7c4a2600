"""Which requests wait under overload, and for how long: one queue for each priority.

Each priority gets its own share of the event loop (``SHARES``). As the load rises,
requests that list many services are refused first, and registrations next. Discovery
and heartbeats are not refused; they just become slower.

The fast path answers within microseconds, and has a queue of its own
(`fast/fast_path.py`). A fast-path request also waits in the queues here, unless it has
the priority ``FIRST`` or is a small pick or report. For example, a registration passes
through both queues.
"""

from collections.abc import Awaitable, Mapping
from enum import Enum
from functools import partial
from math import inf
from typing import cast

from aiohttp import web

from registry.http.connections.connection import READS, ApiProtocol, CancelWhenLost
from registry.http.connections.turn_queue import Share, TurnQueue
from registry.ports import Clock
from registry.telemetry.counters import Counters


class Priority(Enum):
    """A request's priority under overload. The value is used as a metric label."""

    # Discovery, heartbeats, probes, and the requests of operators.
    FIRST = "urgent"
    # New streams, and blocking queries that a change has woken. They are never refused:
    # they arrive by the thousand, and would retry at once.
    WATCH = "watch"
    # Picks and reports. One request may contain hundreds of them.
    BATCH = "batch"
    REGISTRATION = "registration"
    # Requests to acquire a lock. Renewals and releases have priority FIRST.
    LOCK = "lock"
    # Requests that are about many services. People and tools send them.
    COSTLY = "costly"


# Each priority's share of the event loop. Even if all shares are used up, one iteration
# of the loop takes only a few milliseconds.
SHARES: dict[Priority, Share] = {
    Priority.FIRST: Share(8, 1, inf),
    Priority.WATCH: Share(4, 1, inf),
    Priority.BATCH: Share(1, 2, 5.0),
    Priority.REGISTRATION: Share(32, 1, 5.0, small_costs=1 / 4),
    Priority.LOCK: Share(4, 1, 5.0),
    Priority.COSTLY: Share(1, 8, 2.0),
}


async def wait_for_turn(queue: TurnQueue, connection: ApiProtocol) -> None:
    """Wait until a read request on this connection may start. Raises Overloaded.

    The read leaves the queue if its connection is lost. A client that has only
    half-closed can still receive the response, so its request stays in the queue, and
    still counts towards the connection limit.
    """
    if queue.enter():
        return
    waiter = queue.wait()
    with connection.listened_by(CancelWhenLost(waiter)):
        await waiter


class RequestQueues:
    """One queue for each priority."""

    def __init__(
        self, shares: Mapping[Priority, Share], clock: Clock, counters: Counters
    ) -> None:
        self._of = {
            priority: TurnQueue(
                share, clock, partial(counters.observe_shed, priority.value)
            )
            for priority, share in shares.items()
        }

    def __getitem__(self, priority: Priority) -> TurnQueue:
        return self._of[priority]

    def enter(self, request: web.Request, priority: Priority) -> Awaitable[None] | None:
        """Return None if a request may start now, or else an awaitable to wait on."""
        queue = self._of[priority]
        if queue.enter():
            return None
        if request.method not in READS:
            return queue.wait()  # A write is carried out even if its client has gone.
        return wait_for_turn(queue, cast(ApiProtocol, request.protocol))

    def counters(self) -> dict[str, float]:
        """Return the values of the metrics."""
        return {"registry_requests_waiting": sum(map(len, self._of.values()))}
