"""The name of a caller: what it says, its token, its service, or its address."""

from registry.state.catalog.commands import DependencyKey
from registry.state.catalog.limits import MAX_NAME_LENGTH
from registry.state.catalog.outages.callers import ADDRESS, ITSELF, SERVICE, TOKEN
from registry.state.catalog.views import Catalog
from registry.support.names.addresses import canonical_host

# A caller's own name, the name of its token, and its address. Each may be empty.
Client = tuple[str, str, str]


class Naming:
    """Names the callers of one batch. It looks at each address once."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._services: dict[str, list[str]] = {}

    def key(self, service: str, client: Client, *, is_direct: bool) -> DependencyKey:
        """``is_direct`` is False if the address may be that of a resolver."""
        said, token, address = client
        if said or token:
            return service, ITSELF if said else TOKEN, (said or token)[:MAX_NAME_LENGTH]
        if is_direct:
            # Skip the called service, so that its outage does not rename the caller.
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
