"""The part of docker's API that a sync reads.

Requests use the engine's own version of the API, since old engines refuse new versions
and new engines refuse old ones. Fields that decide whether a container is listed have
no default, so an answer in another format is an error and not an empty list.
"""

import asyncio
import os
import re
import ssl
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Self, TypeVar
from urllib.parse import urlsplit

import aiohttp
import msgspec
from aiohttp.http import HttpProcessingError

from registry import client_tls
from registry.addresses import host_port
from registry.bounded_body import read_bounded
from registry.copying.errors import UnusableSetting

DEFAULT_HOST = "unix:///var/run/docker.sock"
TIMEOUT_S = 10.0
MAX_BODY_BYTES = 64 * 1024**2
# An event has all labels of its container.
MAX_EVENT_BYTES = 2 * 1024**2
_SHOWN_BYTES = 200
_ACTIONS = (
    "start", "kill", "die", "destroy", "pause", "unpause", "rename", "health_status",
    "connect", "disconnect", "oom", "stop",
)  # fmt: skip
_FILTERS = msgspec.json.encode({"type": ["container", "network"], "event": _ACTIONS})
_TLS_HINT = "check DOCKER_TLS_VERIFY and the files in DOCKER_CERT_PATH"

T = TypeVar("T")


class EngineFailed(Exception):
    """A request failed. The text says why, and what to do."""


class NotFound(EngineFailed):
    """The answer was 404."""


class _Answer(msgspec.Struct, rename="pascal"):
    pass


class Info(_Answer):
    """The engine. ``name`` is the name of its machine."""

    name: str
    system_time: datetime
    id: str = msgspec.field(name="ID", default="")
    operating_system: str = ""


class Binding(_Answer):
    """Where a port is published."""

    host_ip: str
    host_port: str


class Attachment(_Answer):
    """A container's addresses in one network."""

    ipv4: str = msgspec.field(name="IPAddress", default="")
    ipv6: str = msgspec.field(name="GlobalIPv6Address", default="")
    gateway: str = ""


class _NetworkSettings(_Answer):
    networks: dict[str, Attachment] | None = None
    # The keys are like "80/tcp".
    ports: dict[str, list[Binding] | None] | None = None


class Summary(_Answer):
    """A container in the list."""

    id: str
    labels: dict[str, str] | None
    network_settings: _NetworkSettings | None = None


class _Health(_Answer):
    status: str


class _State(_Answer):
    status: str
    started_at: datetime
    health: _Health | None = None


class _Config(_Answer):
    labels: dict[str, str] | None
    exposed_ports: dict[str, object] | None = None
    stop_signal: str | int = ""
    stop_timeout: int | None = None


class _HostConfig(_Answer):
    network_mode: str
    auto_remove: bool = False


class Container(_Answer):
    """The answer to `docker inspect`."""

    id: str
    name: str
    state: _State
    config: _Config
    host_config: _HostConfig
    network_settings: _NetworkSettings


class _Actor(_Answer):
    id: str = msgspec.field(name="ID")
    # For a container: its labels, its name, and details of the event.
    attributes: dict[str, str] | None = None


class Event(_Answer):
    """A change of a container or a network."""

    type: str
    action: str
    actor: _Actor
    time_ns: int = msgspec.field(name="timeNano")


@dataclass(frozen=True, slots=True)
class Address:
    """Where the engine is."""

    url: str = "http://docker"
    socket: str = ""
    tls: ssl.SSLContext | None = None

    @classmethod
    def of(cls, environment: Mapping[str, str]) -> Self:
        """Read the variables as docker's own client does. Raises UnusableSetting."""
        given = environment.get("DOCKER_HOST", "").strip()
        if not given and environment.get("DOCKER_CONTEXT", "") not in ("", "default"):
            raise UnusableSetting(
                "DOCKER_CONTEXT is not read; set DOCKER_HOST to the host that"
                " `docker context inspect` shows"
            )
        scheme, _, rest = (given or DEFAULT_HOST).rpartition("://")
        if scheme == "unix" and rest:
            return cls(socket=rest)
        wrong = UnusableSetting(
            f"DOCKER_HOST {given!r} must be unix:///PATH or tcp://HOST:PORT"
        )
        try:
            parts = urlsplit(f"//{rest}")
            host, port = parts.hostname or "localhost", parts.port
        except ValueError:
            raise wrong from None
        if scheme not in ("", "tcp") or not parts.netloc or "@" in parts.netloc:
            raise wrong
        tls = _tls(environment)
        place = host_port(host, port or (2376 if tls else 2375))
        path = parts.path.rstrip("/")
        return cls(f"{'https' if tls else 'http'}://{place}{path}", tls=tls)

    def __str__(self) -> str:
        """Return the address for messages."""
        return self.socket or self.url


def _tls(environment: Mapping[str, str]) -> ssl.SSLContext | None:
    verifies = environment.get("DOCKER_TLS_VERIFY")  # For docker, even "0" is yes.
    if not verifies and not environment.get("DOCKER_TLS"):
        return None
    named = environment.get("DOCKER_CERT_PATH") or environment.get("DOCKER_CONFIG")
    folder = Path(named or os.path.expanduser("~/.docker"))
    reading = "ca.pem"
    try:
        if verifies:
            context = client_tls.verifying(folder / "ca.pem")
        else:
            context = client_tls.unverified()
        reading = "cert.pem with key.pem"
        if (folder / "cert.pem").exists():
            context.load_cert_chain(folder / "cert.pem", folder / "key.pem", "")
    except OSError as error:
        raise UnusableSetting(
            f"cannot use {reading} in {folder}: {error.strerror}; {_TLS_HINT}"
        ) from None
    return context


class Engine:
    """The methods raise EngineFailed."""

    def __init__(self, session: aiohttp.ClientSession, address: Address) -> None:
        self._session = session
        self._address = address
        self._url = address.url

    @classmethod
    @asynccontextmanager
    async def at(cls, address: Address) -> AsyncIterator[Self]:
        """Connect, and learn the version of the API."""
        async with aiohttp.ClientSession(
            connector=aiohttp.UnixConnector(address.socket)
            if address.socket
            else aiohttp.TCPConnector(ssl=address.tls or client_tls.system_https()),
            timeout=aiohttp.ClientTimeout(),
            read_bufsize=MAX_EVENT_BYTES // 2,
        ) as session:
            engine = cls(session, address)
            async with engine._get("/_ping") as answer:
                version = answer.headers.get("Api-Version", "")
            if not re.fullmatch(r"\d+\.\d+", version):
                raise EngineFailed("another program answers there; check DOCKER_HOST")
            engine._url += f"/v{version}"
            yield engine

    async def info(self) -> Info:
        """Describe the engine."""
        return await self._read(Info, "/info")

    async def running(self) -> list[Summary]:
        """List the containers that run, are paused or restart."""
        return await self._read(list[Summary], "/containers/json")

    async def inspect(self, container_id: str) -> Container | None:
        """Describe a container; None if it is gone.

        A container that shares the network of another one gets that one's addresses.
        """
        found = await self._inspect(container_id)
        if found is not None:
            mode, _, owner_id = found.host_config.network_mode.partition(":")
            if mode == "container" and (owner := await self._inspect(owner_id)):
                found.host_config.network_mode = owner.host_config.network_mode
                found.network_settings = owner.network_settings
        return found

    async def past_events(self, until_s: float) -> list[Event]:
        """Return the events that the engine remembers: at most its last 256."""
        query = {"since": "1", "until": f"{until_s:.6f}", "filters": _FILTERS.decode()}
        async with self._get("/events", **query) as answer:
            return msgspec.json.Decoder(Event).decode_lines(await _body(answer))

    @asynccontextmanager
    async def events(self, since_s: float) -> AsyncIterator[aiohttp.StreamReader]:
        """Subscribe to the events; ``next_event`` reads them.

        The engine answers before it has subscribed. ``since_s`` closes that gap.
        """
        query = {"since": f"{since_s:.6f}", "filters": _FILTERS.decode()}
        async with self._get("/events", **query) as answer:
            yield answer.content

    async def next_event(self, stream: aiohttp.StreamReader) -> Event:
        """Wait for an event. The caller sets the deadline."""
        with self._explained():
            if not (line := await stream.readline()):
                raise EngineFailed("it has ended its events; is it restarting?")
            return msgspec.json.decode(line, type=Event)

    async def _inspect(self, container_id: str) -> Container | None:
        try:
            return await self._read(Container, f"/containers/{container_id}/json")
        except NotFound as error:
            # A proxy that has lost its route says 404, too.
            if "no such container" in str(error).lower():
                return None
            raise

    async def _read(self, kind: type[T], path: str) -> T:
        async with self._get(path) as answer:
            return msgspec.json.decode(await _body(answer), type=kind)

    @asynccontextmanager
    async def _get(
        self, path: str, **query: str
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        with self._explained():
            async with asyncio.timeout(TIMEOUT_S):
                answer = await self._session.get(
                    self._url + path, params=query, allow_redirects=False
                )
            async with answer:
                if answer.status != 200:
                    said = (await _body(answer))[:_SHOWN_BYTES].decode(errors="replace")
                    text = f"GET {path} got {answer.status}: {' '.join(said.split())}"
                    raise NotFound(text) if answer.status == 404 else EngineFailed(text)
                yield answer

    @contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except TimeoutError:
            raise EngineFailed(f"no answer within {TIMEOUT_S:g} s") from None
        except aiohttp.ClientSSLError as error:
            raise EngineFailed(f"{error.__cause__ or error}; {_TLS_HINT}") from None
        except aiohttp.ClientConnectorError as error:
            hint = "is docker running, and is DOCKER_HOST right?"
            if isinstance(error.os_error, PermissionError):
                hint = "run the sync as the owner of the socket, or in its group"
            raise EngineFailed(f"{error.strerror or 'no connection'}; {hint}") from None
        except (aiohttp.ClientError, OSError) as error:
            hint = f"; if this lasts, {_TLS_HINT}" if self._address.tls else ""
            kind = type(error).__name__
            raise EngineFailed(f"the connection broke ({kind}){hint}") from None
        except (msgspec.DecodeError, ValueError, HttpProcessingError) as error:
            raise EngineFailed(f"its answer cannot be read: {error}") from None


async def _body(answer: aiohttp.ClientResponse) -> bytes:
    async with asyncio.timeout(TIMEOUT_S):
        body = await read_bounded(answer.content.iter_any(), MAX_BODY_BYTES)
    if body is None:
        raise EngineFailed(f"an answer has more than {MAX_BODY_BYTES} bytes")
    return body
