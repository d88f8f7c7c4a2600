"""The protocols that a replica speaks: our own API, and those of other registries.

Each has one folder and one line in ``PROTOCOLS``, and imports no other one. A protocol
only translates: all of them call the same use cases. What several share stands beside
their folders.
"""

from collections.abc import Callable

from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.dns.frontend import DnsFrontend
from registry.protocols.eureka.frontend import EurekaFrontend
from registry.protocols.frontend import Context, Frontend
from registry.protocols.native.frontend import NativeFrontend
from registry.protocols.xds.frontend import XdsFrontend

PROTOCOLS: tuple[Callable[[Context], Frontend], ...] = (
    NativeFrontend,
    ConsulFrontend,
    DnsFrontend,
    EurekaFrontend,
    XdsFrontend,
)
