"""At the limits of connections and of memory, only the heaviest user is refused."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import grpc
import pytest

from registry.node.connection_memory import CEILING_SHARE, ConnectionMemory
from registry.protocols.xds.grpc import pool
from registry.protocols.xds.resources import ResourceType
from tests.integration.registry.protocols.xds.grpc.serving import serving
from tests.support.api.harness import LOOPBACK
from tests.support.api.key_tokens import entry, gate_with
from tests.support.api.tokens import bearer
from tests.support.until import until
from tests.support.xds_client import OPTIONS, PATIENCE_S, XdsStream

pytestmark = pytest.mark.slow

TOKENS = entry("buggy", discover=["*"]) + entry("shop", discover=["*"])
MOST = "this client holds the most"
MIB = 1024**2
LIMIT_BYTES = 16 * MIB
CEILING_BYTES = int(CEILING_SHARE * LIMIT_BYTES)
# A client that finds the port full tries again soon.
RETRYING = *OPTIONS, ("grpc.max_reconnect_backoff_ms", 100)


@asynccontextmanager
async def clients(**options):
    """Yield a replica, and a function that opens a stream on a new connection."""
    async with (
        serving(gate=gate_with(TOKENS), **options) as xds,
        AsyncExitStack() as channels,
    ):

        async def watch(token, names=1, channel=None):
            if channel is None:
                target = f"{LOOPBACK}:{xds.frontend.port}"
                channel = grpc.aio.insecure_channel(target, RETRYING)
                await channels.enter_async_context(channel)
            await asyncio.wait_for(channel.channel_ready(), PATIENCE_S)
            stream = XdsStream(channel, headers=bearer(token))
            await stream.ask(ResourceType.ENDPOINTS, *(f"s-{n}" for n in range(names)))
            with suppress(grpc.aio.AioRpcError):  # ``end`` tells why.
                await stream.take()
            return stream

        yield xds, watch


def rows(xds):
    return {use.limit: use for use in xds.api.context.quotas.uses()}


def measure(memory, xds, resident_bytes):
    return len(list(memory.shed(resident_bytes, xds.api.server, xds.frontend.pool)))


async def test_leaked_connections_leave_a_reserve_that_refused_ones_do_not_keep():
    async with clients(max_connections=11) as (xds, watch):
        held = [await watch("buggy", channel=xds.channel)]
        held += [await watch("buggy") for _ in range(10)]
        for _ in range(2):  # As many as the reserve has.
            assert MOST in (await (await watch("buggy")).end())[1]

        held += [await watch("shop"), await watch("buggy", channel=xds.channel)]

        assert not any(stream.call.done() for stream in held)
        row = rows(xds)["xds_connections"]
        assert (row.used, row.maximum, row.filler) == (12, 11, LOOPBACK)
        for stream in held[:-1]:
            stream.call.cancel()
        await until(lambda: rows(xds)["xds_connections"].used == 1)


async def test_connection_beyond_the_reserve_is_closed():
    async with clients(max_connections=1) as (xds, watch):
        held = [await watch("buggy"), await watch("shop")]
        assert (await xds.stream().end())[0] == "UNAVAILABLE"
        assert not any(stream.call.done() for stream in held)


async def test_names_that_fill_the_memory_cost_only_the_heaviest_user_its_streams():
    memory = ConnectionMemory(LIMIT_BYTES, has_tls=False)
    async with clients() as (xds, watch):
        light = [await watch("shop") for _ in range(12)]
        heavy = [await watch("buggy", 1_000) for _ in range(8)]
        assert not measure(memory, xds, CEILING_BYTES - MIB)

        assert measure(memory, xds, CEILING_BYTES + MIB // 2)

        assert MOST in (await heavy[0].end())[1]
        assert MOST in (await (await watch("buggy", 2_000)).end())[1]
        light.append(await watch("shop"))
        assert not any(stream.call.done() for stream in [*light, heavy[-1]])
        assert rows(xds)["xds_memory"].filler == LOOPBACK


@pytest.mark.parametrize(
    ("connections", "names", "loser"), [(50, 1_500, "xds"), (200, 500, "http")]
)
async def test_port_with_the_heaviest_user_gives_way(connections, names, loser):
    memory = ConnectionMemory(LIMIT_BYTES, has_tls=False)
    async with clients() as (xds, watch), AsyncExitStack() as sockets:
        api, estimate = xds.api.server, xds.frontend.pool.memory
        held = [await watch("shop", names) for _ in range(8)]
        for _ in range(connections):
            _, writer = await asyncio.open_connection(LOOPBACK, api.port)
            sockets.callback(writer.close)
        await until(lambda: api._connections.held.used == connections)
        before_bytes = estimate.used

        measure(memory, xds, CEILING_BYTES + MIB // 2)

        assert (estimate.used < before_bytes) == (loser == "xds")
        assert (api._connections.held.used < connections) == (loser == "http")
        assert not held[-1].call.done()


async def test_user_that_connects_fast_leaves_memory_for_its_refused_connections(
    monkeypatch,
):
    monkeypatch.setattr(pool, "LINGERS_S", 600)  # Even a starved machine is fast.
    async with clients() as (xds, watch):
        list(xds.frontend.pool.shed(2 * MIB))
        held = [await watch("buggy")]
        while not held[-1].call.done():
            held.append(await watch("buggy"))

        assert MOST in (await held[-1].end())[1]
        assert MIB < xds.frontend.pool.memory.used < 1.5 * MIB


async def test_unread_response_counts_until_it_is_read():
    small_window = ("grpc.http2.bdp_probe", 0), ("grpc.http2.lookahead_bytes", 1024)
    async with serving() as xds:
        target, memory = f"{LOOPBACK}:{xds.frontend.port}", xds.frontend.pool.memory
        async with grpc.aio.insecure_channel(target, OPTIONS + small_window) as channel:
            stream = XdsStream(channel)
            await stream.ask(ResourceType.ENDPOINTS, *(f"{n:0250}" for n in range(999)))
            await until(lambda: memory.used > 750_000)
            await stream.take()
            await until(lambda: memory.used < 500_000)
