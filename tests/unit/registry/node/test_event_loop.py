"""A replica's loop closes the descriptor of a given socket exactly once."""

import asyncio
import selectors
import socket
import ssl
import struct
import sys
from contextlib import suppress

import pytest

from bench.launchers.certificates import Authority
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


@pytest.mark.slow
@pytest.mark.parametrize("turns", [1, 2, 3, 4])
def test_cancelled_handshake_logs_no_error(loop, ends, tmp_path, caplog, turns):
    ours, theirs = ends
    authority = Authority(tmp_path)
    issued = authority.issue("peer", dns=("peer",))
    own = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    own.load_cert_chain(issued.cert_file, issued.key_file)
    options = TLS | {"ssl": ssl.create_default_context(cafile=authority.ca_file)}
    theirs.settimeout(0)

    async def connect_and_cancel(peer):
        connecting = loop.create_connection(asyncio.Protocol, sock=ours, **options)
        task = asyncio.create_task(connecting)
        for _ in range(turns):
            await asyncio.sleep(0)
            with suppress(ssl.SSLWantReadError):
                peer.do_handshake()
        task.cancel()
        with suppress(asyncio.CancelledError):
            (await task)[0].abort()

    with own.wrap_socket(theirs, server_side=True, do_handshake_on_connect=False) as b:
        loop.run_until_complete(connect_and_cancel(b))

    assert not caplog.messages


def test_other_errors_of_tls_are_logged(loop, caplog):
    message = "Fatal error on SSL protocol"
    loop.call_exception_handler({"message": message, "exception": RuntimeError("bug")})

    assert caplog.messages == [message]
