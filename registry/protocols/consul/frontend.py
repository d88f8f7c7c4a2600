"""Wires the parts of Consul's HTTP API."""

from registry.api.mounts import Hold, Mount, Route
from registry.protocols.consul import conventions
from registry.protocols.consul.writing.endpoints import Writes
from registry.protocols.frontend import Frontend, UseCases


class ConsulFrontend(Frontend):
    def __init__(self, uses: UseCases) -> None:
        self._uses = uses

    def mount(self, hold: Hold) -> Mount:
        uses = self._uses
        routes: list[Route] = [*Writes(uses).routes()]
        datacenter = uses.config.consul.datacenter
        return Mount(
            prefix=conventions.PREFIX,
            routes=[conventions.in_datacenter(route, datacenter) for route in routes],
            authorization=conventions.authorization,
            error_response=lambda request, error: conventions.error_response(
                request, error, uses.view()
            ),
        )
