"""A leader task that separates shared instances after the upgrade to schema 9.

Before schema 9, a service's Consul and Eureka registrations at one address shared one
instance. From schema 9 on, each of them is an instance of its own, identified by its
id. This task converts the registrations that were stored earlier. New registrations are
separate from the start, so each leader needs to go through the catalog only once.
"""

import asyncio
from collections.abc import Callable

import structlog

from registry.errors import RegistryError
from registry.model import Registration
from registry.replication.context import ReplicaContext
from registry.state.catalog.commands import Separate, Separation

# The most registrations in one command. Such a command takes a few ms to apply.
ITEMS_AT_ONCE = 100
# The pause between two checks of whether the upgrade is finalized. The task also pauses
# this long after a failure.
LOOK_EACH_S = 0.25

# Computes the ``machine`` field for a registration that was stored without it.
MachineOf = Callable[[Registration], tuple[str, ...]]

_log = structlog.stdlib.get_logger("registry")


class Separating:
    """A leader task that gives each Consul or Eureka registration its own instance."""

    def __init__(self, context: ReplicaContext, machine_of: MachineOf) -> None:
        self._context = context
        self._catalog = context.catalog
        self._machine_of = machine_of

    async def run(self) -> None:
        """Split the registrations once the upgrade is finalized."""
        while (
            not self._catalog.rules.separate_instances or not await self._separate_all()
        ):
            await asyncio.sleep(LOOK_EACH_S)
        # A leader task must not return while this replica leads.
        await asyncio.Event().wait()

    async def _separate_all(self) -> bool:
        """Split the registrations, and return True if none is left to split."""
        items = await self._items()
        try:
            for start in range(0, len(items), ITEMS_AT_ONCE):
                some = tuple(items[start : start + ITEMS_AT_ONCE])
                at_ms = self._context.clock.wall_ms()
                await self._context.propose(Separate(items=some, at_ms=at_ms))
        except RegistryError as error:
            _log.info("Registrations are split by id later", reason=error.code)
            return False
        if items:
            _log.info("Registrations split by id", registrations=len(items))
        return True

    async def _items(self) -> list[Separation]:
        """Return the registrations that have annotations (set by Consul and Eureka)."""
        catalog, lane = self._catalog, self._context.pacer.lane("separating")
        found: list[Separation] = []
        async for keys in lane.slices(catalog.instances.own_keys()):
            ids = (
                i
                for slot in map(catalog.instances.slot, keys)
                if slot
                for i in slot.ids
            )
            found += [
                Separation(each.service_id, each.generation, self._machine_of(each))
                for each in map(catalog.registration, ids)
                if each is not None and each.annotations
            ]
        return found
