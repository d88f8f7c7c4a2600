"""The protocols that a replica speaks: our own API, and those of other registries.

Each protocol has one folder and one line in ``PROTOCOLS``, and imports no other
protocol. A protocol only translates: all of them call the same use cases. Code that
several protocols share is in the modules next to their folders.
"""

from collections.abc import Callable

from registry.model import Registration
from registry.protocols.consul import annotations
from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.dns.frontend import DnsFrontend
from registry.protocols.eureka import stored
from registry.protocols.eureka.frontend import EurekaFrontend
from registry.protocols.frontend import Context, Frontend
from registry.protocols.native.frontend import NativeFrontend
from registry.protocols.scope import wanted_id
from registry.protocols.xds.frontend import XdsFrontend

PROTOCOLS: tuple[Callable[[Context], Frontend], ...] = (
    NativeFrontend,
    ConsulFrontend,
    DnsFrontend,
    EurekaFrontend,
    XdsFrontend,
)


def known_ids(registration: Registration) -> tuple[str, ...]:
    """Return the other ids that clients may use for a registration.

    ``service_id`` is left out. The id that the registering client sent comes first.
    """
    if not registration.annotations:
        return ()
    original = stored.original_of(registration)
    sent = (
        original.instance_id if original else annotations.consul_id(registration),
        wanted_id(registration),
        stored.short_id_of(registration) or registration.service_id,
    )
    return tuple(one for one in dict.fromkeys(sent) if one != registration.service_id)


def machine_of(registration: Registration) -> tuple[str, ...]:
    """Return the names of the machine that a registration's instance runs on.

    This is for registrations that were stored without the field ``machine``. The value
    of that field is derived from what the Eureka or Consul client sent.
    """
    if original := stored.original_of(registration):
        return stored.machine_of(registration.host, original)
    return annotations.machine_of(registration)
