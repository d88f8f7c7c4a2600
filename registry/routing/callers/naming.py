"""Chooses the name under which a caller is recorded.

The name comes from the caller itself, or from its token, its service or its address.
"""

from registry.state.catalog.commands import DependencyKey
from registry.state.catalog.limits import MAX_NAME_LENGTH
from registry.state.catalog.outages.callers import ADDRESS, ITSELF, SERVICE, TOKEN
from registry.state.catalog.views import Catalog
from registry.support.names.addresses import canonical_host

# A caller's own name, the name of its token, and its address. Each may be empty.
Client = tuple[str, str, str]


class Naming:
    """Finds names for the callers in one batch of lookups.

    It caches which services are registered at each address.
    """

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._services: dict[str, list[str]] = {}

    def key(self, service: str, client: Client, *, is_direct: bool) -> DependencyKey:
        """Return the key under which a client is stored as a caller of ``service``.

        Pass ``is_direct=False`` if the lookup may have come through a DNS resolver. The
        address in ``client`` may then be the resolver's, so it is not used to guess
        which service the caller is.
        """
        said, token, address = client
        if said or token:
            return service, ITSELF if said else TOKEN, (said or token)[:MAX_NAME_LENGTH]
        if is_direct:
            # If the caller's host runs exactly one service besides the called one, name
            # the caller after that service. The called service is ignored so that the
            # caller keeps its name when the called service goes down.
            others = [name for name in self.services_on(address)[:3] if name != service]
            if len(others) == 1:
                return service, SERVICE, others[0]
        return service, ADDRESS, canonical_host(address)

    def services_on(self, address: str) -> list[str]:
        """Return the services with an instance at this address, sorted."""
        if address not in self._services:
            addresses = self._catalog.instances.addresses
            self._services[address] = sorted(addresses.services_on(address))
        return self._services[address]
