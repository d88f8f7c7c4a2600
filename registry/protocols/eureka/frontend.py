"""Wires the parts of Eureka's HTTP API."""

from registry.api.mounts import Hold, Mount
from registry.protocols.eureka import conventions
from registry.protocols.eureka.writing.endpoints import Writes
from registry.protocols.frontend import Frontend, UseCases


class EurekaFrontend(Frontend):
    def __init__(self, uses: UseCases) -> None:
        self._writes = Writes(uses)

    def mount(self, hold: Hold) -> Mount:
        return Mount(
            prefix=conventions.PREFIX,
            routes=conventions.in_all_spellings(self._writes.routes()),
            authorization=conventions.authorization,
            error_response=conventions.error_response,
        )
