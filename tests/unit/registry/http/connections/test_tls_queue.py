"""Many TLS handshakes at once: one begins in each turn of the event loop."""

import asyncio

import pytest

from bench.fakes.clock import FakeClock
from registry.http.connections.handshakes import (
    MAX_UNFINISHED,
    HandshakeQueues,
    is_probe,
)
from registry.http.connections.tls_queue import (
    MAX_HELLO_BYTES,
    QueuedHandshake,
)
from registry.limits.budgets.holdings import Holdings
from registry.limits.overload import LONG_WAIT_S
from tests.support.fakes.recording_wire import Wire
from tests.support.until import until

HELLO = b"0123456789"
PATIENCE_S = 10.0


class Handshake(asyncio.BufferedProtocol):
    """Takes what it is given, a few bytes at a time."""

    def __init__(self) -> None:
        self.taken = b""
        self._buffer = bytearray(4)

    def get_buffer(self, sizehint: int) -> bytearray:
        """Return less room than there is to read."""
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        """Store the bytes."""
        self.taken += self._buffer[:nbytes]


class SwitchingWire(Wire):
    """A transport whose protocol can be changed."""

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        """Replace the protocol."""
        self.protocol = protocol


class Port:
    """A TLS port."""

    def __init__(self) -> None:
        self.clock = FakeClock()
        self.shed = 0
        self.handshakes: list[Handshake] = []
        self._queue = HandshakeQueues(PATIENCE_S, self.clock, self._observe)

    def _observe(self) -> None:
        self.shed += 1

    def _make_tls(self, _tcp, begun) -> Handshake:
        self.newest = begun
        self.handshakes.append(Handshake())
        return self.handshakes[-1]

    def connect(self) -> SwitchingWire:
        """Let a client connect."""
        wire = SwitchingWire()
        wire.connect(
            QueuedHandshake(
                self._queue, self._make_tls, Holdings(), within_s=PATIENCE_S
            )
        )
        return wire


async def test_handshakes_begin_one_by_one() -> None:
    port = Port()
    wires = [port.connect() for _ in range(20)]
    for wire in wires:
        wire.feed(HELLO)
    assert len(port.handshakes) == 1
    seen = 1
    while seen < len(wires):
        await asyncio.sleep(0)
        assert len(port.handshakes) <= seen + 1
        seen = len(port.handshakes)

    assert [handshake.taken for handshake in port.handshakes] == [HELLO] * 20
    assert not any(wire.is_reading_paused for wire in wires)


async def test_silent_connections_do_not_enter_the_queue() -> None:
    port = Port()
    silent = [port.connect() for _ in range(20)]
    port.connect().feed(HELLO)

    assert len(port.handshakes) == 1
    for wire in silent:
        wire.abort()
    await asyncio.sleep(0)


async def test_disconnected_clients_are_removed_from_the_queue() -> None:
    port = Port()
    wires = [port.connect() for _ in range(10)]
    for wire in wires:
        wire.feed(HELLO)
    for wire in wires[2:]:
        wire.abort()
    for _ in range(20):
        await asyncio.sleep(0)

    assert len(port.handshakes) <= 3


async def test_a_connection_that_waits_too_long_is_closed() -> None:
    port = Port()
    first, late = port.connect(), port.connect()
    for wire in (first, late):
        wire.feed(HELLO)
    port.clock.advance(PATIENCE_S + 0.1)
    for _ in range(4):
        await asyncio.sleep(0)

    assert len(port.handshakes) == 1
    assert late.is_closing()
    assert port.shed == 1


async def test_bytes_received_in_the_queue_reach_the_tls_protocol() -> None:
    port = Port()
    first, second = port.connect(), port.connect()
    sent = [HELLO, b"more", bytes(MAX_HELLO_BYTES)]
    first.feed(HELLO)
    is_paused = []
    for data in sent:
        second.feed(data)
        is_paused.append(second.is_reading_paused)
    while len(port.handshakes) < 2:
        await asyncio.sleep(0)

    assert is_paused == [False, False, True]
    assert port.handshakes[1].taken == b"".join(sent)
    assert not second.is_reading_paused


@pytest.mark.parametrize(
    ("path", "header", "gets_400"),
    [
        (b"/", b"Accept: */*", True),
        (b"/", b"Accept: application/json, text/plain, */*", True),
        (b"/", b"Accept: application/json", False),
        (b"/", b"accept: text/event-stream", False),
        (b"/", b"User-Agent: registry-link", False),
        (b"/eureka/apps/SHOP/1", b"Accept: */*", False),
    ],
)
async def test_plain_requests_get_a_400_unless_the_client_may_know_https_addresses(
    path: bytes, header: bytes, gets_400: bool
) -> None:
    port = Port()
    wire = port.connect()
    for piece in (b"GET %s HTTP/1.1\r\n" % path, header, b"\r\n\r", b"\n"):
        assert not wire.sent
        wire.feed(piece)

    assert wire.sent[:12] == (b"HTTP/1.1 400" if gets_400 else b"")
    assert wire.is_closing()
    assert not port.handshakes
    await asyncio.sleep(0)


async def test_a_client_that_has_sent_a_probe_does_not_wait_among_the_crowd():
    port, probers_hello = Port(), b"98765"
    port.connect().feed(probers_hello)
    port.newest.note_request(b"GET /ready HTTP/1.1\r\n\r\n")
    for _ in range(10):
        port.connect().feed(HELLO)
    port.connect().feed(probers_hello)
    for _ in range(10):
        port.connect().feed(HELLO)

    assert [one.taken for one in port.handshakes] == [probers_hello] * 2
    while len(port.handshakes) < 22:
        await asyncio.sleep(0)


def test_the_requests_of_our_library_are_no_probes():
    assert is_probe(b"GET /ready HTTP/1.1\r\nAccept: */*\r\n\r\n")
    assert not is_probe(b"GET /ready HTTP/1.1\r\nAccept: application/json\r\n\r\n")
    assert not is_probe(b"GET /services/ready HTTP/1.1\r\n\r\n")


async def test_no_handshake_begins_while_many_recent_ones_are_unfinished():
    port = Port()
    for _ in range(MAX_UNFINISHED + 5):
        port.connect().feed(HELLO)
    await until(lambda: len(port.handshakes) == MAX_UNFINISHED)
    for _ in range(20):
        await asyncio.sleep(0)
    assert len(port.handshakes) == MAX_UNFINISHED

    port.newest.finished()
    await until(lambda: len(port.handshakes) == MAX_UNFINISHED + 1)
    port.clock.advance(2 * LONG_WAIT_S)
    await until(lambda: len(port.handshakes) == MAX_UNFINISHED + 5)
