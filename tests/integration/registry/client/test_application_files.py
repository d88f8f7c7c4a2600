"""The library closes no file of its application, on the application's own loop."""

import asyncio
import gc
import os
import selectors
import socket
import struct
from contextlib import ExitStack

import aiohttp
import pytest
import uvloop

from bench.launchers.ports import LOOPBACK
from registry.client import AsyncRegistry, Unavailable
from registry.client.integrations.aiohttp import ServiceSession
from tests.support.api.outages import bed

pytestmark = pytest.mark.slow


class OwnConnector(aiohttp.TCPConnector):
    async def _wrap_create_connection(self, *arguments, **options):
        self.seen_loop = self._loop
        return await super()._wrap_create_connection(*arguments, **options)


def busy_loop(base, server, reset):
    """Return a loop so busy that the server's reset arrives before the handshake."""

    class Busy(base):
        async def sock_connect(self, sock, address):
            await super().sock_connect(sock, address)
            if address != server.getsockname():
                return
            with server.accept()[0] as theirs:
                linger = struct.pack("ii", 1, 0)
                theirs.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
            with selectors.DefaultSelector() as selector:
                selector.register(sock, selectors.EVENT_READ)
                assert selector.select(60)
            reset.append(sock)  # As a traceback does, until a garbage collection.

    return Busy()


async def ask_replica(port):
    async with AsyncRegistry(f"https://{LOOPBACK}:{port}", timeout_s=0.2) as registry:
        with pytest.raises(Unavailable):
            await registry.discover("shop")


async def call_service(port, session=None):
    async with bed() as at, AsyncRegistry(at.api.url) as registry:
        await at.start("shop", LOOPBACK, port=port, metadata={"scheme": "https"})
        async with ServiceSession(registry, session) as services:
            for url in ("registry://shop/", f"https://{LOOPBACK}:{port}/"):
                with pytest.raises(aiohttp.ClientConnectorError):
                    await services.get(url).__aenter__()
            async with services.get(f"{at.api.url}/services/shop") as response:
                assert response.status == 200


async def call_with_own_session(port):
    async with aiohttp.ClientSession(connector=OwnConnector()) as session:
        for _ in range(2):
            await call_service(port, session)
        assert session.connector.seen_loop is asyncio.get_running_loop()


@pytest.mark.parametrize("base", [asyncio.SelectorEventLoop, uvloop.Loop])
@pytest.mark.parametrize("use", [ask_replica, call_service, call_with_own_session])
def test_reset_connection_closes_no_file(base, use):
    reset = []

    async def application(port):
        async with asyncio.timeout(60):
            while not reset:
                await use(port)

    with ExitStack() as stack:
        gc.disable()
        stack.callback(gc.enable)
        server = stack.enter_context(socket.create_server((LOOPBACK, 0)))
        with asyncio.Runner(loop_factory=lambda: busy_loop(base, server, reset)) as own:
            own.run(application(server.getsockname()[1]))
            files = [stack.enter_context(open(os.devnull)) for _ in range(64)]

        reset.clear()
        gc.collect(0)

        assert not any(file.read() for file in files)
