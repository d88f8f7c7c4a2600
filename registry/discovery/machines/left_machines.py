"""A leader task that removes the records of machines that have left.

The record of such a machine has the annotation ``LEFT``, and keeps the machine's
instances off the list. If it were removed at once, those instances would be listed
again. So the record is removed only when none of them is registered any more. A new
machine can then use the address.
"""

import asyncio
from contextlib import suppress

import structlog

from registry.errors import RegistryError
from registry.model import Registration
from registry.replication.context import ReplicaContext
from registry.state.catalog.commands import Deregister
from registry.state.catalog.indexes import LEFT
from registry.state.catalog.views import Catalog
from registry.support.names.prefix_patterns import matches

EACH_S = 0.25
# The pause between two scans grows by this much for each record that has the annotation
# ``LEFT``.
PER_RECORD_S = 0.001

_log = structlog.stdlib.get_logger("registry")


def is_vacant(catalog: Catalog, record: Registration) -> bool:
    """True if no instance of the record's services runs on the record's machine."""
    guests = catalog.instances.on_machine(record)
    return not any(matches(record.tags, each.registration.name) for each in guests)


class LeftMachines:
    """Removes the records of machines without instances."""

    def __init__(self, context: ReplicaContext) -> None:
        self._context = context

    async def run(self) -> None:
        """Keep removing the records that apply to no instance, until cancelled."""
        while True:
            waiting = len(self._context.catalog.instances.annotated.of(*LEFT))
            await asyncio.sleep(EACH_S + waiting * PER_RECORD_S)
            with suppress(RegistryError):  # The next scan tries the same records again.
                await self.remove_vacant()

    async def remove_vacant(self) -> None:
        """Remove the records whose last instance has gone."""
        context, catalog = self._context, self._context.catalog
        lane = context.pacer.lane("left machines")
        async for service_id in lane.paced(list(catalog.instances.annotated.of(*LEFT))):
            record = catalog.registration(service_id)
            if record and LEFT in record.annotations and is_vacant(catalog, record):
                at_ms = context.clock.wall_ms()
                await context.propose(Deregister(service_id=service_id, at_ms=at_ms))
                _log.info("Machine has left", machine=record.machine[0])
