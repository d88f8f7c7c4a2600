"""A leader task that normalizes the stored addresses after the upgrade to schema 6.

One address can have several spellings, such as ``fd00::a`` and ``fd00:0::a``. From
schema 6 on, the catalog stores one standard (*canonical*) spelling, so new
registrations need no change. But an instance may have another spelling if it was
registered earlier, or was restored from an older snapshot. This task writes commands to
the log that move such instances to the canonical address, in batches. Instances that
end up at the same address are merged (`catalog/instances/merging.py`).
"""

import asyncio
from itertools import chain

import structlog

from registry.errors import RegistryError
from registry.replication.context import ReplicaContext
from registry.state.catalog.commands import Key, Respell
from registry.state.catalog.instances.merging import canonical

# The most instance keys in one command. Such a command takes a few ms to apply.
KEYS_AT_ONCE = 100
# The pause between two checks of whether the upgrade is finalized. The task also pauses
# this long after a failure.
LOOK_EACH_S = 1.0

_log = structlog.stdlib.get_logger("registry")


class Respelling:
    """A leader task that moves instances and drains to their canonical addresses."""

    def __init__(self, context: ReplicaContext) -> None:
        self._context = context
        self._catalog = context.catalog

    async def run(self) -> None:
        """Move all non-canonical addresses once the upgrade is finalized."""
        while not self._catalog.rules.addresses_by_value or not await self._move_all():
            await asyncio.sleep(LOOK_EACH_S)
        # A leader task must not return while this replica leads.
        await asyncio.Event().wait()

    async def _move_all(self) -> bool:
        """Move instances and drains to the canonical spelling of their address.

        Return True if all of them were moved, and False if a command failed.
        """
        keys = await self._others()
        try:
            for start in range(0, len(keys), KEYS_AT_ONCE):
                some = tuple(keys[start : start + KEYS_AT_ONCE])
                at_ms = self._context.clock.wall_ms()
                await self._context.propose(Respell(keys=some, at_ms=at_ms))
        except RegistryError as error:
            _log.info("Spellings of addresses are merged later", reason=error.code)
            return False
        if keys:
            _log.info("Spellings of addresses merged", instances=len(keys))
        return True

    async def _others(self) -> list[Key]:
        """Return the instance keys whose address is not spelled canonically.

        The result covers both drains and instances, and the keys of drains come first.
        A drain is therefore moved to the canonical address before its instance, and
        still applies when the instance arrives there.
        """
        found: dict[Key, None] = {}
        drained = (key for key, _ in self._catalog.drains.all())
        lane = self._context.pacer.lane("respelling")
        present = self._catalog.instances.own_keys()
        async for keys in lane.slices(chain(drained, present)):
            found |= {key: None for key in keys if canonical(key) is not key}
        return list(found)
