"""A leader task that deletes catalog records whose retention period is over.

The task writes to the log only if there is such a record, so it costs nothing while all
services are healthy.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from registry.errors import RegistryError
from registry.health.leases.apply_times import ApplyTimes
from registry.replication.context import ReplicaContext
from registry.state.catalog.commands import Lapse
from registry.state.catalog.expiring import Retention
from registry.state.catalog.records import POSITION_BITS

EACH_S = 10.0


class RecordExpiry:
    """Deletes old records on the leader.

    ``now_s`` reads the lease clock, which runs only while the registry can accept
    heartbeats.
    """

    def __init__(
        self,
        context: ReplicaContext,
        apply_times: ApplyTimes,
        now_s: Callable[[], float],
    ) -> None:
        self._context = context
        self._apply_times = apply_times
        self._now_s = now_s

    async def run(self) -> None:
        """Delete old records periodically, until cancelled."""
        while True:
            await asyncio.sleep(EACH_S)
            # After an error, the next iteration tries the same records again.
            with suppress(RegistryError):
                await self.end_old()

    async def end_old(self) -> None:
        """End all records whose retention is over now."""
        context = self._context
        for retention in filter(None, Retention):
            index = self._apply_times.last_before(self._now_s() - retention)
            before, ended = (index + 1) << POSITION_BITS, 0
            while (
                index
                and ended < (oldest := context.catalog.oldest_of(retention)) < before
            ):
                at_ms, ended = context.clock.wall_ms(), oldest
                await context.propose(
                    Lapse(term_seconds=retention.value, before=before, at_ms=at_ms)
                )
