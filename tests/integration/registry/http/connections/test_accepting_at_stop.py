"""A connection that arrives just as the server stops."""

import asyncio
import gc
import socket
from contextlib import suppress

import pytest
import uvloop

from tests.support.api.harness import LOOPBACK, running
from tests.support.until import STEP_DEADLINE_S


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize("turns", range(5))
def test_a_stop_closes_a_connection_at_each_step_of_accepting_it(run, turns):
    async def connect_and_stop():
        async with running() as harness:
            client.connect((LOOPBACK, harness.port))
            for _ in range(turns):
                await asyncio.sleep(0)
            await harness.server.stop()

    gc.disable()  # The collector would close a leaked socket.
    try:
        with socket.socket() as client:
            client.settimeout(STEP_DEADLINE_S)
            run(connect_and_stop())
            with suppress(ConnectionResetError):
                assert client.recv(1) == b""
    finally:
        gc.enable()
