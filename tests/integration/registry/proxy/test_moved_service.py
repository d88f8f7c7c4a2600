"""A service moves, its old machine drops packets, and the stream says nothing."""

import asyncio
import socket

import pytest

from bench.launchers.ports import LOOPBACK
from tests.integration.registry.proxy.bed import proxying
from tests.support.services.calling import Service, publish, service

pytestmark = [pytest.mark.slow, pytest.mark.realtime]


async def test_hanging_connect_is_retried_at_the_new_instance():
    with (
        socket.create_server((LOOPBACK, 0), backlog=0) as full,
        socket.create_connection(full.getsockname()),
    ):
        old = Service(port=full.getsockname()[1])
        async with service() as new, proxying(old) as proxy:
            await proxy.client.calls.view("shop")
            reader, writer = await asyncio.open_connection(LOOPBACK, proxy.port)
            writer.write(b"GET /shop/ HTTP/1.1\r\nHost: localhost\r\n\r\n")
            publish(proxy.registry, "shop", new)
            status = await asyncio.wait_for(reader.readline(), 30)
            writer.close()

    assert status.startswith(b"HTTP/1.1 200")
