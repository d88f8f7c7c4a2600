"""The names and addresses of the machine that a sync runs on."""

import os
from collections.abc import Sequence

from registry.client.presence.hosts import (
    Network,
    NetworkRoute,
    best_host,
    own_addresses,
)
from registry.support.names.addresses import is_loopback

# Addresses for finding the default route. They are reserved for documentation, so no
# other route leads there. Nothing is sent to them.
_FAR_AWAY = (("192.0.2.1", 9), ("2001:db8::1", 9))


def is_in_container() -> bool:
    """True in a container, where the host name is not that of the machine."""
    marks = ("/.dockerenv", "/run/.containerenv")
    return "KUBERNETES_SERVICE_HOST" in os.environ or any(map(os.path.exists, marks))


async def own_address(urls: Sequence[str]) -> str:
    """Return this machine's source address towards the registry, or '' if unknown.

    If a replica runs on this machine, that address is a loopback address. In that case
    the source address of the default route is used instead.
    """
    found = [one for one in await own_addresses(urls) if not is_loopback(one)]
    found = found or list(filter(None, map(Network().address_towards, _FAR_AWAY)))
    return best_host(map(NetworkRoute, found))
