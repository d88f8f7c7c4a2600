"""One contender for a lock, as each server's own clients do it.

All use aiohttp, and stay with one server. Sessions and leases are made beforehand, and
outlast the measurement.
"""

import base64
import uuid
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Any, NamedTuple

import aiohttp
import orjson

from bench.load.sockets import RequestFailed
from bench.peers.peer import LONG_TTL_S
from registry.client import AsyncRegistry
from registry.state.locks.limits import MAX_TTL_S

# Its block runs while it holds the lock.
Hold = Callable[[], AbstractAsyncContextManager[object]]
# From the URL of a server and the name of a lock.
Contender = Callable[[str, str], AbstractAsyncContextManager[Hold]]


class _Answer(NamedTuple):
    status: int
    json: Any
    index: str


async def _ask(
    http: aiohttp.ClientSession,
    method: str,
    path: str,
    body: object = None,
    *,
    allowed: int = 200,
) -> _Answer:
    data = None if body is None else orjson.dumps(body)
    kind = {"Content-Type": "application/json"}
    async with http.request(method, path, data=data, headers=kind) as answer:
        text, headers = await answer.read(), answer.headers
    if answer.status not in (200, allowed):
        raise RequestFailed(f"{method} {path}: {answer.status} {text!r}")
    index = headers.get("X-Registry-Index") or headers.get("X-Consul-Index", "0")
    return _Answer(answer.status, orjson.loads(text or b"null"), index)


@asynccontextmanager
async def library(url: str, name: str) -> AsyncIterator[Hold]:
    """Our library, which also watches and renews the lock that it holds."""
    async with AsyncRegistry(url) as registry:
        yield lambda: registry.lock(name, ttl_s=MAX_TTL_S)


@asynccontextmanager
async def ours(url: str, name: str) -> AsyncIterator[Hold]:
    """Our routes: wait with blocking reads until the lock is free, then ask for it."""

    @asynccontextmanager
    async def hold() -> AsyncIterator[None]:
        own, index = f"/locks/{name}/{uuid.uuid4()}", "0"
        while True:
            _, lock, index = await _ask(http, "GET", f"/locks/{name}?index={index}")
            if lock["state"] == "free":
                terms = {"ttl_seconds": MAX_TTL_S}
                if (await _ask(http, "PUT", own, terms, allowed=409)).status == 200:
                    break
        yield
        await _ask(http, "DELETE", own)

    async with aiohttp.ClientSession(url) as http:
        yield hold


@asynccontextmanager
async def consul(url: str, name: str) -> AsyncIterator[Hold]:
    """The same steps, which are those of Go's Lock. A release has no lock-delay."""
    key = f"/v1/kv/{name}"

    @asynccontextmanager
    async def hold() -> AsyncIterator[None]:
        index = "0"
        while True:
            _, pairs, index = await _ask(
                http, "GET", f"{key}?index={index}", allowed=404
            )
            is_free = not pairs or not pairs[0].get("Session")
            if is_free and (await _ask(http, "PUT", f"{key}?acquire={session}")).json:
                break
        yield
        await _ask(http, "PUT", f"{key}?release={session}")

    async with aiohttp.ClientSession(url) as http:
        session = (await _ask(http, "PUT", "/v1/session/create", {})).json["ID"]
        yield hold


@asynccontextmanager
async def etcd(url: str, name: str) -> AsyncIterator[Hold]:
    """Its lock service, which queues the waiters and wakes only the next one."""

    @asynccontextmanager
    async def hold() -> AsyncIterator[None]:
        wanted = {"name": base64.b64encode(name.encode()).decode(), "lease": lease}
        held = await _ask(http, "POST", "/v3/lock/lock", wanted)
        yield
        await _ask(http, "POST", "/v3/lock/unlock", {"key": held.json["key"]})

    async with aiohttp.ClientSession(url) as http:
        granted = await _ask(http, "POST", "/v3/lease/grant", {"TTL": LONG_TTL_S})
        lease = granted.json["ID"]
        yield hold
