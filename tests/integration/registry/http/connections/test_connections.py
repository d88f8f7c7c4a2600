"""Slow, silent, interrupted and pipelined connections."""

import asyncio
import time
from contextlib import suppress

import pytest
from aiohttp import web

from tests.support.api.harness import LOOPBACK, Harness, running
from tests.support.until import STEP_DEADLINE_S

PARTIAL = b"POST /register HTTP/1.1\r\nHost: x\r\nContent-Length: 50\r\n\r\n{"


@pytest.mark.slow
async def test_a_body_that_does_not_arrive_is_408(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("registry.http.connections.connection.LINGER_S", 0.1)
    async with running(body_within_s=0.05) as harness:
        received = await _exchange(harness, PARTIAL)

    assert received.startswith(b"HTTP/1.1 408 ")
    assert b'"code":"body_timeout"' in received


@pytest.mark.parametrize("pause_s", [0.0, 0.03], ids=["usual", "process pauses"])
async def test_a_connection_without_a_request_is_closed(
    pause_s: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is counted, although aiohttp has a timer of its own for it."""
    accept = web.RequestHandler.connection_made

    def accept_and_pause(handler, transport) -> None:
        accept(handler, transport)
        time.sleep(pause_s)

    monkeypatch.setattr(web.RequestHandler, "connection_made", accept_and_pause)
    async with running(keep_alive_s=0.05) as harness:
        assert await _exchange(harness, b"") == b""
        # A server that closes before it has read these bytes resets the connection.
        with suppress(ConnectionResetError):
            assert await _exchange(harness, b"GET /hea") == b""

        exposition = harness.cases.metrics.exposition().decode()
        assert "registry_connections_cut_off_total 2.0" in exposition


async def test_a_disconnect_during_a_body_is_not_logged_as_a_failure() -> None:
    async with running() as harness:
        _, writer = await asyncio.open_connection(LOOPBACK, harness.port)
        writer.write(PARTIAL)
        await writer.drain()
        await harness.get("/health")  # The server has seen the head by now.
        writer.close()
        await writer.wait_closed()
        while b'route="/register"' not in harness.cases.metrics.exposition():
            await asyncio.sleep(0.001)

        assert b'status="5xx"} 1' not in harness.cases.metrics.exposition()


async def test_pipelined_requests_are_answered_in_order() -> None:
    async with running() as harness:
        received = await _exchange(
            harness,
            b"GET /services/one HTTP/1.1\r\nHost: x\r\n\r\n"
            b"GET /services/two HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
        )

    assert 0 < received.index(b'"one"') < received.index(b'"two"')


async def test_a_handler_that_outlives_the_stop_is_cut_off() -> None:
    async with running(stop_within_s=0.05) as harness:
        harness.consensus.hold()
        request = asyncio.create_task(
            _exchange(harness, b"POST /heartbeat/x HTTP/1.1\r\nHost: x\r\n\r\n")
        )
        while not harness.consensus.proposed:
            await asyncio.sleep(0.001)

        async with asyncio.timeout(STEP_DEADLINE_S):
            await harness.server.stop()

        assert await request == b""
        harness.consensus.release()


async def _exchange(harness: Harness, sent: bytes) -> bytes:
    """Send bytes, and return what comes until the server hangs up."""
    reader, writer = await asyncio.open_connection(LOOPBACK, harness.port)
    writer.write(sent)
    try:
        async with asyncio.timeout(STEP_DEADLINE_S):
            return await reader.read()
    finally:
        writer.close()
        await writer.wait_closed()
