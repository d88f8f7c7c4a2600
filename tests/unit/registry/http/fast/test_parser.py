"""Which chunks are whole, plain requests, and which are left to aiohttp."""

import asyncio
from random import Random
from unittest.mock import Mock

import pytest
from aiohttp.http import HttpRequestParser

from registry.http.fast.parser import MAX_HEADERS, Borders, Parser
from registry.http.request import url_of

HOST = b"Host: r\r\n"
GET = b"GET /services/web HTTP/1.1\r\n" + HOST + b"\r\n"
POST = b"POST /register HTTP/1.1\r\n" + HOST + b"Content-Length: 4\r\n\r\n{\n}\n"


def _get(headers: bytes, target: bytes = b"/services/web") -> bytes:
    return b"GET " + target + b" HTTP/1.1\r\n" + headers + b"\r\n"


def test_requests_that_differ_only_in_tracing_share_their_head() -> None:
    parser = Parser(())
    traced = _get(b"Traceparent: 00-1\r\n" + HOST + b"X-B3-SpanId: 1\r\n")

    assert parser.parse(traced).head is parser.parse(GET).head


def test_several_requests_in_one_chunk() -> None:
    assert Parser(()).split(GET + POST + GET) == [GET, POST, GET]


def test_known_heads_are_bounded(monkeypatch) -> None:
    monkeypatch.setattr("registry.http.fast.parser.MAX_KNOWN_BYTES", 5_000)
    parser = Parser(())
    first = parser.parse(GET).head
    for number in range(20):
        parser.parse(_get(HOST + b"X: %d\r\n" % number))

    assert parser.parse(GET).head is not first


@pytest.mark.parametrize(
    "chunk",
    [
        pytest.param(_get(b""), id="no host"),
        pytest.param(_get(HOST + HOST), id="a header twice"),
        pytest.param(_get(HOST + b"X: 1\r\n folded\r\n"), id="folded"),
        pytest.param(_get(HOST + b"Connection: close\r\n"), id="close"),
        pytest.param(_get(HOST + b"Expect: 100-continue\r\n"), id="expect"),
        pytest.param(GET.replace(b"1.1", b"1.0"), id="HTTP/1.0"),
        pytest.param(GET.replace(b"\r\n", b"\n"), id="bare line feeds"),
        pytest.param(GET + b"GET /", id="the begin of another"),
        pytest.param(_get(HOST + b"X: " + b"x" * 8192 + b"\r\n"), id="a long line"),
        pytest.param(
            _get(HOST + b"".join(b"X-%d: 1\r\n" % n for n in range(MAX_HEADERS))),
            id="many headers",
        ),
        pytest.param(b"what is this\r\n\r\n", id="no HTTP"),
        pytest.param(
            _get(HOST + b"Transfer-Encoding: chunked\r\n") + b"0\r\n\r\n",
            id="chunked",
        ),
    ],
)
def test_unusual_requests_are_not_plain(chunk: bytes) -> None:
    assert Parser(()).split(chunk) == []


def test_a_border_is_only_at_the_end_of_a_request() -> None:
    borders, found = Borders(), []
    for place, byte in enumerate(GET + POST, 1):
        borders.feed(bytes([byte]))
        found += [place] * borders.is_at_border

    assert found == [len(GET), len(GET + POST)]


@pytest.mark.parametrize(
    "header", [b"Transfer-Encoding: gzip, chunked", b"Upgrade: websocket"]
)
def test_after_an_unusual_request_no_border_is_certain(header: bytes) -> None:
    borders, body = Borders(), b"0\r\n\r\n" if b"chunked" in header else b""
    borders.feed(_get(HOST + header + b"\r\n") + body + GET)

    assert not borders.is_at_border


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
async def test_aiohttp_reads_a_plain_request_in_the_same_way(seed: int) -> None:
    random, parser, plain = Random(seed), Parser(()), 0
    first = POST.replace(HOST, HOST + b"b3: 1\r\nAuthorization: Bearer t\r\n")
    signs = (
        b"",
        b"\r\n",
        b"%2F",
        b"?a=",
        HOST,
        *(bytes([n]) for n in b"5a/%?#[: \t\r\n\0\xff"),
    )
    loop = asyncio.get_running_loop()
    for _ in range(3_000):
        data = first
        for _ in range(random.randint(1, 2)):
            at = random.randrange(len(data) + 1)
            data = data[:at] + random.choice(signs) + data[at + random.randrange(2) :]
        if parser.split(data) != [data]:
            continue
        plain, ours = plain + 1, parser.parse(data)
        theirs = HttpRequestParser(Mock(), loop, 2**16)
        ((message, body),), _, _ = theirs.feed_data(data)
        assert (message.method, message.url) == (ours.method, url_of(ours.target))
        headers = message.headers.copy()
        headers.popall("b3", None)
        assert headers == ours.head.headers, data
        assert (body.is_eof(), body.read_nowait()) == (True, ours.body)

    assert plain > 200


def test_a_request_like_a_former_one_has_its_route_and_its_own_body() -> None:
    parser = Parser(())
    for _ in range(2):
        parser.parse(POST).route = "register"
    sent = parser.parse(POST.replace(b"{\n}\n", b"[1]\n"))

    assert (sent.route, sent.body) == ("register", b"[1]\n")
