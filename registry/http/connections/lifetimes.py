"""Ends old connections, so that their clients spread over the replicas.

A load balancer chooses a replica only for a new connection. So after a rolling restart,
the replica that restarted last would get no clients back.

Each second, a replica ends some of its oldest connections. A busy leader or read
replica also ends younger connections. A connection ends after its next response, which
says ``Connection: close``, so no request fails. Only a few connections end each second,
because each reconnect costs a handshake. That also spreads out the reconnects of
clients that connected at the same time.

Envoy counts the end of an xDS stream as a failure, and operators have alerts for that.
So xDS streams are ended only after a member of the cluster has been away. Once all
members are back and load balancers use them again, we end the streams that were opened
before that moment, when they are a few minutes old. The clients of those streams may
have had fewer replicas to choose from.
"""

import asyncio
import time
from collections.abc import Callable
from itertools import islice
from math import ceil, inf

from registry.limits.overload import Overload
from registry.ports import ClusterView
from registry.support.names.member_list import BUSY_HEADER
from registry.telemetry.counters import Counters

CHECK_EVERY_S = 1.0
# A connection is ended once it is older than MAX_AGE_S (eight minutes). But each call
# of ``check`` ends at most AGED_SHARE of all connections. So if many clients connected
# at the same time, their reconnects are spread out, and most of them have reconnected
# ten minutes after they first connected.
MAX_AGE_S, AGED_SHARE = 480.0, 1 / 120
# A leader or read replica that is busy also ends younger connections, so that their
# clients move to other replicas. In each call of ``check``, it ends up to SHED_AT_ONCE
# connections that are older than BUSY_AGE_S. The clients may have no other replica to
# go to, and then just reconnect to this one. The two limits keep the cost of those
# reconnects low.
BUSY_AGE_S, SHED_AT_ONCE = 60.0, 25
# A replica counts as busy while its event loop uses at least BUSY_CORES of a core, as a
# moving average. The newest measurement has a small weight, so that startup or a short
# burst does not count.
BUSY_CORES, NEWEST_WEIGHT = 0.7, 1 / 20
# After a member is back, we assume that load balancers need up to this long to send
# clients to that member again.
RETURNS_WITHIN_S = 60.0

# Maps the function that ends a connection to the time at which the connection was
# opened. Oldest first.
Opened = dict[Callable[[], None], float]


class Lifetimes:
    """Ends old connections.

    A connection's owner adds it to ``connections`` or ``xds_streams``, and removes it
    when it closes.
    """

    def __init__(
        self,
        view: Callable[[], ClusterView],
        counters: Counters,
        overload: Overload,
        now_s: Callable[[], float],
        cpu_s: Callable[[], float] = time.thread_time,
    ) -> None:
        self._view, self._counters, self._overload = view, counters, overload
        self._now_s, self._cpu_s = now_s, cpu_s
        self.connections: Opened = {}
        # xDS streams are ended only for their age, never for load, because a new stream
        # must be sent all resources again.
        self.xds_streams: Opened = {}
        self._checked = now_s(), cpu_s()
        self._cores = 0.0
        # The last time at which a member of the cluster was not connected.
        self._missing_s = -inf

    def headers(self) -> dict[str, str]:
        """If this replica is busy, return a header that asks clients to move."""
        return {BUSY_HEADER: "1"} if self._cores >= BUSY_CORES else {}

    async def run(self) -> None:
        """Call ``check`` periodically, until cancelled."""
        while True:
            await asyncio.sleep(CHECK_EVERY_S)
            self.check()

    def check(self) -> None:
        """Measure the load, and end the connections that are due."""
        before, self._checked = self._checked, (self._now_s(), self._cpu_s())
        cores = (self._checked[1] - before[1]) / (self._checked[0] - before[0])
        self._cores += NEWEST_WEIGHT * (cores - self._cores)
        view = self._view()
        now_s, is_whole = self._checked[0], all(m.connected for m in view.members)
        if not is_whole:
            self._missing_s = now_s
        # New handshakes would make an overload or an election worse.
        if len(view.members) < 2 or view.leader is None or self._overload.is_present:
            return
        self._end_old(self.connections, MAX_AGE_S)
        if is_whole:
            whole_for_s = now_s - self._missing_s - RETURNS_WITHIN_S
            self._end_old(self.xds_streams, max(MAX_AGE_S, whole_for_s))
        if self._cores >= BUSY_CORES and (
            view.is_reader or view.leader == view.node_id
        ):
            self._end(self.connections, BUSY_AGE_S, SHED_AT_ONCE, "load")

    def _end_old(self, opened: Opened, age_s: float) -> None:
        self._end(opened, age_s, ceil(len(opened) * AGED_SHARE), "age")

    def _end(self, opened: Opened, age_s: float, at_most: int, cause: str) -> None:
        for end, opened_s in list(islice(opened.items(), at_most)):
            if self._now_s() - opened_s >= age_s:
                del opened[end]
                end()
                self._counters.observe_recycled(cause)
