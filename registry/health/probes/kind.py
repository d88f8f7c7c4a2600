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
    # Response bodies of failed checks are stored if they come from these networks,
    # regardless of which address registered the check.
    keep_body_from: tuple[Network, ...] = ()
    handshakes: Handshakes = field(default_factory=Handshakes)


class Probe(Protocol):
    """One kind of probe. The prober enforces the timeout and handles exceptions.

    It must connect only to addresses from the resolver, which has applied the network
    rules. If the host is an address, the prober has applied them.
    """

    async def probe(self, target: ProbeTarget) -> ProbeResult:
        """Probe once. It may raise any exception; see ``causes.failure_of``."""


@dataclass(frozen=True, slots=True)
class ProbeKind:
    """An entry of the table ``PROBES``."""

    make: Callable[[Tools], Probe]
    # Libraries of an optional extra. They are imported with the first probe.
    needs: tuple[str, ...] = ()

    @property
    def is_available(self) -> bool:
        """True if the libraries are installed. This does not import them."""
        return all(importlib.util.find_spec(name) is not None for name in self.needs)
