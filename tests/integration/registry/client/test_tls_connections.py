"""A client leaves no socket of TLS behind, even if its replica hangs."""

import asyncio
import gc
import os
import socket
import ssl
from contextlib import asynccontextmanager, suppress

import pytest
import uvloop

from bench.launchers.certificates import Authority
from bench.launchers.ports import LOOPBACK
from registry.client.asking.transport import HttpTransport
from tests.support.until import until

pytestmark = pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
ANSWERS = {
    b"/idle": b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n",
    b"/ended": b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n",
    b"/stream": b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n",
    b"/silent": b"",
}


@asynccontextmanager
async def connected(folder):
    """Yield a transport, and the port of a replica that reads only one request."""
    authority, accepted = Authority(folder), []
    issued = authority.issue("replica", dns=("localhost",))
    serving = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    serving.load_cert_chain(issued.cert_file, issued.key_file)

    class Replica(asyncio.Protocol):
        def connection_made(self, transport):
            self.transport = transport
            accepted.append(transport)

        def data_received(self, data):
            path = data.split()[1]
            self.transport.write(ANSWERS[path])
            if path != b"/ended":
                self.transport.pause_reading()

    loop = asyncio.get_running_loop()
    transport = HttpTransport(tls=ssl.create_default_context(cafile=authority.ca_file))
    async with await loop.create_server(Replica, LOOPBACK, 0, ssl=serving) as server:
        try:
            yield transport, server.sockets[0].getsockname()[1]
        finally:
            await transport.close()
            for one in accepted:
                one.abort()
            await asyncio.sleep(0)


def sockets_to(port):
    count = 0
    for descriptor in os.listdir("/dev/fd"):
        with suppress(OSError):
            found = socket.socket(fileno=int(descriptor))
            try:
                count += found.getpeername() == (LOOPBACK, port)
            finally:
                found.detach()
    return count


def test_close_leaves_no_socket(run, tmp_path):
    async def scenario():
        async with connected(tmp_path) as (transport, port):
            url = f"https://localhost:{port}"
            with pytest.raises(TimeoutError):
                await transport.exchange(url, "GET", "/silent", None, within_s=0.2)
            for path in ("/ended", "/idle"):
                await transport.exchange(url, "GET", path, None, within_s=60)
            async with transport.stream(url, "/stream", {}, silence_s=60):
                assert sockets_to(port) >= 2
            gc.collect()

            await transport.close()

            assert sockets_to(port) == 0

    run(scenario())


def test_ended_connections_are_forgotten(run, tmp_path):
    async def scenario():
        async with connected(tmp_path) as (transport, port):
            for _ in range(20):
                url = f"https://localhost:{port}"
                await transport.exchange(url, "GET", "/ended", None, within_s=60)
            await until(lambda: sockets_to(port) == 0)
            gc.collect()

            assert len(transport._sessions["reads"].connector._with_tls) <= 1

    run(scenario())
