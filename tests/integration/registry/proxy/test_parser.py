"""Repeated headers and offers to upgrade, wherever a read ends."""

import asyncio
from unittest.mock import Mock

import pytest
from aiohttp.http import HttpProcessingError, HttpRequestParser

from registry.support.private_apis.parsers import LenientParser, unhidden

START = b"POST / HTTP/1.1\r\nHost: a\r\n"
TWICE = b"Content-Type: a\r\ncontent-type: b\r\n"
OFFER = b"Connection: Upgrade\r\nUpgrade: h2c\r\n"
BODY = b"\r\n" + TWICE + OFFER
SIZED = b"Content-Length: %d\r\n\r\n%b" % (len(BODY), BODY)


def parsed(*reads):
    loop = asyncio.get_running_loop()
    strict = HttpRequestParser(Mock(), loop, 1_000, max_msg_queue_size=32)
    parser = LenientParser(strict, [])
    return [message for read in reads for message in parser.feed_data(read)[0]]


async def test_repeated_header_and_a_body_like_it_stay_unchanged():
    data = START + TWICE + SIZED
    for size in range(1, len(data) + 1):
        reads = [data[at : at + size] for at in range(0, len(data), size)]
        _, (head, body) = parsed(*reads, *reads)
        lines = b"".join(b"%b: %b\r\n" % line for line in head.raw_headers[1:3])
        assert (unhidden(lines), body.read_nowait()) == (TWICE, BODY)
        assert head.headers["Content-Type"] == "a"


@pytest.mark.parametrize(("headers", "count"), [(OFFER + TWICE, 3), (b"", 40)])
async def test_pipelined_requests_arrive(headers, count):
    messages = parsed((START + headers + SIZED) * count, *[b""] * count)
    assert [body.read_nowait() for _, body in messages] == [BODY] * count


@pytest.mark.parametrize(
    "line", [b"Host: b", b"Content-Length: 1", b"Transfer-Encoding: chunked"]
)
async def test_conflicting_framing_or_host_is_refused(line):
    with pytest.raises(HttpProcessingError):
        parsed(START + TWICE + line + b"\r\n" + SIZED)


def test_caller_cannot_hide_a_framing_header():
    assert unhidden(b"Content-Length~hidden: 1\r\n") == b"Content-Length~hidden: 1\r\n"
