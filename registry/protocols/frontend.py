"""What a protocol gets from its replica, and what the replica asks of it."""

from collections.abc import Callable
from dataclasses import dataclass

from registry.catalog.machine import Listener
from registry.catalog.views import Catalog
from registry.config.settings import Config
from registry.http.access.certificates import Certificates
from registry.http.access.gate import Gate
from registry.http.mounts import Hold, Mount
from registry.ports import Clock, ClusterView
from registry.protocols.host_addresses import HostAddresses
from registry.services.discovery import Discovery
from registry.services.registration import Registrar
from registry.services.watch import Watch
from registry.telemetry.metrics import Metrics


@dataclass(frozen=True, slots=True)
class UseCases:
    """The same objects that our own API uses."""

    config: Config
    registrar: Registrar
    # Ask it whether this replica may answer (I10) before you read ``catalog``.
    discovery: Discovery
    catalog: Catalog
    watch: Watch
    hosts: HostAddresses
    # Adds something that follows the catalog.
    listen: Callable[[Listener], None]
    view: Callable[[], ClusterView]
    clock: Clock
    metrics: Metrics
    # For a port of its own. Paths on the HTTP port are protected already.
    gate: Gate
    certificates: Certificates | None


class Frontend:
    """One protocol on one replica. Subclasses leave out what they do not need."""

    # At its own ports. HTTP gets so many fewer, as they share the limit of open files.
    max_connections = 0

    def mount(self, hold: Hold) -> Mount | None:
        """Return its paths on the HTTP port. It is called once, before the start."""
        return None

    async def start(self) -> None:
        """Open its own ports, before the disk is read. Raises CannotListen."""

    async def run(self) -> None:
        """Do its work in the background. If this raises, the replica stops."""

    def restored(self) -> None:
        """The catalog was replaced by a snapshot: listeners have heard nothing."""

    async def stop(self) -> None:
        """Close its ports. It is also called after a start that failed."""


class CannotListen(Exception):
    """A port cannot be opened. The message names the setting."""
