"""A drop-in replacement for the sample client of this registry's predecessor.

Programs copied that class from the predecessor's documentation. They can use ``from
registry.client import ServiceRegistryClient`` instead: the methods and results are the
same. In addition, this class has timeouts and tries several replicas. If the registry
has lost the registration, a heartbeat registers the service again under the same id.
"""

import msgspec

from registry.client.blocking import Registry
from registry.client.errors import UnknownServiceId

DEFAULT_URL = "http://service-registry:8100"


class ServiceRegistryClient:
    """Registers one service. Your code must send the heartbeats.

    >>> registry = ServiceRegistryClient(URLS)
    >>> service_id = registry.register("my-service", "my-service", 8500)
    >>> registry.heartbeat()
    >>> registry.discover("my-service")[0]["port"]
    8500
    >>> registry.deregister()

    New code should use ``Registry.keep_registered``, which sends the heartbeats.
    """

    def __init__(self, registry_url: str = DEFAULT_URL) -> None:
        """``registry_url``: the address of a replica, or several, comma-separated."""
        self.registry_url = registry_url
        self.service_id: str | None = None
        self._registry = Registry(registry_url)
        self._claim = ("", "", 0, "")

    def register(
        self, name: str, host: str, port: int, health_endpoint: str = "/health"
    ) -> str:
        """Register the service, and return its id."""
        self._claim = (name, host, port, health_endpoint)
        self.service_id = self._register()
        return self.service_id

    def _register(self, service_id: str = "") -> str:
        name, host, port, path = self._claim
        return self._registry.register(
            name, host, port, health_endpoint=path, service_id=service_id
        )

    def heartbeat(self) -> None:
        """Send a heartbeat.

        Register again if the registry has lost the registration.
        """
        if self.service_id is None:
            return
        try:
            self._registry.heartbeat(self.service_id)
        except UnknownServiceId:
            self._register(self.service_id)

    def discover(self, service_name: str) -> list[dict[str, object]]:
        """Return the healthy instances of a service, as in the JSON of the registry."""
        found = self._registry.discover(service_name)
        documents: list[dict[str, object]] = msgspec.to_builtins(found)
        return documents

    def deregister(self) -> None:
        """Deregister the service."""
        if self.service_id is not None:
            self._registry.deregister(self.service_id)
