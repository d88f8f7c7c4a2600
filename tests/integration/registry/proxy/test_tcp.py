"""TCP ports: their bytes, picks, reports, and when they close a connection."""

import asyncio
import socket
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress

import pytest
from structlog.testing import capture_logs

from bench.launchers.ports import LOOPBACK, ReservedPorts
from registry.client.calling.names import url_name
from registry.client.instance import Instance
from registry.client.listing import Entry, Routing, listed_in
from registry.http.connections.sockets import reset_at_close
from registry.proxy import tcp
from registry.proxy.access_log import AccessLog
from tests.integration.registry.proxy.bed import proxying, raw_instance
from tests.support.services.calling import Service, reported
from tests.support.until import until

pytestmark = pytest.mark.slow
LEADS = {"tags": ("leader",)}
TO_LEADER = {"routes": [{"subset": {"tags": ["leader"]}}]}


async def tell_port(reader, writer):
    while await reader.readline():
        writer.write(b"%d\n" % writer.get_extra_info("sockname")[1])


async def port_of(connection):
    """Return the instance that answers; None after a reset."""
    reader, writer = connection
    with suppress(ConnectionError):
        if not writer.is_closing():
            writer.write(b"\n")
        return int(await reader.readline())
    return None


@asynccontextmanager
async def tcp_port(*instances, name="shop", listener=None, **given):
    """Yield a proxy, and a function that connects to its TCP port."""
    listener = listener or socket.create_server((LOOPBACK, 0))
    address, ports = listener.getsockname(), {listener: url_name(name, keeps_case=True)}

    async def connect():
        # Connected before the proxy's next turn, so a refusal shows at the first read.
        own = socket.create_connection(address)
        reader, writer = await asyncio.open_connection(sock=own)
        # This keeps the writer: newer Pythons close one that is collected.
        stack.callback(lambda kept: kept.transport.abort(), writer)
        return reader, writer

    async with (
        proxying(*instances, tcp_ports=ports, **given) as proxy,
        AsyncExitStack() as stack,
    ):
        await until(lambda: proxy.client.calls.known("shop"))
        yield proxy, connect


def entry(at, breaker="", **fields):
    one = Instance(service_id=str(at.port), host=LOOPBACK, port=at.port, **fields)
    return Entry(one, one.status == "healthy" and not breaker, breaker)


def show(proxy, *entries):
    """Set the list, which no event of the scripted registry replaces from now on."""
    view = proxy.client.calls.known("shop")
    view.update = lambda *_: None
    routing = view.policy and Routing(view.policy, entries)
    type(view).update(view, listed_in(entries), routing, entries)


async def test_slow_instance_holds_its_caller_back_and_answers_after_a_half_close():
    may_read, piece, count = asyncio.Event(), bytes(range(256)) * 4_096, 0

    async def echo_at_end(reader, writer):
        await may_read.wait()
        writer.write(await reader.read())

    async with raw_instance(echo_at_end) as one, tcp_port(one) as (_, connect):
        reader, writer = await connect()
        with suppress(TimeoutError):
            while (count := count + 1) < 200:
                writer.write(piece)
                await asyncio.wait_for(writer.drain(), 0.1)
        assert count < 200
        writer.write_eof()
        may_read.set()
        is_whole = await reader.read() == piece * count
        assert is_whole


async def test_reset_of_an_instance_is_no_orderly_end():
    async def crash(reader, writer):
        await reader.readline()
        reset_at_close(writer.transport)

    async with raw_instance(crash) as one, tcp_port(one) as (_, connect):
        assert await port_of(await connect()) is None


async def test_caller_that_breaks_after_its_half_close_is_dropped(monkeypatch):
    monkeypatch.setattr(tcp, "LOOK_EVERY_S", 0.01)
    has_read = asyncio.Event()

    async def hang(reader, _writer):
        await reader.read()
        has_read.set()
        await asyncio.Future()

    async with raw_instance(hang) as one, tcp_port(one) as (proxy, connect):
        _, writer = await connect()
        writer.write_eof()
        await has_read.wait()
        reset_at_close(writer.transport)
        writer.close()
        await until(lambda: not proxy.client.calls.known("shop").is_busy)


async def test_failed_connection_is_retried_and_an_open_one_is_reported():
    with closing(ReservedPorts()) as ports:
        dead = Service(port=ports.take())
        async with (
            raw_instance(tell_port) as good,
            tcp_port(dead, good, zone="1") as (proxy, connect),
        ):
            assert await port_of(await connect()) == good.port
            await until(lambda: reported(proxy.registry, good))
            assert reported(proxy.registry, good) == {"ok": 1}
            assert reported(proxy.registry, dead) == {"connect_error": 1}


async def test_least_connections_counts_open_connections():
    policy = {"balancing": {"policy": "least_connections"}}
    async with (
        raw_instance(tell_port) as old,
        raw_instance(tell_port) as new,
        tcp_port(old, policy=policy) as (proxy, connect),
    ):
        assert {await port_of(await connect()) for _ in range(8)} == {old.port}
        show(proxy, entry(old), entry(new))
        assert {await port_of(await connect()) for _ in range(8)} == {new.port}


@pytest.mark.parametrize(
    ("name", "policy", "own", "others", "stays"),
    [
        ("shop;tag=leader", None, {}, {}, False),
        ("shop;tag=leader", None, None, {}, False),
        ("shop;tag=leader", None, LEADS | {"status": "unhealthy"}, LEADS, False),
        ("shop;tag=leader", None, LEADS | {"status": "unhealthy"}, {}, True),
        ("shop;tag=leader", None, LEADS | {"status": "draining"}, LEADS, True),
        ("shop;tag=leader", None, LEADS | {"breaker": "open"}, LEADS, True),
        ("shop", TO_LEADER, {}, LEADS, False),
        ("shop", None, {"status": "draining"}, LEADS, True),
        ("shop", None, None, LEADS, True),
    ],
)
async def test_connection_closes_only_when_its_instance_loses_the_tag(
    name, policy, own, others, stays
):
    async with (
        raw_instance(tell_port) as old,
        raw_instance(tell_port) as new,
        tcp_port(old, name=name, policy=policy) as (proxy, connect),
    ):
        show(proxy, entry(old, **LEADS))
        connection = await connect()
        assert await port_of(connection) == old.port

        show(proxy, entry(new, **others), *([] if own is None else [entry(old, **own)]))

        assert await port_of(connection) == (old.port if stays else None)


async def test_access_log_names_a_lost_tag(tmp_path):
    file = tmp_path / "calls.jsonl"
    given = {"name": "shop;tag=leader", "access_log": AccessLog(str(file), "")}
    async with (
        raw_instance(tell_port) as one,
        tcp_port(one, **given) as (proxy, connect),
    ):
        show(proxy, entry(one, **LEADS))
        assert await port_of(await connect()) == one.port
        show(proxy, entry(one))

        await until(lambda: '"error":"tag_lost"' in file.read_text())


async def test_connection_waits_for_the_next_leader():
    async with (
        raw_instance(tell_port) as one,
        tcp_port(one, name="shop;tag=leader") as (proxy, connect),
    ):
        answer = asyncio.create_task(port_of(await connect()))
        await asyncio.wait([answer], timeout=0.05)
        show(proxy, entry(one, **LEADS))
        assert await answer == one.port


async def test_refusals_are_logged_once_with_their_cause():
    listener = socket.create_server((LOOPBACK, 0))
    itself = Service(port=listener.getsockname()[1])
    async with (
        raw_instance(tell_port) as one,
        tcp_port(one, listener=listener, max_connections=1) as (proxy, connect),
    ):
        with capture_logs() as lines:
            for entries in ([], [], [entry(itself)]):
                show(proxy, *entries)
                assert await port_of(await connect()) is None
            show(proxy, entry(one))
            assert await port_of(await connect()) == one.port
            assert await port_of(await connect()) is None

    assert [line["cause"] for line in lines if "cause" in line] == [
        "shop has no healthy instance",
        f"shop at {LOOPBACK}:{itself.port}: that is the proxy's own port",
        "the proxy has 1 connections; see --max-connections",
    ]


async def test_stop_leaves_open_connections_their_grace():
    async with (
        raw_instance(tell_port) as one,
        tcp_port(one, grace_s=600) as (proxy, connect),
    ):
        connection = await connect()
        assert await port_of(connection) == one.port
        assert b"tcp_connections_total 1" in (await proxy.ask("GET /-/metrics")).body

        proxy.stop.set()
        await asyncio.wait([proxy.task], timeout=0.2)
        assert await port_of(connection) == one.port
        with pytest.raises(ConnectionRefusedError):
            await connect()

        proxy.stop.set()
        await proxy.task
        assert await port_of(connection) is None
