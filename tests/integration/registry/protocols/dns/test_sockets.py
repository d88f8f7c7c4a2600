"""UDP and TCP: what clients can hold, and what a flood leaves of the event loop."""

import asyncio
import socket
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress

import dns.asyncquery
import dns.message
import pytest

from bench.launchers.ports import LOOPBACK, ReservedPorts
from registry.config.settings import Address
from registry.protocols.dns import tcp, udp
from registry.protocols.dns.responder import Respond
from registry.protocols.dns.server import open_sockets
from registry.protocols.frontend import CannotListen
from tests.support.dns_bed import DnsBed, texts
from tests.support.until import WAIT_S, until

QUERY = dns.message.make_query("web.service.consul", "A")
FRAMED = QUERY.to_wire(prepend_length=True)


@pytest.fixture
def port() -> Iterator[int]:
    ports = ReservedPorts()
    yield ports.take_with_udp()
    ports.close()


@asynccontextmanager
async def serving(
    port: int, respond: Respond, *, most: int = 8, idle_s: float = WAIT_S
) -> AsyncIterator[tcp.TcpServer]:
    datagrams, listener = await open_sockets(Address(LOOPBACK, port))
    over_udp = udp.UdpServer(datagrams, respond)
    over_tcp = tcp.TcpServer(listener, respond, max_connections=most, idle_s=idle_s)
    try:
        yield over_tcp
    finally:
        over_udp.close()
        await over_tcp.close()


@asynccontextmanager
async def connected(
    port: int,
) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    reader, writer = await asyncio.open_connection(LOOPBACK, port)
    try:
        yield reader, writer
    finally:
        writer.close()
        with suppress(ConnectionError):
            await writer.wait_closed()


def echo(packet: bytes, *_: object) -> bytes | None:
    return packet or None


def _has_ipv6() -> bool:
    with suppress(OSError), socket.socket(socket.AF_INET6) as sock:
        sock.bind(("::1", 0))
        return True
    return False


@pytest.mark.parametrize(
    ("bind", "asked"),
    [
        ("localhost", LOOPBACK),
        (LOOPBACK, LOOPBACK),
        pytest.param("::1", "::1", marks=pytest.mark.ipv6),
    ],
)
async def test_a_truncated_answer_is_whole_over_tcp(
    port: int, bind: str, asked: str
) -> None:
    if ":" in bind and not _has_ipv6():
        pytest.skip("no IPv6")
    bed = DnsBed()
    bed.add_many(100)
    async with bed.running():
        await bed.server.listen(Address(bind, port), max_connections=1)

        answer, by_tcp = await dns.asyncquery.udp_with_fallback(
            QUERY, asked, WAIT_S, port
        )

    assert (len(texts(answer)), by_tcp) == (100, True)


async def test_pipelined_questions_are_answered_in_order(port: int) -> None:
    sent = b"".join(b"\0\3%03d" % number for number in range(1_000))
    async with serving(port, echo), connected(port) as (reader, writer):
        writer.write(sent[:1])
        await asyncio.sleep(0.01)
        writer.write(sent[1:])
        writer.write_eof()

        assert await reader.read() == sent


@pytest.mark.parametrize("sent", [b"\0\0", b"\0\4junk", b"GET / HTTP/1.1\r\n\r\n"])
async def test_a_malformed_message_ends_its_connection(port: int, sent: bytes) -> None:
    responder = DnsBed().server.responder
    async with serving(port, responder.over_tcp), connected(port) as (reader, writer):
        writer.write(sent)

        assert await reader.read() == b""
        assert responder.malformed == 1


async def test_a_connection_outlasts_updates_of_any_size(port: int) -> None:
    responder, sizes = DnsBed().server.responder, (12, 1_232, 1_233, 1_234, 65_535)
    async with serving(port, responder.over_tcp), connected(port) as (reader, writer):
        for size in sizes:
            writer.write(size.to_bytes(2) + b"id\x28".ljust(size, b"\0") + FRAMED)

        for rcode in ("NOTIMP", "NXDOMAIN") * len(sizes):
            wire = await reader.readexactly(int.from_bytes(await reader.readexactly(2)))
            assert dns.message.from_wire(wire).rcode().name == rcode


async def test_a_question_that_trickles_meets_the_deadline(port: int) -> None:
    async with (
        serving(port, echo, idle_s=0.05) as server,
        connected(port) as (_, writer),
    ):
        writer.write(b"\4\0")
        for _byte in range(1_000):
            if server.cut_off:
                break
            writer.write(b"x")
            await asyncio.sleep(0.005)

        assert server.cut_off == 1


async def test_a_client_that_does_not_read_is_cut_off(port: int) -> None:
    answered = []

    def large(packet: bytes, *_: object) -> bytes:
        answered.append(packet)
        return bytes(60_000)

    async with (
        serving(port, large, idle_s=0.2) as server,
        connected(port) as (_, writer),
    ):
        writer.write(FRAMED * 1_000)
        await until(lambda: server.cut_off == 1 and not server.connections)

    assert len(answered) < 500


async def test_the_connection_that_is_idle_for_longest_makes_room(port: int) -> None:
    async with (
        serving(port, echo, most=2) as server,
        connected(port) as busy,
        connected(port) as (idle, _),
    ):

        async def ask(reader: asyncio.StreamReader, to: asyncio.StreamWriter) -> None:
            to.write(FRAMED)
            assert await reader.readexactly(len(FRAMED)) == FRAMED

        await until(lambda: server.connections == 2)
        await ask(*busy)
        async with connected(port) as new:
            await ask(*new)

            assert await idle.read() == b""
            await ask(*busy)


@pytest.mark.parametrize("kind", [socket.SOCK_DGRAM, socket.SOCK_STREAM])
async def test_a_flood_leaves_the_loop_its_turns(port: int, kind: int) -> None:
    answered: list[bytes] = []

    def slow(packet: bytes, *_: object) -> bytes:
        time.sleep(max(udp.TURN_S, tcp.TURN_S) / 2)
        answered.append(packet)
        return packet

    async with serving(port, slow):
        with socket.socket(type=kind) as one, socket.socket(type=kind) as two:
            for client in (one, two):
                client.connect((LOOPBACK, port))
                for _ in range(25):
                    client.send(FRAMED)
            in_one_turn = []
            while (before := len(answered)) < 50:
                await asyncio.sleep(0)
                in_one_turn.append(len(answered) - before)

    assert max(in_one_turn) <= 2


@pytest.mark.parametrize("kind", [socket.SOCK_DGRAM, socket.SOCK_STREAM])
async def test_a_taken_port_names_the_setting(kind: int) -> None:
    with socket.socket(type=kind) as other:
        other.bind((LOOPBACK, 0))

        with pytest.raises(CannotListen, match=r"DNS_BIND.*another program"):
            await open_sockets(Address(*other.getsockname()))
