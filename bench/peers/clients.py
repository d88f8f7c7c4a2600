"""Requests with the headers, queries and bodies of each protocol's usual client.

The same bytes go to our replicas and to the protocol's own server.
"""

import base64
from abc import ABC, abstractmethod

import orjson

from bench.load.answers import body_of
from bench.load.stream import request
from bench.peers.peer import BODY, LONG_TTL_S

_REGISTERED_MS = "1790000000000"


class Client(ABC):
    """Builds the requests of one protocol, with a token if it has one."""

    HEADERS: tuple[str, ...]

    def __init__(self, token: str = "", ttl_s: int = LONG_TTL_S) -> None:
        self.ttl_s = ttl_s
        lines = [*self.HEADERS, self._credentials(token)] if token else self.HEADERS
        self._headers = "".join(f"{line}\r\n" for line in lines).encode()

    def request(self, method: str, path: str, body: object = None) -> bytes:
        """Return any request; the body is sent as JSON."""
        data = b"" if body is None else orjson.dumps(body)
        return request(method, path, data, headers=self._headers)

    @abstractmethod
    def register(self, service: str, host: str) -> bytes:
        """Return the registration of a healthy instance that lives by heartbeats."""

    @abstractmethod
    def read(self, service: str) -> bytes:
        """Return the request for a service's instances."""

    @abstractmethod
    def heartbeat(self, service: str, host: str, registered: bytes) -> bytes:
        """Return a heartbeat; ``registered`` is the answer to the registration."""

    @abstractmethod
    def _credentials(self, token: str) -> str: ...


class NativeClient(Client):
    """Our API, through `requests`, as in the earlier registry's Python client."""

    HEADERS = (
        "User-Agent: python-requests/2.32.5",
        "Accept-Encoding: gzip, deflate",
        "Accept: */*",
        "Connection: keep-alive",
    )

    def __init__(
        self,
        token: str = "",
        ttl_s: int = LONG_TTL_S,
        fields: dict[str, object] | None = None,
    ) -> None:
        """``fields`` go into each registration."""
        super().__init__(token, ttl_s)
        self._body = BODY | (fields or {})

    def register(self, service: str, host: str) -> bytes:
        """`POST /register`."""
        own = {"name": service, "host": host, "ttl_seconds": self.ttl_s}
        return self.request("POST", "/register", self._body | own)

    def read(self, service: str) -> bytes:
        """`GET /services/NAME`."""
        return self.request("GET", f"/services/{service}")

    def heartbeat(self, service: str, host: str, registered: bytes) -> bytes:
        """`POST /heartbeat/ID`."""
        service_id = orjson.loads(body_of(registered))["service_id"]
        return self.request("POST", f"/heartbeat/{service_id}")

    def _credentials(self, token: str) -> str:
        return f"Authorization: Bearer {token}"


class ConsulClient(Client):
    """Consul's Go library."""

    HEADERS = ("User-Agent: Go-http-client/1.1", "Accept-Encoding: gzip")

    def register(self, service: str, host: str) -> bytes:
        """Register at the agent, with a TTL check."""
        check = {
            "TTL": f"{self.ttl_s}s",
            "Status": "passing",
            "DeregisterCriticalServiceAfter": "10m",
        }
        body = self._service(service, host) | {
            "Name": service,
            "Check": check,
            "Checks": None,
        }
        return self.request("PUT", "/v1/agent/service/register", body)

    def register_in_catalog(self, service: str, host: str) -> bytes:
        """Register without an agent. Consul answers this only after its Raft write."""
        body = {
            "Node": f"node-{service}",
            "Address": "127.0.0.1",
            "Service": self._service(service, host) | {"Service": service},
        }
        return self.request("PUT", "/v1/catalog/register", body)

    def put_key(self, key: str, value: bytes) -> bytes:
        """Write a key; ``key`` may end in options."""
        return request("PUT", f"/v1/kv/{key}", value, headers=self._headers)

    def read(self, service: str, options: str = "") -> bytes:
        """Ask for the passing instances; ``options`` begins with ``&``."""
        return self.request("GET", f"/v1/health/service/{service}?passing=1{options}")

    def heartbeat(self, service: str, host: str, registered: bytes) -> bytes:
        """Pass the TTL check."""
        path = f"/v1/agent/check/pass/service:{service}-{host}?note="
        return self.request("PUT", path)

    def _service(self, service: str, host: str) -> dict[str, object]:
        return {
            "ID": f"{service}-{host}",
            "Tags": ["primary", "v1"],
            "Port": BODY["port"],
            "Address": host,
            "Meta": BODY["metadata"],
        }

    def _credentials(self, token: str) -> str:
        return f"X-Consul-Token: {token}"


class EurekaClient(Client):
    """Spring Cloud's Eureka client."""

    HEADERS = (
        "Accept: application/json, application/*+json",
        "Accept-Encoding: gzip, x-gzip, deflate",
        "Connection: keep-alive",
        "User-Agent: Apache-HttpClient/5.6.5 (Java/17)",
    )

    def register(self, service: str, host: str) -> bytes:
        """`POST apps/APP`."""
        home = f"http://{host}:8080/"
        instance = {
            "instanceId": f"{host}:{service}:8080",
            "app": service.upper(),
            "hostName": host,
            "ipAddr": host,
            "status": "UP",
            "overriddenStatus": "UNKNOWN",
            "port": {"$": 8080, "@enabled": "true"},
            "securePort": {"$": 443, "@enabled": "false"},
            "countryId": 1,
            "dataCenterInfo": {
                "@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo",
                "name": "MyOwn",
            },
            "leaseInfo": {"renewalIntervalInSecs": 30, "durationInSecs": self.ttl_s},
            "metadata": BODY["metadata"],
            "homePageUrl": home,
            "statusPageUrl": f"{home}actuator/info",
            "healthCheckUrl": f"{home}actuator/health",
            "vipAddress": service,
            "secureVipAddress": service,
            "lastUpdatedTimestamp": _REGISTERED_MS,
            "lastDirtyTimestamp": _REGISTERED_MS,
        }
        path = f"/eureka/apps/{service.upper()}"
        return self.request("POST", path, {"instance": instance})

    def read(self, service: str) -> bytes:
        """`GET apps/APP`."""
        return self.request("GET", f"/eureka/apps/{service.upper()}")

    def heartbeat(self, service: str, host: str, registered: bytes) -> bytes:
        """Renew the lease."""
        path = f"/eureka/apps/{service.upper()}/{host}%3A{service}%3A8080"
        query = f"status=UP&lastDirtyTimestamp={_REGISTERED_MS}"
        return self.request("PUT", f"{path}?{query}")

    def _credentials(self, token: str) -> str:
        encoded = base64.b64encode(f"eureka:{token}".encode()).decode()
        return f"Authorization: Basic {encoded}"
