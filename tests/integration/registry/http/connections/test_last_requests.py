"""A replica that stops answers a last request on each connection, and says so."""

import asyncio
import select
import socket
import ssl
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest
import uvloop
from structlog.testing import capture_logs

from bench.fakes.clock import LoopClock
from bench.launchers.certificates import Authority
from registry.http.access.certificates import Certificates
from registry.http.server import ApiServer
from tests.support.api.harness import LOOPBACK, Harness, running
from tests.support.api.http_bytes import chunked, get, heartbeat, register, request
from tests.support.api.kept import CLOSE, DEADLINE_S, Answer, Kept, kept
from tests.support.api.surface import context_of, server_of
from tests.support.api.tls import files_of
from tests.support.api.tokens import by, gate_of
from tests.support.api.use_cases import UseCases

Run = Callable[[Coroutine[Any, Any, None]], None]
on_both_loops = pytest.mark.parametrize("run", [asyncio.run, uvloop.run])


def _with_tls(folder: Path) -> tuple[Callable[[], ApiServer], ssl.SSLContext]:
    """Return what makes a server with TLS, and the trust of its clients."""
    authority = Authority(folder)
    certificates = Certificates(files_of(authority), are_clients_known_otherwise=True)

    def make() -> ApiServer:
        return server_of(
            context_of(UseCases(clock=LoopClock())),
            host=LOOPBACK,
            port=0,
            tls=certificates.context,
        )

    return make, ssl.create_default_context(cafile=str(authority.ca_file))


async def _expect_last(client: Kept, sent: bytes, status: int) -> None:
    answer = await client.ask(sent)
    assert (answer.status, answer.is_last) == (status, True), answer
    assert await client.is_over()


REQUESTS = {
    "a known read": (get(), 200),
    "an unknown read": (get("/services/other?tag=x"), 200),
    "a read of an unchanged list": (get("/services/web", "If-None-Match: *"), 304),
    "a pick": (get("/route/web"), 200),
    "a heartbeat": (heartbeat("x"), 404),
    "a registration": (register(), 200),
    "a report": (request("POST", "/report", body=b"{}"), 400),
    "a body in chunks": (chunked("POST", "/register", b"{}"), 400),
    "a wrong path": (get("/nothing"), 404),
    "no HTTP": (b"?\r\n\r\n", 400),
    "an unknown expectation": (get("/services/web", "Expect: tea"), 417),
    "HTTP/1.0": (
        b"GET /services/web HTTP/1.0\r\nHost: x\r\nConnection: keep-alive\r\n\r\n",
        200,
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("is_plain", [False, True])
@pytest.mark.parametrize("kind", REQUESTS)
@on_both_loops
def test_each_answer_announces_the_end(run: Run, kind: str, is_plain: bool) -> None:
    sent, status = REQUESTS[kind]

    async def scenario() -> None:
        async with running(plain=is_plain) as harness, kept(harness.port) as client:
            await harness.register()
            for _ in range(2):
                assert not (await client.ask(get())).is_last

            harness.server.begin_stop()

            await _expect_last(client, sent, status)
            async with kept(harness.port) as late:
                await _expect_last(late, sent, status)

    run(scenario())


async def test_answers_with_tokens_and_at_the_admin_socket_announce_the_end(
    socket_path: Path,
) -> None:
    shown = f"Authorization: {by('ops')['Authorization']}"
    async with (
        running(gate=gate_of("ops"), admin_socket=socket_path) as harness,
        kept(harness.port) as allowed,
        kept(harness.port) as refused,
        kept(socket_path) as admin,
    ):
        for _ in range(2):
            assert (await allowed.ask(get("/services/web", shown))).status == 200
            assert (await refused.ask(get())).status == 401
            assert (await admin.ask(get())).status == 200

        harness.server.begin_stop()

        await _expect_last(allowed, get("/services/web", shown), 200)
        await _expect_last(refused, get(), 401)
        await _expect_last(admin, get(), 200)


@on_both_loops
@pytest.mark.parametrize("path", ["/services/web", "/services"])
@pytest.mark.parametrize("turns", range(4))
def test_answers_with_tls_announce_the_end(
    run: Run, path: str, turns: int, tmp_path: Path
) -> None:
    """The stop must succeed at each step of closing the connection."""
    make, trust = _with_tls(tmp_path)

    async def scenario() -> None:
        server = make()
        await server.start()
        async with kept(server.port, trust) as client:
            for _ in range(2):
                assert not (await client.ask(get())).is_last
            server.begin_stop()
            await _expect_last(client, get(path), 200)
        for _ in range(turns):
            await asyncio.sleep(0)
        await server.stop()

    run(scenario())


@on_both_loops
@pytest.mark.slow
def test_an_idle_client_with_tls_is_not_awaited(run: Run, tmp_path: Path) -> None:
    """It closes its side when it uses the connection again, perhaps never."""
    make, trust = _with_tls(tmp_path)

    async def scenario() -> None:
        server = make()
        await server.start()
        with await asyncio.to_thread(_connected, server.port, trust) as client:
            with capture_logs() as logs:
                await server.stop()
            assert client.recv(1) == b""
        assert not logs

    run(scenario())


@on_both_loops
def test_a_write_in_progress_is_the_last_request(run: Run) -> None:
    async def scenario() -> None:
        async with running() as harness, kept(harness.port) as client:
            writing = await _write_in_progress(harness, client)

            harness.server.begin_stop()
            harness.consensus.release()

            answer = await writing
            assert (answer.status, answer.is_last) == (200, True)
            assert await client.is_over()

    run(scenario())


@on_both_loops
def test_requests_that_have_arrived_are_answered_before_the_end(run: Run) -> None:
    async def scenario() -> None:
        async with (
            running() as harness,
            kept(harness.port) as client,
            kept(harness.port) as other,
        ):
            writing = await _write_in_progress(harness, client)
            client.writer.write(get() + get("/nothing"))
            client.writer.write(register(81) + get())

            harness.server.begin_stop()
            harness.consensus.release()

            answers = [await writing, *[await client.answer() for _ in range(4)]]
            assert [a.status for a in answers] == [200, 200, 404, 200, 200]
            assert [a.is_last for a in answers] == [False] * 4 + [True]
            assert await client.is_over()

            other.writer.write(get() * 40)
            answers = [await other.answer() for _ in range(40)]
            assert [a.is_last for a in answers] == [False] * 39 + [True]

    run(scenario())


@on_both_loops
def test_a_request_behind_the_last_answer_does_not_destroy_it(run: Run) -> None:
    async def scenario() -> None:
        async with running() as harness:
            harness.server.begin_stop()
            with socket.socket() as client:
                # Most of the answer waits in the server's kernel.
                client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
                client.connect((LOOPBACK, harness.port))
                client.sendall(get("/openapi.json"))
                while not select.select([client], [], [], 0)[0]:
                    await asyncio.sleep(0.001)
                client.sendall(get())
                client.settimeout(DEADLINE_S)
                received = await asyncio.to_thread(_received, client)

        head, _, body = received.partition(b"\r\n\r\n")
        assert CLOSE in head.lower() + b"\r\n"
        assert f"content-length: {len(body)}\r\n".encode() in head.lower()

    run(scenario())


async def test_streams_and_blocking_queries_end_at_once() -> None:
    async with (
        running() as harness,
        kept(harness.port) as stream,
        kept(harness.port) as query,
    ):
        registered = await harness.register()
        index = registered.headers["X-Registry-Index"]
        stream.writer.write(get("/events?service=web"))
        query.writer.write(get(f"/services/web?index={index}&wait=60s"))
        while b"registry_watchers 2.0" not in harness.cases.metrics.exposition():
            await asyncio.sleep(0.001)

        hurry = asyncio.Event()
        stop = asyncio.create_task(harness.server.answer_last_requests(60.0, hurry))

        answer = await query.answer()
        assert (answer.status, answer.is_last) == (200, True)
        async with asyncio.timeout(DEADLINE_S):
            events = await stream.reader.read()
        assert events.endswith(b"\r\n0\r\n\r\n")
        assert b'event: end\ndata: {"reason":"stopping"}' in events
        hurry.set()
        await stop


async def test_a_stop_waits_for_the_last_requests() -> None:
    async with running() as harness, kept(harness.port) as client:
        await client.ask(get())
        waiting = asyncio.create_task(harness.server.answer_last_requests(60.0))
        await asyncio.sleep(0.1)
        assert not waiting.done()

        await _expect_last(client, get(), 200)

        async with asyncio.timeout(DEADLINE_S):
            await waiting


@pytest.mark.slow
async def test_a_stop_waits_for_proxies_that_still_send_new_connections() -> None:
    async with running() as harness:
        harness.server.begin_stop()
        async with kept(harness.port) as client:
            await _expect_last(client, get(), 200)
        waiting = asyncio.create_task(harness.server.answer_last_requests(60.0))
        await asyncio.sleep(0.1)

        async with kept(harness.port) as client:
            await _expect_last(client, get(), 200)

        async with asyncio.timeout(DEADLINE_S):
            await waiting


async def test_a_stop_waits_no_longer_than_it_may() -> None:
    async with running() as harness, kept(harness.port) as client:
        await client.ask(get())
        hurry = asyncio.Event()
        async with asyncio.timeout(DEADLINE_S):
            await harness.server.answer_last_requests(0.05)
            waiting = asyncio.create_task(
                harness.server.answer_last_requests(60.0, hurry)
            )
            await asyncio.sleep(0)
            hurry.set()
            await waiting
            await harness.server.stop()

        assert await client.is_over()


def _received(client: socket.socket) -> bytes:
    """Read to the end. Raises ConnectionResetError."""
    received = b""
    while more := client.recv(65_536):
        received += more
    return received


def _connected(port: int, trust: ssl.SSLContext) -> ssl.SSLSocket:
    """Connect, send one request, and read its answer."""
    plain = socket.create_connection((LOOPBACK, port))
    client = trust.wrap_socket(plain, server_hostname="localhost")
    client.sendall(get())
    assert client.recv(65_536)
    return client


async def _write_in_progress(harness: Harness, client: Kept) -> asyncio.Task[Answer]:
    harness.consensus.hold()
    writing = asyncio.create_task(client.ask(register()))
    while not harness.consensus.proposed:
        await asyncio.sleep(0.001)
    return writing
