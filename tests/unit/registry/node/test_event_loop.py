"""A replica's loop closes the descriptor of a given socket exactly once."""

import asyncio
import selectors
import socket
import ssl
import struct
import sys
from contextlib import suppress

import pytest

from bench.launchers.ports import LOOPBACK
from registry.node.event_loop import new_event_loop

TLS = {"ssl": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), "server_hostname": "peer"}


class Greeting(asyncio.Protocol):
    def connection_made(self, transport):
        transport.write(b"hello")


@pytest.fixture
def ends():
    with (
        socket.create_server((LOOPBACK, 0)) as server,
        socket.create_connection(server.getsockname()) as ours,
        server.accept()[0] as theirs,
    ):
        yield ours, theirs


@pytest.fixture
def loop():
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        yield runner.get_loop()


@pytest.mark.parametrize("options", [{}, TLS], ids=["plain", "tls"])
def test_reset_before_the_handshake_leaves_no_stale_descriptor(loop, ends, options):
    ours, theirs = ends
    theirs.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    theirs.close()
    with selectors.DefaultSelector() as selector:  # Wait until the reset has arrived.
        selector.register(ours, selectors.EVENT_READ)
        assert selector.select(60)

    # On macOS, uvloop fails with EINVAL when it sets an option.
    with suppress(OSError if sys.platform == "darwin" else ConnectionError):
        loop.run_until_complete(loop.create_connection(Greeting, sock=ours, **options))

    assert ours.detach() == -1


def test_connection_works_and_ends_with_its_transport(loop, ends):
    ours, theirs = ends
    theirs.settimeout(60)
    transport, _ = loop.run_until_complete(loop.create_connection(Greeting, sock=ours))
    assert transport.get_extra_info("socket").getsockname() == theirs.getpeername()

    transport.close()
    loop.run_until_complete(asyncio.sleep(0))

    assert (theirs.recv(9), theirs.recv(9)) == (b"hello", b"")
