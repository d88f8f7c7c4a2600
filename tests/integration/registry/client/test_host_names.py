"""Host names are resolved by the system, also where aiodns is installed.

aiodns keeps an address for its TTL, which is ten minutes in Docker. The names here end
in ``.localhost``, so that aiodns would not ask a name server for them either.
"""

import asyncio
import socket
from contextlib import asynccontextmanager

import aiohttp
import pytest
import uvloop
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import MAX_WAIT_S
from registry.client import AsyncRegistry
from registry.client.asking import transport as transports
from registry.client.asking.reasons import UNKNOWN_HOST, reason
from registry.client.asking.transport import FAILURES, HttpTransport
from registry.client.integrations.aiohttp import ServiceSession
from registry.client.presence.hosts import Network
from registry.support.outbound import resolver as resolvers
from registry.support.outbound.resolver import SystemResolver
from tests.support.fakes.system_names import system_names
from tests.support.until import until

pytestmark = pytest.mark.parametrize("run", [asyncio.run, uvloop.run])


@pytest.fixture
def names(monkeypatch):
    with system_names(monkeypatch) as names:
        yield names


@asynccontextmanager
async def connected():
    """Yield a function that asks a server under a host name, and returns the status."""

    async def answer(_):
        response = web.Response()
        response.force_close()
        return response

    async def ask(host):
        url = f"http://{host}:{server.port}"
        reply = await transport.exchange(url, "GET", "/", None, within_s=MAX_WAIT_S)
        return reply.status

    transport = HttpTransport()
    async with RawTestServer(answer, host=LOOPBACK) as server:
        try:
            yield ask
        finally:
            await transport.close()


def test_client_sees_what_the_system_now_says_of_a_name(run, names, monkeypatch):
    monkeypatch.setattr(transports, "_DNS_S", 0)

    async def main():
        async with connected() as ask:
            names.address = LOOPBACK
            assert await ask("a.localhost") == 200
            names.address = "::1"
            await asyncio.sleep(0.01)  # So that a coarse clock sees the expiry.
            with pytest.raises(aiohttp.ClientConnectorError):
                await ask("a.localhost")

    run(main())


def test_names_under_localhost_need_no_hosts_file(run, monkeypatch):
    def find_nothing(*_, **__):
        raise socket.gaierror(socket.EAI_AGAIN, "no name server answers")

    async def main():
        async with connected() as ask:
            monkeypatch.setattr(socket, "getaddrinfo", find_nothing)
            for name in ("localhost", "LocalHost.", "registry.shop.localhost"):
                assert await ask(name) == 200
            for name in ("notlocalhost", "localhost.invalid"):
                with pytest.raises(aiohttp.ClientConnectorDNSError):
                    await ask(name)

    run(main())


def test_names_that_hang_do_not_delay_another(run, names):
    async def main():
        async with connected() as ask:
            # More than the threads of asyncio's default executor, or of libuv.
            dead = [asyncio.create_task(ask(f"{n}.localhost")) for n in range(40)]
            await until(lambda: len(names.asked) == len(dead))
            names.address = LOOPBACK
            assert await ask("a.localhost") == 200
            assert not any(task.done() for task in dead)
            for task in dead:
                task.cancel()
            await asyncio.wait(dead)

    run(main())


def test_names_that_hang_do_not_delay_the_search_for_our_own_address(run, names):
    async def main():
        network, names.address = Network(), LOOPBACK
        hosts = [f"{n}.localhost" for n in range(40)]
        dead = [asyncio.create_task(network.resolve(host, 80)) for host in hosts]
        await until(lambda: len(names.asked) == len(dead))
        assert await network.resolve("a.localhost", 80) == [(LOOPBACK, 80)]
        names.released.set()
        await asyncio.gather(*dead)

    run(main())


def test_lookup_is_shared_even_after_its_first_caller_gave_up(run, names):
    async def main():
        resolver = SystemResolver()
        for port in range(3):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(resolver.find("b.localhost", port), 0.001)
        last = asyncio.create_task(resolver.find("b.localhost", 80))
        await asyncio.sleep(0)
        names.released.set()
        assert (LOOPBACK, 80) in await last

    run(main())
    assert names.asked == ["b.localhost"]


def test_names_beyond_the_limit_wait_and_addresses_do_not(run, names, monkeypatch):
    monkeypatch.setattr(resolvers, "MAX_LOOKUPS", 2)

    async def main():
        resolver = SystemResolver()
        every = asyncio.gather(*(resolver.find(f"{n}.localhost") for n in range(3)))
        await until(lambda: len(names.asked) >= 2)
        assert await resolver.find(LOOPBACK, 80) == [(LOOPBACK, 80)]
        assert len(names.asked) == 2
        names.released.set()
        assert all(await every)

    run(main())


def test_malformed_name_is_an_unknown_host(run):
    async def main():
        async with connected() as ask:
            with pytest.raises(FAILURES) as failure:
                await ask("a..localhost")
        assert reason(failure.value).startswith(UNKNOWN_HOST)

    run(main())


def test_link_local_address_keeps_its_interface_without_a_reverse_look_up(
    run, monkeypatch
):
    found = [
        (socket.AF_INET6, socket.SOCK_STREAM, 6, "", ("fe80::1", 80, 0, 3)),
        (socket.AF_INET6, socket.SOCK_STREAM, 6, "", ("::1", 80, 0, 0)),
        (socket.AF_INET, socket.SOCK_STREAM, 6, "", (LOOPBACK, 80)),
    ]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_: found)
    monkeypatch.delattr(socket, "getnameinfo")

    async def main():
        return await SystemResolver().resolve("a.localhost", 80, socket.AF_UNSPEC)

    assert [one["host"] for one in run(main())] == ["fe80::1%3", "::1", LOOPBACK]


def test_own_session_of_the_integration_does_without_aiodns(run):
    async def main():
        async with (
            AsyncRegistry(f"http://{LOOPBACK}:1") as registry,
            ServiceSession(registry) as session,
        ):
            resolver = session._others.connector._resolver
            assert isinstance(resolver, SystemResolver)

    run(main())
