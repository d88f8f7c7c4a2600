"""The protocols of other registries, so that their clients work unchanged.

Each has one folder and one line in ``PROTOCOLS``. It only translates: the use cases are
those of our own API.
"""

from collections.abc import Callable

from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.dns.frontend import DnsFrontend
from registry.protocols.eureka.frontend import EurekaFrontend
from registry.protocols.frontend import Frontend, UseCases
from registry.protocols.xds.frontend import XdsFrontend

PROTOCOLS: tuple[Callable[[UseCases], Frontend], ...] = (
    ConsulFrontend,
    DnsFrontend,
    EurekaFrontend,
    XdsFrontend,
)
