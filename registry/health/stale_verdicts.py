"""Takes back the verdict of a check that no longer exists, as no probe would do it.

The check of the newest registration at an address speaks for all of them. If that
registration leaves (a new version with a wrong path is rolled back), an older one
without a check may be the newest again. It lives by its heartbeats, so the status that
the check found no longer holds. The same goes for `starting` that only that check could
have ended.
"""

import asyncio

from registry.catalog.cause_texts import CHECK_FAILED
from registry.catalog.commands import Key, SetStatus
from registry.catalog.records import Slot
from registry.catalog.views import Catalog
from registry.errors import RegistryError
from registry.health.thresholds import FLAPPING
from registry.model import Status
from registry.ports import Clock
from registry.replication.proposals import Proposals
from registry.replication.work_queue import WorkQueue

DEADLINE_S = 5.0
RETRY_S = 1.0
NOT_CHECKED = "no longer checked"


class StaleVerdicts:
    """Looks after the instances without a check. Belongs to one leadership."""

    def __init__(self, catalog: Catalog, proposals: Proposals, clock: Clock) -> None:
        self._catalog = catalog
        self._proposals = proposals
        self._clock = clock
        self._queue: WorkQueue[Key, Key] = WorkQueue()

    def look(self, slot: Slot) -> None:
        """Examine an instance without a check soon, if a check may have judged it."""
        if _is_by_check(slot):
            self._queue.put(slot.key, slot.key)

    async def run(self) -> None:
        """Take back one verdict after the other, until cancelled."""
        await self._queue.run(self._take_back, in_flight=1)

    async def _take_back(self, key: Key) -> None:
        slot = self._catalog.slot(key)
        lease = None if slot is None else self._catalog.lease(slot.ids[-1])
        if slot is None or lease is None or not _is_by_check(slot):
            return
        registration = lease.registration
        if registration.probed is not None:
            return  # It has a check of its own again.
        if registration.initial_status is slot.status:
            return  # The service itself reports when it has started.
        command = SetStatus(
            service_id=registration.service_id,
            generation=registration.generation,
            status=Status.HEALTHY,
            cause=NOT_CHECKED,
            at_ms=self._clock.wall_ms(),
        )
        deadline_s = self._clock.now_s() + DEADLINE_S
        try:
            await self._proposals.propose(command, deadline_s=deadline_s)
        except RegistryError:
            await asyncio.sleep(RETRY_S)
            self.look(slot)


def _is_by_check(slot: Slot) -> bool:
    if slot.status is Status.STARTING:
        return True  # Unless the remaining registration itself began as starting.
    is_found = slot.cause.startswith((CHECK_FAILED, FLAPPING))
    return is_found and slot.status is Status.UNHEALTHY
