"""Too many connections, and clients that do not read their answers."""

import asyncio
import socket
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager

import pytest
import uvloop
from structlog.testing import capture_logs

from bench.launchers.ports import until_exit
from registry.http.server import ANSWERING_SHARE, STUCK_SHARE
from tests.support.api.harness import LOOPBACK, Harness, running
from tests.support.api.surface import server_of
from tests.support.until import STEP_DEADLINE_S

LARGE = "/services/large"
INSTANCES = 650
TAGS = [f"{n:02d}".ljust(100, "x") for n in range(30)]
CROWD = min(200, socket.SOMAXCONN - 1)  # On macOS, a listener queues only 128.
CUT_OFF = "Requests cut off by the stop"
GET_HEALTH = b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n"


async def test_connections_beyond_the_limit_are_closed_at_once_and_counted() -> None:
    async with running(max_connections=2) as harness:
        held = [await asyncio.open_connection(LOOPBACK, harness.port) for _ in "12"]
        for reader, writer in held:
            writer.write(GET_HEALTH)
            assert await reader.readline() == b"HTTP/1.1 200 OK\r\n"

        assert await answer_or_end(harness) == b""
        assert refused(harness) == 1

        held[0][1].close()
        await held[0][1].wait_closed()
        await until_answered(harness)
        held[1][1].close()
        await held[1][1].wait_closed()


async def test_probes_are_answered_while_clients_hold_all_connections() -> None:
    """Otherwise Kubernetes would restart the replica, and the next one after it."""
    async with running(max_connections=32) as harness:
        held = [
            await asyncio.open_connection(LOOPBACK, harness.port) for _ in range(32)
        ]
        for reader, writer in held:
            writer.write(GET_HEALTH)
            assert await reader.readline() == b"HTTP/1.1 200 OK\r\n"

        for _ in range(5):
            assert await answer_or_end(harness) == b"HTTP/1.1 200 OK\r\n"
        assert refused(harness) == 0
        for _, writer in held:
            writer.close()


@pytest.mark.slow
async def test_a_client_that_does_not_read_is_cut_off() -> None:
    async with running(max_connections=2, stuck_s=0.1) as harness:
        await register_large(harness)
        async with unread_answer(harness):
            await until_answered(harness)

    assert refused(harness) > 0
    exposition = harness.cases.metrics.exposition().decode()
    assert "registry_connections_cut_off_total 1.0" in exposition


@pytest.mark.slow
async def test_a_client_that_reads_slowly_gets_its_whole_answer() -> None:
    async with running(stuck_s=0.15) as harness:
        await register_large(harness)
        whole = len((await harness.get(LARGE)).body)
        async with unread_answer(harness, buffer_bytes=128 * 1024) as connection:
            received = 0
            loop = asyncio.get_running_loop()
            while received < whole:
                part = await loop.sock_recv(connection, 64 * 1024)
                assert part, "cut off"
                received += len(part)
                await asyncio.sleep(0.01)  # This is how slow it is.


@pytest.mark.slow
async def test_a_client_that_does_not_read_does_not_delay_the_stop(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Only the share for stuck clients is short: without it the stop would hang."""
    monkeypatch.setattr("registry.http.server.STUCK_SHARE", STUCK_SHARE / 3_600)
    async with running(stop_within_s=3_600.0, stuck_s=3_600.0) as harness:
        await register_large(harness)
        async with unread_answer(harness):
            with capture_logs() as logs:
                await harness.server.stop()

    assert CUT_OFF not in [line["event"] for line in logs]
    assert STUCK_SHARE < ANSWERING_SHARE


@pytest.mark.slow
async def test_a_stop_takes_at_most_its_time() -> None:
    async with running(stop_within_s=0.5) as harness:
        harness.consensus.hold()
        reader, writer = await asyncio.open_connection(LOOPBACK, harness.port)
        writer.write(b"POST /heartbeat/x HTTP/1.1\r\nHost: x\r\n\r\n")
        while not harness.consensus.proposed:
            await asyncio.sleep(0.001)

        with capture_logs() as logs:
            await harness.server.stop()

        # The stop's own limit has ended it. aiohttp alone would wait longer.
        assert CUT_OFF in [line["event"] for line in logs]
        assert await reader.read() == b""
        harness.consensus.release()
        writer.close()


@pytest.mark.slow
async def test_an_answer_in_progress_is_finished_during_the_stop() -> None:
    async with running() as harness:
        await register_large(harness)
        whole = len((await harness.get(LARGE)).body)
        async with unread_answer(harness) as connection:
            stop = asyncio.create_task(harness.server.stop())
            received = 0
            while received < whole:
                part = await asyncio.get_running_loop().sock_recv(connection, 1 << 20)
                assert part, "cut off"
                received += len(part)
        await stop


@pytest.mark.parametrize("path", ["/health", "/nowhere"])
async def test_an_unknown_expect_header_gets_a_problem_document(path: str) -> None:
    async with running() as harness:
        answer = await harness.get(path, headers={"Expect": "foo"})

        assert answer.status == 417
        assert answer.code == "bad_request"
        assert answer.headers["X-Registry-Node"] == "a"
        route = b"/health" if path == "/health" else b"unmatched"
        counted = b'{method="GET",route="%b",status="4xx"} 1.0' % route
        assert counted in harness.cases.metrics.exposition()


async def test_an_address_that_cannot_be_bound_has_a_readable_error() -> None:
    async with running() as harness:
        context = harness.context
        taken = server_of(context, host=LOOPBACK, port=harness.port)
        unknown = server_of(context, host="no such host", port=0)

        with pytest.raises(OSError, match=r"^Address already in use$"):
            await taken.start()
        with pytest.raises(OSError, match=r"(?i)name|host"):
            await unknown.start()


@pytest.mark.ipv6
async def test_all_ipv6_addresses_mean_all_ipv4_addresses_too() -> None:
    async with running() as harness:
        server = server_of(harness.context, host="::", port=until_exit.take("::"))
        await server.start()
        try:
            assert await answers("::1", server.port)
            assert await answers(LOOPBACK, server.port)
        finally:
            await server.stop()


@pytest.mark.ipv6
async def test_all_ipv6_addresses_do_without_ipv4_if_its_port_is_taken() -> None:
    async with running() as harness:
        port = harness.port
        server = server_of(harness.context, host="::", port=port)
        with capture_logs() as logs:
            await server.start()
        try:
            assert await answers("::1", port)
        finally:
            await server.stop()

        assert [line["event"] for line in logs] == ["No connections by IPv4"]


async def answers(host: str, port: int) -> bool:
    reader, writer = await asyncio.open_connection(host, port)
    writer.write(GET_HEALTH)
    line = await reader.readline()
    writer.close()
    return line == b"HTTP/1.1 200 OK\r\n"


async def register_large(harness: Harness) -> None:
    """Register a service whose list is larger than what sockets buffer."""
    for n in range(INSTANCES):
        body = {"name": "large", "host": f"h{n}", "port": 1, "tags": TAGS}
        body["metadata"] = {f"{k}": f"{n}-{k}".ljust(900, "y") for k in range(8)}
        assert (await harness.register(body)).status == 200


@asynccontextmanager
async def unread_answer(
    harness: Harness, *, buffer_bytes: int = 4096
) -> AsyncIterator[socket.socket]:
    """Ask for the large list, on a connection of which nothing is read."""
    connection = socket.socket()
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, buffer_bytes)
    connection.setblocking(False)
    loop = asyncio.get_running_loop()
    try:
        await loop.sock_connect(connection, (LOOPBACK, harness.port))
        before = answered(harness)
        request = f"GET {LARGE} HTTP/1.1\r\nHost: x\r\n\r\n".encode()
        await loop.sock_sendall(connection, request)
        while answered(harness) == before:
            await asyncio.sleep(0.001)
        yield connection
    finally:
        connection.close()


def answered(harness: Harness) -> bytes:
    """Return the count of lists asked for, as told by the metrics."""
    lines = harness.cases.metrics.exposition().splitlines()
    return b"".join(line for line in lines if b'route="/services/{' in line)


def refused(harness: Harness) -> float:
    """Return the count of connections refused."""
    lines = harness.cases.metrics.exposition().splitlines()
    (line,) = (x for x in lines if x.startswith(b"registry_connections_refused_total "))
    return float(line.split()[1])


async def answer_or_end(harness: Harness) -> bytes:
    """Ask on a connection of its own; empty if it is closed without an answer."""
    reader, writer = await asyncio.open_connection(LOOPBACK, harness.port)
    try:
        writer.write(GET_HEALTH)
        async with asyncio.timeout(STEP_DEADLINE_S):
            return await reader.readline()
    except ConnectionError:
        return b""
    finally:
        writer.close()


async def until_answered(harness: Harness) -> None:
    """Wait until there is a place for one more connection."""
    async with asyncio.timeout(10.0):
        while not await answer_or_end(harness):
            await asyncio.sleep(0.005)


def test_many_connections_are_accepted_in_a_few_turns() -> None:
    uvloop.run(_crowd_connects())


async def _crowd_connects() -> None:
    async with running() as harness:
        address = LOOPBACK, harness.port
        crowd = [
            socket.create_connection(address, STEP_DEADLINE_S) for _ in range(CROWD)
        ]
        turns = 0
        while len(harness.server._connections) < CROWD and turns <= CROWD:
            await asyncio.sleep(0)
            turns += 1
        for client in crowd:
            client.close()

    assert turns <= CROWD / 2


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_the_port_is_free_once_the_server_has_stopped(
    run: Callable[[Coroutine[object, object, None]], None],
) -> None:
    async def scenario() -> None:
        async with running() as harness:
            port = harness.port
            await harness.server.stop()
            again = server_of(harness.context, host=LOOPBACK, port=port)
            await again.start()
            await again.stop()

    run(scenario())
