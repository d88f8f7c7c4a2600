"""What a failed HTTP check keeps of the answer's body, and from whom."""

import asyncio
import gzip
import zlib

import pytest

from registry.model import NamedCheck
from registry.ports import ProbeResult
from registry.state.catalog.limits import MAX_BODY_LENGTH
from tests.integration.registry.health.probes import servers
from tests.integration.registry.health.probes.servers import Reader, Writer

HERE = "127.0.0.1"
WHY = b'{"db": "pool exhausted"}'


def _answer(body: bytes, *headers: str, status: int = 503) -> bytes:
    head = [f"HTTP/1.1 {status} X", f"Content-Length: {len(body)}", *headers]
    return "\r\n".join([*head, "", ""]).encode() + body


async def _result(answer: bytes, origin: str = HERE, *listed: str) -> ProbeResult:
    async with (
        servers.answering(answer, then_close=True) as running,
        servers.prober(keep_body_from=listed) as prober,
    ):
        return await prober.probe(servers.target(running.port, origin=origin))


@pytest.mark.parametrize(
    ("body", "header", "kept"),
    [
        (WHY, "Content-Type: application/json", WHY.decode()),
        (b"{\n\t1,\r\n  2\n}\n", "X: y", "{ 1, 2 }"),
        (b"the disk \x1b[2J is full", "X: y", "the disk \\x1b[2J is full"),
        (("x" + "\U0001f4a5" * 999).encode(), "X: y",
         "x" + "\U0001f4a5" * (MAX_BODY_LENGTH - 1)),
        (b"gest\xf6rt", "Content-Type: text/plain; charset=ISO-8859-1", "gest\xf6rt"),
        ("full".encode("utf-16"), "Content-Type: text/plain; charset=utf-16", "full"),
        (b"f\0u\0l\0l\0", "Content-Type: text/plain; charset=utf-16", ""),
        (b"full", "Content-Type: text/plain; charset=hex", "full"),
        (bytes(range(1, 256)), "X: y", ""),
        (gzip.compress(WHY, mtime=0), "Content-Encoding: gzip", WHY.decode()),
        (zlib.compress(WHY), "Content-Encoding: deflate", WHY.decode()),
        (zlib.compress(b"x" * 10**6), "Content-Encoding: deflate",
         "x" * MAX_BODY_LENGTH),
        (WHY, "Content-Encoding: gzip", ""),
        (WHY, "Content-Encoding: br", ""),
    ],
    ids=lambda value: ascii(value)[:30],
)  # fmt: skip
async def test_body_is_kept_as_short_text(body: bytes, header: str, kept: str) -> None:
    result = await _result(_answer(body, header))

    assert (result.passed, result.cause, result.body) == (False, "503", kept)


@pytest.mark.parametrize(
    ("origin", "listed", "is_kept"),
    [
        ("", (), False),
        ("127.0.0.2", (), False),
        ("127.0.0.2", ("10.0.0.0/8", "fd00::/8"), False),
        ("::ffff:127.0.0.1", (), True),
        ("", ("127.0.0.0/8",), True),
    ],
)
async def test_body_is_kept_only_from_the_origin_or_a_listed_network(
    origin: str, listed: tuple[str, ...], is_kept: bool
) -> None:
    result = await _result(_answer(WHY), origin, *listed)

    assert (result.cause, bool(result.body)) == ("503", is_kept)


async def test_passing_check_keeps_no_body() -> None:
    assert not (await _result(_answer(WHY, status=200))).body


@pytest.mark.parametrize(("origin", "kept"), [(HERE, b""), ("127.0.0.2", WHY)])
async def test_after_a_redirect_the_address_that_answered_counts(
    origin: str, kept: bytes
) -> None:
    async def private(reader: Reader, writer: Writer) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(_answer(WHY))
        writer.close()

    async with await asyncio.start_server(private, "127.0.0.2", 0) as other:
        there = f"Location: http://127.0.0.2:{other.sockets[0].getsockname()[1]}/"
        async with (
            servers.answering(_answer(b"moved", there, status=302)) as running,
            servers.prober() as prober,
        ):
            check = NamedCheck(id="a")
            target = servers.target(running.port, origin=origin, check=check)
            result = await prober.probe(target)

    assert (result.cause, result.body) == ("503", kept.decode())


@pytest.mark.parametrize(
    "timeout_s", [pytest.param(0.4, marks=pytest.mark.realtime), 3_600.0]
)
@pytest.mark.parametrize("pause_s", [0.0, 0.05, 3_600.0])
async def test_slow_or_endless_body_leaves_the_status_as_the_cause(
    pause_s: float, timeout_s: float
) -> None:
    """A probe that waited for the body until the long time-out would hang the test."""

    async def endless(reader: Reader, writer: Writer) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 503 X\r\n\r\nbusy")
        while True:
            await writer.drain()
            await asyncio.sleep(pause_s)
            writer.write(b".")

    async with servers.serving(endless) as running, servers.prober() as prober:
        target = servers.target(running.port, origin=HERE, timeout_s=timeout_s)
        result = await prober.probe(target)

    assert (result.cause, result.body[:4]) == ("503", "busy")
