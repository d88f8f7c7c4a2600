"""The per-request state that the writes of services, checks and nodes share.

Most writes first read this replica's catalog, which may be behind the leader's. A write
therefore succeeds only if the registration that it replaces has not changed since it
was read (compare-and-set).
"""

from msgspec.structs import replace

from registry.discovery.machines.writer import MachineWriter
from registry.http.warnings import Warn
from registry.model import Registration, RegistrationRequest
from registry.protocols.consul.writing import changes
from registry.protocols.consul.writing.changes import Former
from registry.protocols.consul.writing.ids import Client
from registry.protocols.frontend import Context
from registry.protocols.writes import BaseWriter, Permissions
from registry.state.catalog.indexes import LEFT
from registry.wire.versions import feature_is_off

FINALIZE = "`registry upgrade finalize`"


class Writer(BaseWriter):
    """Writes to the catalog for one request, with its permissions and its deadline.

    The calling code must check the client's permissions before it writes.
    """

    def __init__(
        self, context: Context, client: Client, permissions: Permissions, warn: Warn
    ) -> None:
        super().__init__(context, permissions, warn)
        self.client = client

    def former(self, registration: Registration) -> Former:
        has_election = self.catalog.elections.get(registration.name) is not None
        slot = self.catalog.instances.slot_of(registration)
        return Former(registration, slot, has_election)

    async def write_record(
        self, request: RegistrationRequest, before: Registration | None
    ) -> None:
        """Write a node's record, unless it is unchanged.

        The annotation ``LEFT``, which marks a machine that has left, is removed.
        """
        if LEFT in request.annotations:
            pairs = tuple(pair for pair in request.annotations if pair != LEFT)
            request = replace(request, annotations=pairs)
        if before is None or not changes.is_same(request, before):
            await self.store(request, may_replace=False)

    def machines(self) -> MachineWriter:
        return MachineWriter(self.catalog, self.registrar, self.permissions.services())

    async def end_node_maintenance(self) -> int:
        return await self.machines().end_maintenance(
            self.client.machine, deadline_s=self.deadline_s
        )

    def need_machines(self, what: str) -> None:
        """Raise NotReplicated if the cluster cannot store machines yet."""
        if not self.context.write_rules().machines:
            raise feature_is_off(
                self.catalog.rules.schema,
                f"This registry offers {what} after {FINALIZE}. Until then, `registry"
                " drain --host HOST` takes all services of a machine off the list.",
            )
