"""Reads and changes the service names that a sync has reserved.

A sync reserves a name for one part of its source, such as a Kubernetes namespace. That
part is the name's *owner*. A client can work only with names that it may register.
"""

from collections.abc import Callable, Mapping

from registry.errors import SyncHeld, UnknownService
from registry.model import ServiceName
from registry.replication.context import ReplicaContext
from registry.state.catalog import limits
from registry.state.catalog.commands import AnyCommand, Fence, ReleaseName, ReserveNames
from registry.state.catalog.outcomes import Code, Outcome

NO_ROOM = (
    f"the syncs have reserved {limits.MAX_RESERVED_NAMES:,} names, so a further name"
    " stays with its namespace only while it has copies or the sync runs:"
    " `registry sync release` makes room"
)


class NameReserver:
    """Handles one request for a sync's reserved names.

    The client's access to the sync is checked by ``SyncWriter``, not here.
    """

    def __init__(
        self,
        context: ReplicaContext,
        sync: str,
        *,
        covers: Callable[[str], bool],
        deadline_s: float,
    ) -> None:
        """``covers`` returns True if the client may register a service."""
        self._context = context
        self._sync = sync
        self._covers = covers
        self._deadline_s = deadline_s

    def owners(self) -> dict[ServiceName, str]:
        """Return the sync's reservations, as {service name: owner}.

        Names that the client may not register are left out.
        """
        owners = self._context.catalog.reservations.of(self._sync)
        return {name: owner for name, owner in owners.items() if self._covers(name)}

    def checksum(self) -> int | None:
        """Return a checksum of the sync's reservations, or None before schema 12."""
        if not self._context.proposals.agreed_rules().sync_parts:
            return None
        return self._context.catalog.reservations.checksums.get(self._sync, 0)

    async def reserve(self, fence: Fence, owners: Mapping[ServiceName, str]) -> bool:
        """Reserve each name that is free, if the client may register it.

        Returns False if the limit on reserved names is reached. Raises SyncHeld.
        """
        permitted = tuple(item for item in owners.items() if self._covers(item[0]))
        if not permitted:
            return True
        at_ms = self._context.clock.wall_ms()
        outcome = await self._propose(
            ReserveNames(name=self._sync, fence=fence, owners=permitted, at_ms=at_ms)
        )
        if outcome.code is not Code.OK:
            raise SyncHeld(f"this process does not hold the sync {self._sync} now")
        return not outcome.generation

    async def release(self, service: ServiceName, to: str) -> None:
        """End a reservation, or give it to another owner. Raises UnknownService."""
        if (await self._release(service, to)).code is not Code.OK:
            raise UnknownService(
                f"the sync {self._sync} has not reserved the name {service};"
                " `registry sync list` shows the syncs, and the contested names"
            )

    async def release_all(self) -> None:
        """End all reservations, if the client may register all their names."""
        names = self._context.catalog.reservations.of(self._sync)
        if names and all(map(self._covers, names)):
            await self._release(ServiceName(""), "")

    async def _release(self, service: ServiceName, to: str) -> Outcome:
        at_ms = self._context.clock.wall_ms()
        return await self._propose(
            ReleaseName(name=self._sync, service=service, to=to, at_ms=at_ms)
        )

    async def _propose(self, command: AnyCommand) -> Outcome:
        proposals = self._context.proposals
        return (await proposals.propose(command, deadline_s=self._deadline_s)).outcome
