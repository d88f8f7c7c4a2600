"""The part of docker's API that a sync reads.

Requests use the engine's own version of the API, since old engines refuse new versions
and new engines refuse old ones. Podman serves the same API; this file hides its
differences, except in how containers end (see ``runs``).
"""

import asyncio
import os
import re
import ssl
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Self
from urllib.parse import urlsplit

import aiohttp
import msgspec
from aiohttp.http import HttpProcessingError

from registry.client.asking.connector import Connector
from registry.support.names.addresses import host_port
from registry.support.outbound import client_tls
from registry.support.outbound.bounded_body import read_bounded
from registry.sync.docker.answers import (
    NEVER,
    Container,
    Event,
    Info,
    Summary,
    decode,
)
from registry.sync.errors import UnusableSetting

DEFAULT_HOST = "unix:///var/run/docker.sock"
TIMEOUT_S = 10.0
MAX_BODY_BYTES = 64 * 1024**2
# The size limit of one event. It is large because an event has all labels of its
# container.
MAX_EVENT_BYTES = 2 * 1024**2
# Podman keeps its events for days, so read only this far back.
PODMAN_PAST_S = 3_600.0
_SHOWN_BYTES = 200
_OF_RUNS = ("start", "kill", "die", "oom", "stop", "restart")
_OTHERS = (
    "destroy", "pause", "unpause", "rename", "health_status", "connect", "disconnect",
)  # fmt: skip
_TLS_HINT = "check DOCKER_TLS_VERIFY and the files in DOCKER_CERT_PATH"


class EngineFailed(Exception):
    """A request failed. The text says why, and what to do."""


class Refused(EngineFailed):
    """The engine responded with a 4xx status."""


@dataclass(frozen=True, slots=True)
class Address:
    """Where the engine is."""

    url: str = "http://docker"
    socket: str = ""
    tls: ssl.SSLContext | None = None

    @classmethod
    def of(cls, environment: Mapping[str, str]) -> Self:
        """Read the environment variables, as docker's own client does.

        Raises UnusableSetting.
        """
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
    verifies = environment.get("DOCKER_TLS_VERIFY")  # For docker, even "0" means true.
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
    """A client for one engine. Its methods raise EngineFailed."""

    def __init__(self, session: aiohttp.ClientSession, address: Address) -> None:
        self._session = session
        self._address = address
        self._url = address.url
        self.is_podman = False

    @classmethod
    @asynccontextmanager
    async def at(cls, address: Address) -> AsyncIterator[Self]:
        """Connect, and learn the version of the API."""
        async with aiohttp.ClientSession(
            connector=aiohttp.UnixConnector(address.socket)
            if address.socket
            else Connector(ssl=address.tls or client_tls.system_https()),
            timeout=aiohttp.ClientTimeout(),
            read_bufsize=MAX_EVENT_BYTES // 2,
        ) as session:
            engine = cls(session, address)
            async with engine._get("/_ping") as answer:
                version = answer.headers.get("Api-Version", "")
                engine.is_podman = "Libpod-Api-Version" in answer.headers
            if not re.fullmatch(r"\d+\.\d+", version):
                raise EngineFailed("another program answers there; check DOCKER_HOST")
            engine._url += f"/v{version}"
            yield engine

    async def info(self) -> Info:
        """Describe the engine."""
        info = await self._read(Info, "/info")
        if not info.name or info.system_time == NEVER:
            raise EngineFailed("its answer cannot be read: no Name or no SystemTime")
        return info

    async def running(self) -> list[Summary]:
        """List the containers that are running, paused or restarting."""
        # By default, Podman leaves out the paused ones.
        query = _filters(status=("running", "paused")) if self.is_podman else {}
        found = await self._read(list[Summary], "/containers/json", **query)
        if found and not any(one.id for one in found):
            raise EngineFailed("its answer cannot be read: no container has an Id")
        return found

    async def ids_at_podman(self) -> set[str]:
        """Return the ids that ``running`` would list, through Podman's cheaper API."""
        query = _filters(status=("running", "paused"))
        found = await self._read(list[Summary], "/libpod/containers/json", **query)
        return {one.id for one in found}

    async def inspect(self, container_id: str) -> Container | None:
        """Describe a container; None if it is gone."""
        found = await self._inspect(f"/containers/{container_id}/json")
        if found is None:
            return None
        state = found.state
        if not state.status:
            raise EngineFailed("its answer cannot be read: no State.Status")
        found.id = found.id or container_id
        found.name = found.name or container_id[:12]
        if self.is_podman:
            if state.status == "running" and state.running is False:
                state.status = "stopping"
            # A proxy may refuse Podman's own API.
            with suppress(Refused):
                own = await self._inspect(f"/libpod/containers/{container_id}/json")
                if own is None:
                    return None
                # Use the response of Podman's own API only if it agrees with the
                # response of the Docker API. A stop may have begun between the two
                # requests.
                if own.is_alive == found.is_alive:
                    state.stopped_by_user = own.state.stopped_by_user
        return found

    async def past_events(self, since_s: float, until_s: float) -> list[Event]:
        """Return past start and stop events, possibly also from before ``since_s``.

        Docker remembers only its last 256 events.
        """
        query = {"since": "1", "until": f"{until_s:.6f}"}
        if self.is_podman:
            # Do not send "until" to Podman. If that time is in the past, Podman ends
            # its response before it has sent all events.
            since_s = max(since_s, until_s - PODMAN_PAST_S)
            query = {"since": f"{since_s:.6f}", "stream": "false"}
        query |= _filters(type=("container",), event=_OF_RUNS)
        async with self._get("/events", **query) as answer:
            lines = (await _body(answer)).splitlines()
            return [decode(line, Event) for line in lines if line.strip()]

    @asynccontextmanager
    async def events(self, since_s: float) -> AsyncIterator[aiohttp.StreamReader]:
        """Subscribe to the events; ``next_event`` reads them.

        The engine sends the response headers before it has subscribed, so events could
        be missed in between. Asking for all events since ``since_s`` prevents that.
        """
        query = _filters(type=("container", "network"), event=_OF_RUNS + _OTHERS)
        async with self._get("/events", since=f"{since_s:.6f}", **query) as answer:
            yield answer.content

    async def next_event(self, stream: aiohttp.StreamReader) -> Event:
        """Wait for an event. The caller sets the deadline."""
        with self._explained():
            if not (line := await stream.readline()):
                raise EngineFailed("it has ended its events; is it restarting?")
            return decode(line, Event)

    async def _inspect(self, path: str) -> Container | None:
        try:
            return await self._read(Container, path)
        except Refused as error:
            # Test the error's text too, because a proxy that cannot route the request
            # also responds with 404.
            if "no such container" in str(error).lower():
                return None
            raise

    async def _read[T](self, kind: type[T], path: str, **query: str) -> T:
        async with self._get(path, **query) as answer:
            return decode(await _body(answer), kind)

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
                    raise (Refused if answer.status // 100 == 4 else EngineFailed)(text)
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


def _filters(**values: tuple[str, ...]) -> dict[str, str]:
    return {"filters": msgspec.json.encode(values).decode()}


async def _body(answer: aiohttp.ClientResponse) -> bytes:
    async with asyncio.timeout(TIMEOUT_S):
        body = await read_bounded(answer.content.iter_any(), MAX_BODY_BYTES)
    if body is None:
        raise EngineFailed(f"an answer has more than {MAX_BODY_BYTES} bytes")
    return body
