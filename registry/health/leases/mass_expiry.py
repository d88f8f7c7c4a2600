"""Mass expiry: when many leases are about to end together, the network is suspected
first.

That is the case if more than half of all leases that depend on heartbeats alone, and at
least five, have a third of their time left or less. A broken network is likelier then
than so many dead services, and each of these leases is held back for one more lease
time. The hold ends when most heartbeats are back. The remaining leases then get the
time for one more heartbeat, as not all of them arrive at once.
"""

import asyncio
from collections.abc import Callable

import structlog

from registry.health.leases.expiry_queue import ExpiryQueue
from registry.model import ServiceId
from registry.pacer import Lane
from registry.ports import DutyObserver

CHECK_EACH_S = 1.0

log = structlog.get_logger()


class MassExpiry:
    """Begins and ends the hold. Belongs to one leadership."""

    def __init__(
        self,
        leases: ExpiryQueue,
        observer: DutyObserver,
        now_s: Callable[[], float],
        lane: Lane,
    ) -> None:
        self._leases = leases
        self._observer = observer
        self._now_s = now_s
        self._lane = lane

    async def begins_with(self, due: list[ServiceId]) -> bool:
        """Begin a hold if these due leases are part of a mass expiry."""
        leases = self._leases
        if leases.is_holding or not leases.is_mass_expiry():
            return False
        if not any(map(leases.is_heartbeat_only, due)):
            return False
        await self._each_at_risk(leases.refresh)
        if not leases.is_mass_expiry():
            return False
        leases.is_holding = True
        self._observer.observe_hold()
        log.warning(
            "Evictions held back: many leases run out at once",
            at_risk=len(leases.at_risk()),
        )
        return True

    async def run(self) -> None:
        """End each hold once most heartbeats are back, until cancelled."""
        leases = self._leases
        while True:
            await asyncio.sleep(CHECK_EACH_S)
            if not leases.is_holding:
                continue
            await self._each_at_risk(leases.refresh)
            if not leases.is_mass_expiry():
                leases.is_holding = False
                log.info("Evictions no longer held back")
                await self._each_at_risk(leases.extend)

    async def _each_at_risk(self, do: Callable[[ServiceId, float], None]) -> None:
        async for service_id in self._lane.paced(self._leases.at_risk()):
            do(service_id, self._now_s())
