"""The results of real calls reach the counts by which a replica compares versions."""

import asyncio
import socket
from contextlib import asynccontextmanager, suppress

import aiohttp
import httpx
import pytest
from aiohttp import web

from bench.launchers.ports import LOOPBACK
from registry.client import AsyncRegistry
from registry.client.integrations.aiohttp import ServiceSession
from registry.client.integrations.httpx import AsyncRegistryTransport
from registry.routing.traffic.counter import CallCounter
from registry.selection.results import key_hash_of
from tests.support.api.harness import running
from tests.support.services.calling import CALLERS, NO_AUTHORITIES, service

pytestmark = pytest.mark.slow


@pytest.fixture
def counted(monkeypatch):
    """All calls, their errors, and the first tries, for each report."""
    found = []

    def add(_counter, _key, _version, calls, errors, _sample_ms, first=None, *_):
        found.append((calls, errors, [one[:5] for one in first]))

    monkeypatch.setattr(CallCounter, "add", add)
    return found


@asynccontextmanager
async def shop_at(*ports):
    async with running() as api:
        for port in ports:
            body = {"name": "shop", "host": LOOPBACK, "port": port}
            await api.request("POST", "/register", body=body)
        yield api


@pytest.mark.parametrize("caller", CALLERS)
async def test_integrations_follow_the_statuses_and_leave_out_retries(caller, counted):
    statuses = [404, 500, 429, 403]
    policy = {
        "breaker": {"error_statuses": ["404"], "ignore_statuses": ["500"]},
        "retry": {"on": ["rejected"]},
    }
    async with (
        service(lambda _: web.Response(status=statuses.pop(0))) as shop,
        shop_at(shop.port) as api,
    ):
        await api.request("PUT", "/services/shop/policy", body=policy)
        async with CALLERS[caller](api.url, None) as call:
            got = [(await call("GET", "registry://shop/")).status for _ in range(3)]

    assert got == [404, 500, 403]
    assert counted == [(2, 1, [(2, 1, 0, 1, None)])]


@asynccontextmanager
async def one_connection_of_httpx(registry):
    limits = httpx.Limits(max_connections=1)
    inner = httpx.AsyncHTTPTransport(verify=NO_AUTHORITIES, limits=limits)
    async with httpx.AsyncClient(
        transport=AsyncRegistryTransport(registry, inner)
    ) as c:
        yield c.get


@asynccontextmanager
async def one_connection_of_aiohttp(registry):
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=1)) as inner:
        services = ServiceSession(registry, inner)
        yield lambda url: services.get(url).__aenter__()


@pytest.mark.parametrize("opened", [one_connection_of_httpx, one_connection_of_aiohttp])
async def test_a_call_that_waited_for_the_pool_is_not_given_up(opened, counted):
    with socket.create_server((LOOPBACK, 0)) as silent:
        silent.setblocking(False)
        async with (
            shop_at(silent.getsockname()[1]) as api,
            AsyncRegistry(api.url) as registry,
            opened(registry) as get,
        ):
            hanging = asyncio.create_task(get("registry://shop/"))
            accepted, _ = await asyncio.get_running_loop().sock_accept(silent)
            with accepted:
                with suppress(TimeoutError):
                    async with asyncio.timeout(0.06):
                        await get("registry://shop/")
                hanging.cancel()
                await asyncio.wait([hanging])

    assert counted == [(0, 0, [(1, 0, 1, 0, None)])]


async def test_a_pick_remembers_its_key_and_whether_it_is_a_retry(counted):
    async with shop_at(1, 2, 3) as api, AsyncRegistry(api.url) as registry:
        exclude = [f"{LOOPBACK}:1"]
        for _ in range(2):
            pick = await registry.route("shop", key="ann", exclude=exclude, lease=True)
            await registry.report(pick, "reset")
            exclude.append(pick.instance.service_id)

    assert counted == [(1, 1, [(1, 1, 0, 0, key_hash_of("ann"))]), (1, 1, [])]


async def test_single_reports_count_alone_and_in_lists(counted):
    cases = [
        ({"outcome": "rejected"}, [(0, 0, [(1, 0, 0, 1, None)])]),
        ({"outcome": "rejected", "status": 501}, []),
        ({"status": 404}, [(1, 0, [(1, 0, 0, 1, None)])]),
        ({"key_hash": 5}, [(1, 0, [(1, 0, 0, 0, 5)])]),
        ({"retry": True}, [(1, 0, [])]),
        ({"outcome": "cancelled", "latency_ms": 50}, [(0, 0, [(1, 0, 1, 0, None)])]),
        ({"outcome": "cancelled", "latency_ms": 49}, []),
        ({"outcome": "cancelled", "latency_ms": 50, "status": 200}, []),
    ]
    usual = {"service": "shop", "instance": f"{LOOPBACK}:1", "outcome": "success"}
    async with shop_at(1) as api:
        for fields, expected in cases:
            counted.clear()
            for body in (usual | fields, [usual | fields] * 2):
                await api.request("POST", "/report", body=body)
            assert counted == expected * 3, fields
