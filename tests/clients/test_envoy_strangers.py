"""A real Envoy: strangers eject no working instance, but one that hangs is ejected."""

import asyncio
import time
from contextlib import AsyncExitStack, closing, suppress

import pytest

from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import wait_until
from registry.protocols.xds.grpc.ejection_lease import TTL_S
from tests.clients.xds_callers import OWN_ZONE, reporting_config
from tests.clients.xds_site import XdsSite

pytestmark = [pytest.mark.clients, pytest.mark.before_release]

HASHED = {"balancing": {"policy": "consistent_hash"}}
UPLOAD = "Content-Length: 9\r\n"
ZONES = {"a": {"zone": OWN_ZONE}, "b": {"zone": "far"}}
VERSIONS = {"a": {"version": "v1"}, "b": {"version": "v2"}}
SPLIT = [{"split": [{"subset": one, "pct": 50} for one in VERSIONS.values()]}]
# A policy, and the fields of the instances.
BACKUPS = {
    "zones": (None, ZONES),
    "failover": ({"failover": ["spare"]}, {}),
    "split and retry": ({"routes": SPLIT, "retry": {"on": ["reset"]}}, VERSIONS),
    "retried statuses": ({"retry": {"on": ["reset", "503"]}}, ZONES),
}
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
        self.site, self.hangs_in, self.failing = site, "", ""
        self.servers = {}

    async def start(self, stack, policy=None, fields=None):
        for name in "ab":
            server = await asyncio.start_server(
                lambda *ends, name=name: self._serve(name, *ends), LOOPBACK, 0
            )
            self.servers[name] = await stack.enter_async_context(server)
            port = server.sockets[0].getsockname()[1]
            body = {"name": "web", "host": LOOPBACK, "port": port, "ttl_seconds": 0}
            body |= fields[name] if fields else {}
            self.site.ask("POST", "/register", body | {"service_id": name})
        if policy:
            self.site.ask("PUT", "/services/web/policy", policy)
        config = reporting_config(self.site.registry)
        config["node"]["metadata"]["registry_services"] = ["web"]  # As at a gateway.
        self.envoy = self.site.envoy("envoy", config)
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
                is_bad = b"/crash" in head or b"/cart/0" in head
                status = 500 if is_bad or name == self.failing else 200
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

    async def stays_whole(self, trick):
        await asyncio.sleep(1.5)  # An ejection would show by now.
        assert not self.ejected(), trick
        assert not self.envoy.count("ejections_enforced_total"), trick


@pytest.fixture
def shop(tmp_path):
    with XdsSite(tmp_path) as site:
        site.start()
        yield Shop(site)


async def test_hashed_calls_fail_over_while_dead_instances_stay_listed(shop):
    async def answers():
        return {(await shop.call(key=key))[-1:] for key in range(10)}

    async with AsyncExitStack() as stack:
        policy = {"failover": ["spare"], "timeout_ms": 9_000} | HASHED  # Never ejects.
        await shop.start(stack, policy, {"a": {}, "b": {"name": "spare"}})
        assert await answers() == {b"a"}

        shop.servers["a"].close()
        async with asyncio.timeout(20):
            while await answers() != {b"b"}:
                await asyncio.sleep(0.2)


async def test_gateway_that_checks_connections_drops_a_deregistered_instance(shop):
    async with AsyncExitStack() as stack:
        await shop.start(stack, {"routes": SPLIT} | HASHED, VERSIONS)
        shop.site.ask("DELETE", "/deregister/a")

        port = shop.servers["a"].sockets[0].getsockname()[1]
        wait_until(lambda: f":{port}:" not in shop.envoy.admin("/clusters"), "its end")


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
    tricks = [
        (30, {"path": "/poll", "wait_s": 0.2}),
        (30, {"path": "/poll", "wait_s": 3}),
        (30, {"more": UPLOAD, "wait_s": 1.5}),
        (30, {"more": UPLOAD, "wait_s": 3}),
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
            await shop.stays_whole(trick)


@pytest.mark.parametrize("case", BACKUPS)
async def test_stalled_uploads_move_no_calls_to_a_backup(shop, case):
    async with AsyncExitStack() as stack:
        await shop.start(stack, *BACKUPS[case])
        await asyncio.gather(*(shop.call(more=UPLOAD) for _ in range(30)))
        await shop.stays_whole(case)
        assert shop.envoy.count("ejections_detected_consecutive_local_origin_failure")


async def test_envoy_ejects_by_failure_rate_only_without_the_registry(shop):
    tricks = {
        "failure_percentage$": {"path": "/crash"},
        "local_origin_failure_percentage": {"more": UPLOAD},
    }
    async with AsyncExitStack() as stack:
        # Envoy's interval must be shorter than the patience with an upload.
        await shop.start(stack, {"breaker": {"open_ms": 1_000}})
        await asyncio.sleep(TTL_S)  # Only a renewed lease still holds.
        await shop.call()
        for rule, trick in tricks.items():
            while not shop.envoy.count(f"ejections_detected_{rule}"):
                await asyncio.gather(*(shop.call(**trick) for _ in range(30)))
                await shop.stays_whole(trick)
        await shop.stays_whole("all")

        for replica in shop.site.cluster:
            replica.kill()
        shop.failing = "a"
        while {(await shop.call())[-1:] for _ in range(20)} != {b"b"}:
            await asyncio.sleep(0.1)


async def test_slow_path_ejects_no_instance_that_works_through_another_replica(shop):
    async with AsyncExitStack() as stack:
        await shop.start(stack, fields=ZONES)
        report = {"service": "web", "instance": "a", "ok": 1}
        shop.site.ask("POST", "/report", report)
        wait_until(
            lambda: shop.site.ask("GET", "/services/web/traffic")["instances"],
            "traffic",
        )
        await asyncio.gather(*(shop.call("/poll", wait_s=3) for _ in range(30)))
        await shop.stays_whole("/poll")


def test_one_clients_flood_of_failures_neither_ejects_nor_pages(shop):
    user, stranger = (f"X-Forwarded-For: 192.0.2.{n}\r\n" for n in (1, 2))

    async def flood():
        async with AsyncExitStack() as stack:
            await shop.start(stack, fields=ZONES)
            until_s = time.monotonic() + 100  # An outage would show by then.
            while time.monotonic() < until_s:
                assert (await shop.call(more=user)).endswith(b"a")
                for _ in range(30):
                    await shop.call("/cart/0", more=stranger)
                await shop.stays_whole("flood")
            assert shop.site.ask("GET", "/services/web/state")["health"] == "degraded"

    asyncio.run(flood())  # It may take longer than a coroutine test may.
