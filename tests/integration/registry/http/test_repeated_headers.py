"""Which headers may be repeated, with the fast path and both parsers of aiohttp."""

import re
from random import Random

import pytest
from aiohttp import http_parser, web_protocol

from registry.http.fast.parser import Borders
from tests.support.api.differential import both
from tests.support.api.http_bytes import chunked, cut, get, register, request
from tests.support.examples import examples

WEB = "/services/web"
BODY = b'{"name":"web","host":"h","port":1}'
TWICE = (
    *("Content-Type: application/octet-stream", "User-Agent: Go-http-client/1.1"),
    *("content-type: application/json", "USER-AGENT: terraform"),
)
CHUNKS = b"%x\r\n%b\r\n0\r\n" % (len(BODY), BODY)


@pytest.fixture(params=["HttpRequestParserC", "HttpRequestParserPy"])
def each_parser(request, monkeypatch) -> None:
    parser = getattr(http_parser, request.param)
    monkeypatch.setattr(web_protocol, "HttpRequestParser", parser)


def _classes(answers: bytes) -> list[int]:
    """Return the first digit of each status."""
    return [int(digit) for digit in re.findall(rb"HTTP/1\.[01] (\d)\d\d ", answers)]


def _chunked(*headers: str, trailer: bytes = b"") -> bytes:
    return request("POST", "/register", *headers) + CHUNKS + trailer + b"\r\n"


@pytest.mark.slow
async def test_content_type_may_be_repeated_after_any_request(each_parser) -> None:
    plain, slow = register(80, *TWICE), _chunked("Transfer-Encoding: chunked", *TWICE)
    async with both() as sides:
        answered = await sides.agree([plain, slow, plain], fast=2)
        assert _classes(answered.answers) == [2] * 3
        for before in (
            get(),
            get(WEB, "Connection: Upgrade", "Upgrade: websocket"),
            register(80, "Connection: Upgrade", "Upgrade: h2c", *TWICE),
            _chunked("Transfer-Encoding: Chunked"),
            _chunked("Transfer-Encoding: chunked", trailer=b"X: y\r\n"),
        ):
            for chunks in ([before, slow, plain], [before, slow + plain]):
                answered = await sides.agree(chunks)
                assert _classes(answered.answers) == [2] * 3, before


async def test_the_framing_and_the_host_may_not_be_repeated(each_parser) -> None:
    length, chunks = f"Content-Length: {len(BODY)}", "Transfer-Encoding: chunked"
    async with both() as sides:
        for sent in (
            request("POST", "/register", *TWICE, length, length) + BODY,
            request("POST", "/register", length, *TWICE, "Content-Length: 0") + BODY,
            _chunked(chunks, *TWICE, chunks),
            _chunked(length, *TWICE, chunks),
            register(80, *TWICE, "Host: other"),
        ):
            answered = await sides.agree([sent, get()], fast=0)
            assert _classes(answered.answers) == [4], sent


def test_only_repetitions_in_heads_are_renamed_wherever_the_chunks_end() -> None:
    random = Random(0)
    lines = (*TWICE, "Content-Type:", "Upgrade: h2c", "Authorization: a", "X: Upgrade")
    for _ in range(examples(800)):
        sent = expected = b""
        for _ in range(random.randint(1, 4)):
            headers, renamed, seen = (
                random.choices(lines, k=random.randrange(7)),
                [],
                [],
            )
            for name, _, value in (line.partition(":") for line in headers):
                is_renamed = name.lower() in {"content-type", "user-agent"} & {*seen}
                renamed.append(f"{name[:-1] + '_' if is_renamed else name}:{value}")
                seen.append(name.lower())
            body = register(80, *TWICE) * random.randrange(3)
            after = random.choice([b"", chunked("PUT", "/", register(80, *TWICE))])
            sent += request("PUT", "/", *headers, body=body) + after
            expected += request("PUT", "/", *renamed, body=body) + after
        places = random.choices(range(len(sent)), k=random.choice([0, 3, 30, 300]))
        borders = Borders()

        assert b"".join(map(borders.feed, cut(sent, places))) == expected
        assert borders.is_at_border
