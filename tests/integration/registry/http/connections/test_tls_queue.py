"""TLS handshakes on real sockets: disconnects, plain requests, and the stop."""

import asyncio
import contextlib
import mmap
import socket
import ssl
import sys
from collections.abc import Callable, Coroutine
from pathlib import Path

import pytest
import uvloop

from bench.fakes.clock import LoopClock
from bench.launchers.certificates import Authority
from registry.http.access.certificates import Certificates
from registry.http.connections.handshakes import HandshakeQueues
from registry.http.connections.limits import Closable
from registry.http.connections.plain_requests import MAX_HEADERS_BYTES
from registry.http.connections.tls_queue import QueuedHandshake
from registry.http.connections.turn_queue import Share, TurnQueue
from registry.limits.budgets.holdings import Holdings
from tests.support.api.harness import LOOPBACK
from tests.support.api.http_bytes import register
from tests.support.api.surface import context_of, server_of
from tests.support.api.tls import files_of
from tests.support.api.use_cases import UseCases
from tests.support.until import STEP_DEADLINE_S, until

CROWD = 20
NEVER = Share(1, 10**9, 60.0)
Run = Callable[[Coroutine[object, object, None]], None]
on_both_loops = pytest.mark.parametrize("run", [asyncio.run, uvloop.run])


def _only(queue):
    queues = HandshakeQueues(60.0, LoopClock(), lambda: None)
    queues.others = queue
    return queues


def _nobody(*_) -> asyncio.BufferedProtocol:
    raise AssertionError("no handshake may begin")


@on_both_loops
def test_disconnected_clients_leave_the_tls_queue(run: Run) -> None:
    async def scenario() -> None:
        queue = TurnQueue(NEVER, LoopClock(), lambda: None)
        assert queue.enter()
        server = await asyncio.get_running_loop().create_server(
            lambda: QueuedHandshake(_only(queue), _nobody, Holdings(), within_s=60.0),
            LOOPBACK,
            0,
        )
        port = server.sockets[0].getsockname()[1]
        clients = [await asyncio.open_connection(LOOPBACK, port) for _ in range(CROWD)]
        for _, writer in clients:
            writer.write(b"hello")
        async with asyncio.timeout(STEP_DEADLINE_S):
            while len(queue) < CROWD:
                await asyncio.sleep(0.001)
            for _, writer in clients:
                writer.close()
            while len(queue):
                await asyncio.sleep(0.001)
        server.close()

    run(scenario())


async def _plain_exchange(*pieces: bytes, within_s: float = 60.0) -> bytes:
    """Send all pieces to a TLS port, and only then read until the port hangs up."""
    queue = TurnQueue(NEVER, LoopClock(), lambda: None)
    held = Holdings[Closable]()
    server = await asyncio.get_running_loop().create_server(
        lambda: QueuedHandshake(_only(queue), _nobody, held, within_s=within_s),
        LOOPBACK,
        0,
    )

    def exchange() -> bytes:
        address = server.sockets[0].getsockname()
        with socket.create_connection(address, STEP_DEADLINE_S) as client:
            for piece in pieces:
                client.sendall(piece)
            with client.makefile("rb") as response:
                return response.read()

    with contextlib.closing(server):
        response = await asyncio.to_thread(exchange)
        await until(lambda: not held.held_by(LOOPBACK))
    return response


@on_both_loops
def test_a_plain_request_is_told_to_use_https_despite_its_unread_body(run: Run) -> None:
    body = bytes(8_000_000)  # More than the kernel's buffers hold.
    request = b"POST /secret HTTP/1.1\r\nContent-Length: %d\r\n\r\n" % len(body)

    async def scenario() -> None:
        response = await _plain_exchange(request, body)

        headers, _, text = response.partition(b"\r\n\r\n")
        assert headers.startswith(b"HTTP/1.1 400 ")
        assert b"Content-Length: %d\r\n" % len(text) in headers
        assert b"Use https://" in text
        assert b"secret" not in response

    run(scenario())


@on_both_loops
def test_plain_headers_without_an_end_get_no_response(run: Run) -> None:
    async def scenario() -> None:
        assert await _plain_exchange(b"GET /", within_s=0.02) == b""
        assert await _plain_exchange(b"GET /", b"x" * MAX_HEADERS_BYTES) == b""

    run(scenario())


@on_both_loops
def test_a_handshake_during_the_stop_does_not_delay_it(
    run: Run, tmp_path: Path
) -> None:
    authority = Authority(tmp_path)
    trust = ssl.create_default_context(cafile=str(authority.ca_file))
    certificates = Certificates(files_of(authority), are_clients_known_otherwise=True)

    async def scenario() -> None:
        cases = UseCases(clock=LoopClock())
        server = server_of(
            context_of(cases),
            host=LOOPBACK,
            port=0,
            stop_within_s=60.0,
            tls=certificates.context,
        )
        await server.start()
        cases.consensus.hold()
        _, busy = await asyncio.open_connection("localhost", server.port, ssl=trust)
        busy.write(register())
        reader, late = await asyncio.open_connection(LOOPBACK, server.port)
        async with asyncio.timeout(10.0):
            while not cases.consensus.proposed:
                await asyncio.sleep(0.001)
            stop = asyncio.create_task(server.stop())
            await asyncio.sleep(0)
            with contextlib.suppress(ConnectionError):
                await late.start_tls(trust, server_hostname="localhost")
                assert await reader.read() == b""
            cases.consensus.release()
            await stop
        busy.close()
        late.close()

    run(scenario())


class UsedBuffer(asyncio.BufferedProtocol):
    """Its buffer lies in memory that something else has used."""

    def __init__(self):
        self.memory = bytearray(b"x" * 300_000)
        self.has_read = asyncio.Event()

    def connection_made(self, transport):
        self.transport = transport

    def get_buffer(self, _size):
        return memoryview(self.memory)[1_000:-1_000]

    def buffer_updated(self, _size):
        self.has_read.set()


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux zeroes such pages")
async def test_a_handshake_releases_the_unused_pages_of_its_buffer():
    tls, queue = UsedBuffer(), TurnQueue(NEVER, LoopClock(), lambda: None)
    server = await asyncio.get_running_loop().create_server(
        lambda: QueuedHandshake(
            _only(queue), lambda *_: tls, Holdings(), within_s=60.0
        ),
        LOOPBACK,
        0,
    )
    _, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
    writer.write(b"hello")
    await asyncio.wait_for(tls.has_read.wait(), STEP_DEADLINE_S)
    for end in (writer, tls.transport, server):
        end.close()

    assert tls.memory.count(0) > 298_000 - 2 * mmap.PAGESIZE
    assert tls.memory[:1_005] == b"x" * 1_000 + b"hello"
    assert tls.memory[-1_000:] == b"x" * 1_000
