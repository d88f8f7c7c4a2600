"""How registries are asked: our HTTP API, and what answers always the same."""

from collections.abc import Mapping

import orjson

from bench.load.stream import request
from bench.peers.peer import BODY, LONG_TTL_S, marked


class RegistryWords:
    """The HTTP API of this registry, and of each that took it over.

    Where others use the server, ``prefix`` and ``marks`` keep our services apart.
    """

    def __init__(
        self,
        prefix: str = "",
        ttl_s: int = LONG_TTL_S,
        token: str = "",
        marks: Mapping[str, str] | None = None,
    ) -> None:
        self._prefix = prefix
        self._body = BODY | {"ttl_seconds": ttl_s, **marked(marks or {})}
        self._login = f"Authorization: Bearer {token}\r\n".encode() if token else b""

    def request(self, method: str, path: str, body: bytes = b"") -> bytes:
        """Return any request, with the token."""
        return request(method, path, body, headers=self._login)

    def register(self, service: str, host: str) -> bytes | None:
        """`POST /register`."""
        body = self._body | {"name": self._prefix + service, "host": host}
        return self.request("POST", "/register", orjson.dumps(body))

    def read(self, service: str) -> bytes:
        """`GET /services/NAME`."""
        return self.request("GET", f"/services/{self._prefix}{service}")

    def consistent_read(self, service: str) -> bytes | None:
        """The same with ``consistent=true``."""
        return self.read(f"{service}?consistent=true")

    def heartbeat(self, registered: bytes) -> bytes | None:
        """`POST /heartbeat/ID`, without a body."""
        service_id = orjson.loads(registered)["service_id"]
        return self.request("POST", f"/heartbeat/{service_id}")


class AloneWords(RegistryWords):
    """The same API in one process: it has no peers to agree with."""

    def consistent_read(self, service: str) -> bytes | None:
        """Nothing: each read is one, at no cost."""
        return None


class ConstantWords:
    """Of a server that has one answer: the read's."""

    def __init__(self, read: bytes) -> None:
        self._read = read

    def register(self, service: str, host: str) -> bytes | None:
        """Nothing: it holds no registrations."""
        return None

    def read(self, service: str) -> bytes:
        """The same for each service."""
        return self._read

    def consistent_read(self, service: str) -> bytes | None:
        """Nothing."""
        return None

    def heartbeat(self, registered: bytes) -> bytes | None:
        """Nothing."""
        return None
