"""Requests to the API server of Kubernetes, with limits of time and size."""

import base64
import hashlib
import socket
import ssl
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from http import HTTPStatus
from pathlib import Path
from urllib.parse import urlsplit

import aiohttp
import msgspec

from registry.client.asking.connector import Connector
from registry.client.asking.reasons import reason
from registry.client.asking.transport import FAILURES
from registry.client.authorities import trusting
from registry.support.names.addresses import is_loopback
from registry.support.outbound import client_tls
from registry.support.outbound.bounded_body import read_bounded
from registry.support.parsing import text_files
from registry.support.parsing.scalars import whole_number

CONNECT_S = 5.0
ANSWER_S = 40.0
# The size limit of one response to a list request, and of one watch event.
MAX_BYTES = 64 * 1024 * 1024
_TOO_LONG = f"the API server sent more than {MAX_BYTES} bytes at once"
MAX_RETRY_AFTER_S = 60
_MAX_REFUSAL_BYTES = 16 * 1024
_GROUPS = {
    "services": "/api/v1",
    "pods": "/api/v1",
    "endpointslices": "/apis/discovery.k8s.io/v1",
}
_METADATA_ONLY = "application/json;as=PartialObjectMetadata{};g=meta.k8s.io;v=v1"
_ADVICE: dict[int, str] = {
    HTTPStatus.UNAUTHORIZED: "; give a valid token in --api-token-file",
    HTTPStatus.FORBIDDEN: "; see docs/guides/sync-kubernetes.md#rights",
}


class ApiError(Exception):
    """The API server refused a request, or gave no usable response (``status`` 0)."""

    def __init__(self, text: str, status: int = 0, retry_after_s: int = 0) -> None:
        super().__init__(text)
        self.status = status
        self.retry_after_s = min(retry_after_s, MAX_RETRY_AFTER_S)


class Status(msgspec.Struct):
    """The body of a refusal."""

    code: int = 0
    message: str = ""


def path_of(resource: str, namespace: str) -> str:
    """Return the path of a list. The namespace '' stands for all namespaces."""
    inside = f"/namespaces/{namespace}" if namespace else ""
    return f"{_GROUPS[resource]}{inside}/{resource}"


class Api:
    """A client for one API server. It rereads the token and CA files, which rotate."""

    def __init__(
        self,
        url: str,
        token_file: Path | None = None,
        ca_file: Path | None = None,
        answer_s: float = ANSWER_S,
    ) -> None:
        """Raises ApiError if a file cannot be used."""
        self.url = url
        self.answer_s = answer_s
        self._token_file = token_file
        self._ca_file = ca_file
        self._session: aiohttp.ClientSession | None = None
        self._tls: ssl.SSLContext | None = self._read_authority()
        self.identity = hashlib.sha256(self._installation().encode()).hexdigest()[:32]

    def _installation(self) -> str:
        """Return a text that identifies this installation of the sync.

        The text must stay the same if the sync is installed again. So it does not
        include the uid of the sync's ServiceAccount, which changes with each
        reinstallation.
        """
        with suppress(ValueError, LookupError, OSError):
            payload = base64.urlsafe_b64decode(self._token().split(".")[1] + "==")
            claims = msgspec.json.decode(payload, type=dict)
            cluster = self._ca_file.read_bytes().hex() if self._ca_file else self.url
            return f"{claims['iss']} {claims['sub']} {cluster}"
        is_local = is_loopback(urlsplit(self.url).hostname or "")
        return self.url + (socket.gethostname() if is_local else "")

    def _token(self) -> str:
        if self._token_file is None:
            return ""
        try:
            token = text_files.decode(self._token_file.read_bytes()).strip()
        except (OSError, ValueError) as error:
            raise ApiError(f"{self._token_file}: {reason(error)}") from None
        if not (token and token.isascii() and token.isprintable()):
            raise ApiError(f"{self._token_file} must hold one token, and nothing else")
        return token

    def _read_authority(self) -> ssl.SSLContext:
        if self._ca_file is None:
            return client_tls.verifying()
        try:
            return trusting(str(self._ca_file))
        except ValueError as error:
            raise ApiError(f"{self._ca_file}: {error}") from None

    @asynccontextmanager
    async def request(
        self,
        method: str,
        path: str,
        query: Mapping[str, str | int] | None = None,
        body: object = None,
    ) -> AsyncIterator[aiohttp.StreamReader]:
        """Yield the body of a successful response.

        Raises ApiError, also if the caller cannot read or decode that body.
        """
        headers = {"User-Agent": "registry-sync", "Content-Type": "application/json"}
        if path.startswith(_GROUPS["pods"]) and path.endswith("/pods"):
            # Ask only for the pods' metadata. Whole pods are large, and their
            # environment may hold secrets.
            is_watch = query is not None and "watch" in query
            headers["Accept"] = _METADATA_ONLY.format("" if is_watch else "List")
        if token := self._token():
            headers["Authorization"] = f"Bearer {token}"
        self._tls = self._tls or self._read_authority()
        # Each watch occupies a connection, so do not limit the number of connections.
        self._session = self._session or aiohttp.ClientSession(
            connector=Connector(limit=0, ssl=self._tls),
            timeout=aiohttp.ClientTimeout(total=self.answer_s, connect=CONNECT_S),
        )
        try:
            async with self._session.request(
                method,
                self.url + path,
                params=query,
                data=None if body is None else msgspec.json.encode(body),
                headers=headers,
                ssl=self._tls,
                allow_redirects=False,
            ) as response:
                if response.status >= HTTPStatus.MULTIPLE_CHOICES:
                    raise await self._refusal(response)
                yield response.content
        except FAILURES as error:
            raise ApiError(f"the API server {self.url}: {self._why(error)}") from None
        except (msgspec.DecodeError, UnicodeError) as error:
            text = f"{self.url} does not answer as an API server does ({error})"
            raise ApiError(text) from None

    def _why(self, error: Exception) -> str:
        closed = (aiohttp.ServerDisconnectedError, aiohttp.ClientPayloadError)
        if isinstance(error, closed):
            return "it closed the connection"
        why = reason(error, reads_ca_setting=False)
        if isinstance(error, aiohttp.ClientConnectorCertificateError):
            self._tls = None
            return f"{why}; name the cluster's authority in --api-ca-file"
        return why

    async def _refusal(self, response: aiohttp.ClientResponse) -> ApiError:
        status, message = response.status, ""
        with suppress(msgspec.DecodeError):
            body = await response.content.read(_MAX_REFUSAL_BYTES)
            message = msgspec.json.decode(body, type=Status).message
        return ApiError(
            f"the API server {self.url} answered {status}:"
            f" {message or response.reason}{_ADVICE.get(status, '')}",
            status,
            whole_number(response.headers.get("Retry-After")) or 0,
        )

    async def write(
        self, method: str, path: str, body: Mapping[str, object] | None = None
    ) -> None:
        """Send a write. Raises ApiError."""
        async with self.request(method, path, body=body) as content:
            await whole(content)

    async def close(self) -> None:
        """Close all connections."""
        if self._session is not None:
            await self._session.close()


async def whole(content: aiohttp.StreamReader) -> bytes:
    """Read a body to its end. Raises ApiError if it is too long."""
    body = await read_bounded(content.iter_any(), MAX_BYTES)
    if body is None:
        raise ApiError(_TOO_LONG)
    return body


def extend(buffer: bytearray, data: bytes) -> None:
    """Append data to a watch event's line. Raises ApiError if it gets too long."""
    buffer += data
    if len(buffer) > MAX_BYTES:
        raise ApiError(_TOO_LONG)
