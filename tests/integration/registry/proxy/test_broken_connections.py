"""Connections that end early or carry stray bytes, on the proxy's real event loop."""

import asyncio
import functools
import socket
import struct
import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack
from types import SimpleNamespace

import pytest

from bench.launchers.ports import LOOPBACK
from registry.client.calling.names import UrlName
from registry.client.picking import call_state
from registry.http.connections.sockets import reset_at_close
from registry.node.event_loop import new_event_loop
from registry.proxy import connections
from registry.proxy.pool import InstancePool, connect_error
from tests.integration.registry.proxy.bed import (
    END_OF_HEAD,
    OK,
    contexts,
    proxying,
    raw_instance,
    read_answer,
    says,
)
from tests.support.services.calling import Service, lists, reported

pytestmark = pytest.mark.slow
UNSIZED = b"HTTP/1.0 200 OK\r\n\r\n"
CHUNKED = {"Transfer-Encoding": "chunked"}


def on_uvloop(test):
    @functools.wraps(test)
    def run(**fixtures):
        with asyncio.Runner(loop_factory=new_event_loop) as runner:
            runner.run(asyncio.wait_for(test(**fixtures), 30))

    return run


@on_uvloop
async def test_slow_caller_gets_the_end_of_an_https_answer(tmp_path):
    own, tls = contexts(tmp_path)
    pool, got = InstancePool(tls), asyncio.Queue()

    async def talk(reader, writer):
        await says(OK)(reader, writer)
        await asyncio.sleep(0)
        writer.transport.abort()
        got.put_nowait(None)

    async with raw_instance(talk, own) as shop:
        at = SimpleNamespace(scheme="https", netloc=f"localhost:{shop.port}")
        connection = await pool.connect(at, None)
        protocol = connection.protocol
        protocol.set_response_params()
        protocol.pause_reading()
        protocol.transport.write(END_OF_HEAD)
        await got.get()
        await asyncio.sleep(0.05)
        protocol.resume_reading()
        _, body = await protocol.read()
        assert await body.read() == b"ok"
        connection.close()
        await pool.close()


@pytest.mark.parametrize("scheme", ["http", "https"])
@on_uvloop
async def test_refusal_arrives_although_the_upload_fails_first(
    monkeypatch, tmp_path, scheme
):
    own, tls = contexts(tmp_path)

    def accept():
        accepted = listener.accept()[0]
        accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        accepted.setsockopt(
            socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0)
        )
        return (
            accepted
            if scheme == "http"
            else own.wrap_socket(accepted, server_side=True)
        )

    def refuse_before_the_write(_):
        with accepting.result(10) as accepted:
            accepted.sendall(OK.replace(b"200", b"413"))
        monkeypatch.undo()

    monkeypatch.setattr(call_state.CallState, "resume", refuse_before_the_write)
    with (
        socket.create_server((LOOPBACK, 0)) as listener,
        ThreadPoolExecutor() as threads,
    ):
        listener.settimeout(30)
        shop, accepting = (
            Service(port=listener.getsockname()[1]),
            threads.submit(accept),
        )
        listed = shop.listed(host="localhost", metadata={"scheme": scheme})
        async with proxying(instance_tls=tls) as proxy:
            del proxy.registry.headers["X-Registry-Policy"]
            lists(proxy.registry, {"pay": [listed]})
            answer = await proxy.ask("PUT /pay/", body=bytes(200_000))

    assert (answer.status, answer.body) == (413, b"ok")


@pytest.mark.parametrize(
    ("method", "first", "while_idle", "before_next"),
    [
        ("GET", OK + b"stray", b"", b""),
        ("GET", OK, OK.replace(b"200", b"408"), b""),
        ("HEAD", OK[:-2], b"", b"ok"),
    ],
)
@on_uvloop
async def test_stray_bytes_spoil_no_answer(method, first, while_idle, before_next):
    writers = []

    async def talk(reader, writer):
        writers.append(writer)
        await says(first if len(writers) == 1 else OK)(reader, writer)
        await says(before_next + OK)(reader, writer)

    async with raw_instance(talk) as shop, proxying(shop) as proxy:
        async with proxy.connection(proxy.head(f"{method} /shop/")) as (reader, _):
            await reader.readuntil(END_OF_HEAD)
        if while_idle and not writers[0].is_closing():
            writers[0].write(while_idle)
        assert (await proxy.ask("POST /shop/")).status == 200
    assert reported(proxy.registry, shop) == {"ok": 2}


@pytest.mark.parametrize(("stalled_s", "outcome"), [(60, "error"), (0, "ok")])
@on_uvloop
async def test_reset_breaks_an_unsized_answer_and_counts_unless_the_caller_stalled(
    monkeypatch, stalled_s, outcome
):
    monkeypatch.setattr(call_state, "LONG_PAUSE_S", stalled_s)
    seen = asyncio.Event()

    async def talk(reader, writer):
        await says(UNSIZED + b"half")(reader, writer)
        await seen.wait()
        reset_at_close(writer.transport)

    async with (
        raw_instance(talk) as shop,
        proxying(shop) as proxy,
        proxy.connection(proxy.head("GET /shop/")) as (reader, _),
    ):
        await reader.readuntil(b"half\r\n")
        seen.set()
        assert await reader.read(1) == b""
    assert reported(proxy.registry, shop) == {outcome: 1}


@on_uvloop
async def test_instance_may_close_a_stalled_upload(monkeypatch):
    async with raw_instance(says(b"")) as shop, proxying(shop) as proxy:
        for stalled_s, code in [(60, "reset"), (0, "body_timeout")]:
            monkeypatch.setattr(call_state, "LONG_PAUSE_S", stalled_s)
            assert (await proxy.ask("PUT /shop/", CHUNKED)).error == code
    assert reported(proxy.registry, shop) == {"error": 1}


@on_uvloop
async def test_invalid_chunk_of_a_caller_ends_the_call_at_once():
    steps = asyncio.Queue()

    async def talk(reader, _):
        steps.put_nowait(await reader.readuntil(END_OF_HEAD))
        steps.put_nowait(await reader.read())

    async with (
        raw_instance(talk) as shop,
        proxying(shop) as proxy,
        proxy.connection(proxy.head("PUT /shop/", CHUNKED)) as (reader, writer),
    ):
        await steps.get()
        writer.write(b"not a chunk\r\n")
        assert (await read_answer(reader)).error == "bad_request"
        assert await steps.get() == b""
    assert reported(proxy.registry, shop) == {}


def queued(proxy, sockets):
    """Send 30 requests without letting the loop run."""
    callers = [socket.create_connection((LOOPBACK, proxy.port)) for _ in range(30)]
    for caller in callers:
        sockets.enter_context(caller).sendall(proxy.head("GET /shop/"))
    return callers


@on_uvloop
async def test_stop_serves_the_connections_that_are_not_accepted_yet():
    talk = says(UNSIZED)
    async with raw_instance(talk) as shop, proxying(shop, grace_s=60) as proxy:
        await proxy.ask("GET /shop/")
        with ExitStack() as sockets:
            callers = queued(proxy, sockets)
            proxy.stop.set()
            await proxy.task
            assert {caller.recv(12) for caller in callers} == {b"HTTP/1.1 200"}


@on_uvloop
async def test_only_few_refused_connections_stay_open(monkeypatch):
    lingering = []
    monkeypatch.setattr(connections, "hang_up", lambda own, _: lingering.append(own))
    async with proxying(max_connections=2) as proxy:
        with ExitStack() as sockets:
            last = queued(proxy, sockets)[-1]
            assert await asyncio.to_thread(last.recv, 12) == b"HTTP/1.1 503"
            assert len(lingering) == 2


def test_close_during_a_handshake_is_not_called_a_time_out():
    assert "closed" in connect_error(ConnectionResetError()).detail


@pytest.mark.parametrize(("method", "status"), [("POST", 502), ("GET", 200)])
@on_uvloop
async def test_instance_that_closes_silently_gets_new_connections_and_no_blame(
    method, status
):
    async def talk(reader, writer):
        await says(OK)(reader, writer)
        await reader.read(1)
        reset_at_close(writer.transport)

    async with raw_instance(talk) as shop, proxying(shop) as proxy:
        got = [(await proxy.ask(f"{method} /shop/")).status for _ in range(6)]
    assert sorted(got) == [200] * 5 + [status]
    assert reported(proxy.registry, shop) == {"ok": got.count(200)}


@on_uvloop
async def test_crash_on_a_kept_connection_is_blamed_and_reuse_returns(monkeypatch):
    monkeypatch.setattr("registry.proxy.pool.PROBE_EVERY_S", 0)
    monkeypatch.setattr("registry.proxy.pool.PROBE_S", 0.01)
    served = []

    async def talk(reader, writer):
        while b"crash" not in await reader.readuntil(END_OF_HEAD):
            served.append(writer)
            writer.write(OK)

    async with raw_instance(talk) as shop, proxying(shop) as proxy:
        await proxy.ask("GET /shop/")
        assert (await proxy.ask("POST /shop/crash")).error == "reset"
        while len(set(served)) == len(served):
            await proxy.ask("GET /shop/")
    assert reported(proxy.registry, shop) == {"ok": len(served), "error": 1}


@pytest.mark.parametrize("way", ["download", "upload", "tcp"])
@on_uvloop
async def test_stalled_streams_hold_few_bytes(monkeypatch, way):
    monkeypatch.setattr("registry.proxy.buffers.SPARE_BYTES", 100_000)
    count, large, senders = 10, memoryview(bytes(2**25)), []
    length = {"Content-Length": len(large)} if way == "upload" else {}

    def stall(writer, *, sends):
        writer.transport.pause_reading()
        # This keeps the writer: a newer Python closes one that nothing refers to.
        stack.callback(writer.close)
        stack.callback(writer.transport.abort)
        if sends:
            writer.write(large)
            senders.append(writer.transport)

    async def talk(reader, writer):
        await says(b"" if length else UNSIZED)(reader, writer)
        stall(writer, sends=not length)
        await asyncio.Future()

    own = socket.create_server((LOOPBACK, 0))
    async with (
        raw_instance(talk) as shop,
        proxying(shop, tcp_ports={own: UrlName("shop", is_exact=True)}) as proxy,
        AsyncExitStack() as stack,
    ):
        await proxy.ask("GET /-/ready")
        port = own.getsockname()[1] if way == "tcp" else proxy.port
        tracemalloc.start()
        stack.callback(tracemalloc.stop)
        for _ in range(count):
            _, writer = await asyncio.open_connection(LOOPBACK, port)
            writer.write(proxy.head("PUT /shop/", length))
            stall(writer, sends=bool(length))
        before, unsent = None, []
        while len(unsent) < count or unsent != before:
            await asyncio.sleep(0.1)
            before, unsent = unsent, [one.get_write_buffer_size() for one in senders]
        traces = tracemalloc.take_snapshot().traces
        held = sum(
            one.size
            for one in traces
            # In an upload, only the test uses asyncio's streams.
            if not (length and "asyncio/streams" in one.traceback[0].filename)
        )
    assert held < count * 200_000
