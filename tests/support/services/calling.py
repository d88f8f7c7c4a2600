"""Services on loopback, and the HTTP clients that call them by name.

Every integration of the client library must treat a request in the same way, so the
tests use them through one interface.
"""

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import IO, Any, Protocol

import aiohttp
import httpx
from aiohttp import web
from requests.adapters import HTTPAdapter

from bench.launchers.ports import LOOPBACK
from registry.client import AsyncRegistry, Registry
from registry.client.integrations.aiohttp import ServiceSession
from registry.client.integrations.httpx import AsyncRegistryTransport, RegistryTransport
from registry.client.integrations.requests import ServiceSession as RequestsSession
from tests.support.fakes.scripted_registry import ScriptedRegistry

# httpx takes a tenth of a second to load the authorities of the system.
NO_AUTHORITIES = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)

Body = bytes | IO[bytes]
Answer = Callable[[web.Request], web.StreamResponse | None]


@dataclass(frozen=True, slots=True)
class Seen:
    """A request, as an instance received it."""

    line: str
    headers: Mapping[str, str]
    body: bytes


@dataclass
class Service:
    """An instance that answers as it is told, and keeps what it was asked."""

    # Returns None to hang up without an answer.
    answer: Answer = lambda _: web.Response()
    host: str = LOOPBACK
    port: int = 0
    seen: list[Seen] = field(default_factory=list)

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    @property
    def lines(self) -> list[str]:
        return [one.line for one in self.seen]

    def listed(self, **fields: object) -> dict[str, object]:
        """Return the instance as the registry lists it."""
        place = {"host": self.host, "port": self.port}
        return {"service_id": self.address, **place, **fields}

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        body = await request.read()
        line = f"{request.method} {request.path_qs}"
        self.seen.append(Seen(line, request.headers, body))
        answer = self.answer(request)  # type: ignore[arg-type]
        if answer is None:
            assert request.transport is not None
            request.transport.close()
            return web.Response()
        return answer


@asynccontextmanager
async def service(
    answer: Answer | None = None,
    *,
    host: str = LOOPBACK,
    tls: ssl.SSLContext | None = None,
) -> AsyncIterator[Service]:
    """Run an instance."""
    one = Service(host=host)
    if answer is not None:
        one.answer = answer
    runner = web.ServerRunner(web.Server(one.handle), shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, host, 0, ssl_context=tls).start()
    one.port = runner.addresses[0][1]
    try:
        yield one
    finally:
        await runner.cleanup()


def reported(registry: ScriptedRegistry, at: Service) -> dict[str, int]:
    """Return the sums of what was reported of an instance."""
    sums: dict[str, int] = {}
    for body in registry.bodies:
        for report in body.get("reports", ()) if isinstance(body, dict) else ():
            if report["instance"] == at.address:
                for name in ("ok", "slow", "error", "timeout", "connect_error"):
                    if report.get(name):
                        sums[name] = sums.get(name, 0) + report[name]
    return sums


def lists(
    registry: ScriptedRegistry, services: Mapping[str, list[dict[str, object]]]
) -> None:
    """Let the registry list these services."""
    names = [
        {"service_name": n, "instances": 1, "healthy": 1} for n in sorted(services)
    ]
    registry.answers["GET /services"] = (200, {"services": names})
    for name, instances in services.items():
        registry.answers[f"GET /services/{name}"] = (200, {"instances": instances})


def publish(
    registry: ScriptedRegistry, name: str, *instances: Service, **policy: Any
) -> None:
    """List instances with the versions and zones 1, 2, ..."""
    listed = [
        one.listed(version=str(n), zone=str(n), listed=True)
        for n, one in enumerate(instances, 1)
    ]
    lists(registry, {name: listed})
    registry.headers["X-Registry-Policy"] = "7"
    routing = {
        "breaker_settings": policy.pop("breaker", None),
        "timeout_ms": policy.pop("timeout_ms", 0),
        "explicit": policy.pop("explicit", ()),
        "policy": policy or None,
        "instances": listed,
    }
    registry.answers[f"GET /services/{name}/routing"] = (200, routing)


@dataclass(frozen=True, slots=True)
class Reply:
    """An answer, as the caller gets it."""

    status: int
    text: str


class Caller(Protocol):
    """Sends a request with one of the integrations, and follows redirects."""

    async def __call__(
        self,
        method: str,
        url: str,
        *,
        headers: Mapping[str, str] | None = None,
        body: Body | None = None,
        connect_s: float = 10.0,
        read_s: float = 60.0,
    ) -> Reply: ...


@asynccontextmanager
async def with_aiohttp(
    url: str,
    tls: ssl.SSLContext | None,
    defaults: Mapping[str, str] | None = None,
    **options: Any,
) -> AsyncIterator[Caller]:
    async with (
        AsyncRegistry(url) as registry,
        ServiceSession(registry, **options) as services,
    ):
        services._session.headers.update(defaults or {})

        async def call(
            method: str,
            url: str,
            *,
            headers: Mapping[str, str] | None = None,
            body: Body | None = None,
            connect_s: float = 10.0,
            read_s: float = 60.0,
        ) -> Reply:
            timeout = aiohttp.ClientTimeout(sock_connect=connect_s, total=read_s)
            async with services.request(
                method,
                url,
                headers=headers,
                data=body,
                timeout=timeout,
                ssl=tls or True,
            ) as response:
                return Reply(response.status, await response.text())

        yield call


@asynccontextmanager
async def with_httpx(
    url: str,
    tls: ssl.SSLContext | None,
    defaults: Mapping[str, str] | None = None,
    **options: Any,
) -> AsyncIterator[Caller]:
    tls = tls or NO_AUTHORITIES
    inner = httpx.AsyncHTTPTransport(verify=tls)
    async with AsyncRegistry(url) as registry:
        mounts = {"registry://": AsyncRegistryTransport(registry, inner, **options)}
        async with httpx.AsyncClient(
            mounts=mounts, follow_redirects=True, verify=tls, headers=defaults
        ) as client:

            async def call(
                method: str,
                url: str,
                *,
                headers: Mapping[str, str] | None = None,
                body: Body | None = None,
                connect_s: float = 10.0,
                read_s: float = 60.0,
            ) -> Reply:
                timeout = httpx.Timeout(read_s, connect=connect_s)
                content = None if body is None else _read_later(body)
                response = await client.request(
                    method, url, headers=headers, content=content, timeout=timeout
                )
                return Reply(response.status_code, response.text)

            yield call


@asynccontextmanager
async def with_blocking_httpx(
    url: str,
    tls: ssl.SSLContext | None,
    defaults: Mapping[str, str] | None = None,
    **options: Any,
) -> AsyncIterator[Caller]:
    tls = tls or NO_AUTHORITIES
    inner = httpx.HTTPTransport(verify=tls)
    registry = Registry(url)
    mounts = {"registry://": RegistryTransport(registry, inner, **options)}
    client = httpx.Client(
        mounts=mounts, follow_redirects=True, verify=tls, headers=defaults
    )

    async def call(
        method: str,
        url: str,
        *,
        headers: Mapping[str, str] | None = None,
        body: Body | None = None,
        connect_s: float = 10.0,
        read_s: float = 60.0,
    ) -> Reply:
        timeout = httpx.Timeout(read_s, connect=connect_s)
        response = await asyncio.to_thread(
            client.request, method, url, headers=headers, content=body, timeout=timeout
        )
        return Reply(response.status_code, response.text)

    try:
        yield call
    finally:
        await asyncio.to_thread(client.close)
        await asyncio.to_thread(registry.close)


@asynccontextmanager
async def with_requests(
    url: str,
    tls: ssl.SSLContext | None,
    defaults: Mapping[str, str] | None = None,
    **options: Any,
) -> AsyncIterator[Caller]:
    inner = HTTPAdapter()
    inner.init_poolmanager(10, 10, ssl_context=tls)
    registry = Registry(url)
    session = RequestsSession(registry, inner, **options)
    session.headers.update(defaults or {})

    async def call(
        method: str,
        url: str,
        *,
        headers: Mapping[str, str] | None = None,
        body: Body | None = None,
        connect_s: float = 10.0,
        read_s: float = 60.0,
    ) -> Reply:
        timeout = connect_s, read_s
        response = await asyncio.to_thread(
            session.request, method, url, headers=headers, data=body, timeout=timeout
        )
        return Reply(response.status_code, response.text)

    try:
        yield call
    finally:
        session.close()
        await asyncio.to_thread(registry.close)


def _read_later(body: Body) -> bytes | AsyncIterator[bytes]:
    """Return a body as httpx.AsyncClient takes it: no files."""

    async def parts(file: IO[bytes]) -> AsyncIterator[bytes]:
        while part := file.read(1024):
            yield part

    return body if isinstance(body, bytes) else parts(body)


CALLERS = {
    "aiohttp": with_aiohttp,
    "httpx": with_httpx,
    "blocking-httpx": with_blocking_httpx,
    "requests": with_requests,
}
