"""Detects when this replica is overloaded: a heartbeat would have to wait too long.

There are three signs of overload: the event loop lags, a queue that heartbeats pass
through is long, or connections are refused. One slow iteration of the loop is not an
overload, so two measurements in a row must show a sign.

An overloaded replica may miss heartbeats. So the time of an overload does not count
towards the expiry of leases, up to a limit (`health/leases/postponement.py`).
"""

import asyncio
from collections.abc import Callable
from math import inf

import structlog

OVERLOAD = "overload"
# A wait longer than this is a sign of overload. Impatient clients give up after a
# second or two.
LONG_WAIT_S = 0.5
LOOK_EVERY_S = 0.1
# An overload is reported for this long after its last sign. The other replicas learn
# about it only once a second, and clients that gave up need a moment to reconnect.
LINGERS_S = 3.0
# Operators are warned once an overload has lasted this long, including LINGERS_S.
LASTS_S = 10.0 + LINGERS_S

log = structlog.get_logger()


class Overload:
    """The overload state of one replica. Only ``run`` updates it."""

    def __init__(self) -> None:
        # Each function returns how long the oldest item of a queue has waited.
        self.queues: list[Callable[[], float]] = []
        # Set by the server whenever it refuses a connection.
        self.has_refused = False
        self.is_present = False
        self._is_lasting = False
        self._total_s = 0.0

    async def run(self) -> None:
        """Watch the event loop and the queues for overload, until cancelled."""
        loop = asyncio.get_running_loop()
        was_slow, seen_s, began_s = False, -inf, 0.0
        while True:
            before_s = loop.time()
            await asyncio.sleep(LOOK_EVERY_S)
            now_s = loop.time()
            waits_s = [now_s - before_s - LOOK_EVERY_S, *[q() for q in self.queues]]
            is_slow = self.has_refused or max(waits_s) > LONG_WAIT_S
            if is_slow and was_slow:
                seen_s = now_s
            was_slow, self.has_refused = is_slow, False
            if self.is_present:
                self._total_s += now_s - before_s
            else:
                began_s = now_s
            self.is_present = now_s - seen_s < LINGERS_S
            self._set_lasting(self.is_present and now_s - began_s >= LASTS_S)

    def _set_lasting(self, is_lasting: bool) -> None:
        if is_lasting and not self._is_lasting:
            log.warning("Replica is overloaded", hint="run `registry doctor`")
        elif self._is_lasting and not is_lasting:
            log.info("Replica is no longer overloaded")
        self._is_lasting = is_lasting

    def problems(self) -> tuple[str, ...]:
        """Return ``("overload",)`` if the replica has been overloaded for LASTS_S.

        Otherwise return an empty tuple. The replica reports these problems in the field
        `degraded` of its status.
        """
        return (OVERLOAD,) if self._is_lasting else ()

    def counters(self) -> dict[str, float]:
        """Return the current value of each metric, by its name."""
        return {"registry_overloaded_seconds_total": self._total_s}
