"""After the upgrade to schema 6, the leader merges the spellings of each address.

The catalog compares addresses by value from then on, so nothing new needs this. What
was registered before in another spelling is moved by the log, some at a time
(`catalog/instances/merging.py`). The same holds for the state of an older snapshot.
"""

import asyncio
from itertools import chain

import structlog

from registry.errors import RegistryError
from registry.replication.context import ReplicaContext
from registry.state.catalog.commands import Key, Respell
from registry.state.catalog.instances.merging import canonical

# The keys in one command, which takes a few milliseconds to apply.
KEYS_AT_ONCE = 100
# The pause before the next look whether the upgrade is finalized, or after a failure.
LOOK_EACH_S = 1.0

_log = structlog.stdlib.get_logger("registry")


class Respelling:
    """A duty of the leader."""

    def __init__(self, context: ReplicaContext) -> None:
        self._context = context
        self._catalog = context.catalog

    async def run(self) -> None:
        """Move what is not canonical once the upgrade is finalized."""
        while not self._catalog.rules.addresses_by_value or not await self._move_all():
            await asyncio.sleep(LOOK_EACH_S)
        await asyncio.Event().wait()  # A duty lasts as long as the leadership.

    async def _move_all(self) -> bool:
        """Return whether nothing is left to move."""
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
        """Return the keys that are not canonical: drains first, as they must hold."""
        found: dict[Key, None] = {}
        drained = (key for key, _ in self._catalog.drains.all())
        lane = self._context.pacer.lane("respelling")
        present = self._catalog.instances.own_keys()
        async for keys in lane.slices(chain(drained, present)):
            found |= {key: None for key in keys if canonical(key) is not key}
        return list(found)
