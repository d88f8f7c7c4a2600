"""The interface that each kind of health check implements."""

import importlib.util
import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from registry.health.networks import Network
from registry.health.probes.connection import Handshakes
from registry.health.probes.kept_connections import KeptConnections
from registry.health.probes.resolver import Resolver
from registry.health.probes.trials import Trials
from registry.ports import ProbeResult, ProbeTarget


@dataclass(slots=True)
class Tools:
    """The resources that all probes share."""

    resolver: Resolver
    tls: ssl.SSLContext
    kept: KeptConnections
    trials: Trials
    # The response body of a failed check is stored if it comes from one of these
    # networks, even if the check was registered from another address.
    keep_body_from: tuple[Network, ...] = ()
    handshakes: Handshakes = field(default_factory=Handshakes)


class Probe(Protocol):
    """One kind of probe. The prober enforces the timeout and handles exceptions.

    A probe must connect only to addresses that the network rules allow. The resolver
    applies those rules to host names, and the prober applies them to literal addresses.
    """

    async def probe(self, target: ProbeTarget) -> ProbeResult:
        """Probe once. It may raise any exception; see ``causes.failure_of``."""


@dataclass(frozen=True, slots=True)
class ProbeKind:
    """An entry of the table ``PROBES``."""

    make: Callable[[Tools], Probe]
    # The optional libraries that this kind of probe needs. They are imported with the
    # first probe.
    needs: tuple[str, ...] = ()

    @property
    def is_available(self) -> bool:
        """True if the libraries are installed. This does not import them."""
        return all(importlib.util.find_spec(name) is not None for name in self.needs)
