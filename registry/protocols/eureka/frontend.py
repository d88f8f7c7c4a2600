"""Wires the parts of Eureka's HTTP API."""

from registry.discovery.registration.short_ids import Derivation
from registry.http.mounts import Mount
from registry.protocols.eureka import conventions, stored
from registry.protocols.eureka.reading.paths import Reads
from registry.protocols.eureka.writing.endpoints import Writes
from registry.protocols.frontend import Context, Frontend


class EurekaFrontend(Frontend):
    def __init__(self, context: Context) -> None:
        self._reads = Reads(context)
        self._writes = Writes(context, self._reads.resolve_alias)
        context.short_ids.derive(Derivation(stored.short_id_of, stored.may_be_our_id))

    async def run(self) -> None:
        await self._reads.run()

    def mount(self) -> Mount:
        routes = [*self._reads.routes(), *self._writes.routes()]
        return Mount(
            prefix=conventions.PREFIX,
            routes=conventions.in_all_spellings(routes),
            authorization=conventions.authorization,
            error_response=conventions.error_response,
            varying=("Accept", "Accept-Encoding", "User-Agent"),
        )
