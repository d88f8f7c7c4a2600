"""Wires the parts of Eureka's HTTP API."""

from registry.http.mounts import Hold, Mount
from registry.protocols.eureka import conventions
from registry.protocols.eureka.reading.paths import Reads
from registry.protocols.eureka.writing.endpoints import Writes
from registry.protocols.frontend import Frontend, UseCases


class EurekaFrontend(Frontend):
    def __init__(self, uses: UseCases) -> None:
        self._reads = Reads(uses)
        self._writes = Writes(uses)

    async def run(self) -> None:
        await self._reads.run()

    def restored(self) -> None:
        self._reads.restored()

    def mount(self, hold: Hold) -> Mount:
        routes = [*self._reads.routes(), *self._writes.routes()]
        return Mount(
            prefix=conventions.PREFIX,
            routes=conventions.in_all_spellings(routes),
            authorization=conventions.authorization,
            error_response=conventions.error_response,
        )
