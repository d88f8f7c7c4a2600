"""A real Envoy: strangers eject no working instance, but one that hangs is ejected."""

import asyncio
import time
from contextlib import AsyncExitStack, closing, suppress

import pytest

from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import wait_until
from tests.clients.xds_callers import reporting_config
from tests.clients.xds_site import XdsSite

pytestmark = [pytest.mark.clients, pytest.mark.before_release]

HASHED = {"balancing": {"policy": "consistent_hash"}}
LARGE = b"x" * 16 * 1024**2
# What an instance sends before it hangs.
BEGINNINGS = {
    "headers": b"",
    "body": b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nx",
    "chunks": b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n",
}


class Shop:
    """Two instances behind an Envoy."""

    def __init__(self, site):
        self.site, self.hangs_in = site, ""

    async def start(self, stack, policy=None):
        for name in "ab":
            server = await asyncio.start_server(
                lambda *ends, name=name: self._serve(name, *ends), LOOPBACK, 0
            )
            await stack.enter_async_context(server)
            port = server.sockets[0].getsockname()[1]
            body = {"name": "web", "host": LOOPBACK, "port": port, "ttl_seconds": 0}
            self.site.ask("POST", "/register", body | {"service_id": name})
        if policy:
            self.site.ask("PUT", "/services/web/policy", policy)
        self.envoy = self.site.envoy("envoy", reporting_config(self.site.registry))
        stack.callback(self.envoy.kill)
        wait_until(lambda: "LIVE" in self.envoy.admin("/ready"), "Envoy's start")

    async def _serve(self, name, reader, writer):
        with closing(writer), suppress(ConnectionError, asyncio.IncompleteReadError):
            head = await reader.readuntil(b"\r\n\r\n")
            if b"content-length" in head:  # It loses patience with an upload.
                await asyncio.sleep(2)
            elif b"/poll" in head or (name == "a" and self.hangs_in):
                writer.write(BEGINNINGS[self.hangs_in or "headers"])
                await reader.read()
            else:
                await asyncio.sleep(2.2 * (b"/slow" in head))
                status = 500 if b"/crash" in head or b"/cart/0" in head else 200
                body = LARGE if b"/large" in head else name.encode()
                first = b"HTTP/1.1 %d X\r\nConnection: close\r\n" % status
                writer.write(first + b"Content-Length: %d\r\n\r\n" % len(body) + body)
                await writer.drain()

    async def call(self, path="/cart/7", key=0, wait_s=20, more="", *, reads=True):
        port = self.envoy.url.rpartition(":")[2]
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        headers = f"Host: web\r\nConnection: close\r\nX-Registry-Key: {key}\r\n{more}"
        with closing(writer), suppress(TimeoutError, ConnectionError):
            writer.write(f"GET {path} HTTP/1.1\r\n{headers}\r\n".encode())
            async with asyncio.timeout(wait_s):
                return await (reader.read() if reads else asyncio.Future())
        return b""

    def ejected(self):
        found = self.site.ask("GET", "/breakers")["breakers"]
        return [one["service_id"] for one in found]


@pytest.fixture
def shop(tmp_path):
    with XdsSite(tmp_path) as site:
        site.start()
        yield Shop(site)


@pytest.mark.parametrize("where", BEGINNINGS)
async def test_hanging_instance_is_ejected(shop, where):
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as calls:
        await shop.start(stack)
        shop.hangs_in, until_s = where, time.monotonic() + 30
        while not (ejected := shop.ejected()) and time.monotonic() < until_s:
            calls.create_task(shop.call(wait_s=3))
            await asyncio.sleep(0.1)
    assert ejected == ["a"]


@pytest.mark.parametrize("policy", [None, HASHED], ids=["in turn", "chosen keys"])
async def test_strangers_eject_no_working_instance(shop, policy):
    upload = "Content-Length: 9\r\n"
    tricks = [
        (30, {"path": "/poll", "wait_s": 0.2}),
        (30, {"path": "/poll", "wait_s": 3}),
        (30, {"more": upload, "wait_s": 1.5}),
        (30, {"more": upload, "wait_s": 3}),
        (10, {"path": "/large", "wait_s": 3, "reads": False}),
        (60, {"path": "/crash"}),
        (60, {"path": "/slow"}),
        (60, {"path": "/cart/0"}),
    ]
    async with AsyncExitStack() as stack:
        await shop.start(stack, policy)
        keys = [k for k in range(40) if (await shop.call(key=k)).endswith(b"a")]
        for count, trick in tricks:
            await shop.call("/large", keys[0])
            await shop.call(key=keys[0])
            chosen = (keys * count)[:count]
            await asyncio.gather(*(shop.call(key=key, **trick) for key in chosen))
            await asyncio.sleep(1.5)  # An ejection would show by now.
            assert not shop.ejected(), trick
            assert not shop.envoy.count("ejections_enforced_total"), trick
