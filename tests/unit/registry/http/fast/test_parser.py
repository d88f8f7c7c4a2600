"""Which chunks are whole, plain requests, and which are left to aiohttp."""

from random import Random

import pytest

from registry.http.fast.parser import MAX_HEADERS, PlainRequest, RequestParser

HOST = b"Host: r\r\n"
GET = b"GET /services/web HTTP/1.1\r\n" + HOST + b"\r\n"
POST = b"POST /register HTTP/1.1\r\n" + HOST + b"Content-Length: 4\r\n\r\n{\n}\n"


def _get(headers: bytes, target: bytes = b"/services/web") -> bytes:
    return b"GET " + target + b" HTTP/1.1\r\n" + headers + b"\r\n"


def test_a_whole_get_is_plain() -> None:
    traced = _get(HOST + b"traceparent: 00-1\r\nX-Odd: 1\r\n")

    expected = [PlainRequest(b"GET", b"/services/web", None, b"")]
    assert RequestParser().scan(GET) == expected
    assert RequestParser().scan(traced) == expected


def test_a_whole_post_has_its_body() -> None:
    assert RequestParser().scan(POST) == [
        PlainRequest(b"POST", b"/register", None, b"{\n}\n")
    ]


def test_several_requests_in_one_chunk() -> None:
    requests = RequestParser().scan(GET + POST + GET)

    assert requests is not None
    assert [r.method for r in requests] == [b"GET", b"POST", b"GET"]


def test_if_none_match_is_found_in_any_case() -> None:
    requests = RequestParser().scan(_get(HOST + b'iF-nOnE-mAtCh: W/"x-1"\r\n'))

    assert requests is not None
    assert requests[0].condition == b'W/"x-1"'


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
    assert RequestParser().scan(chunk) is None


@pytest.mark.parametrize("request_bytes", [GET, POST], ids=["get", "post"])
def test_a_request_in_pieces_is_not_plain_but_the_next_one_is(
    request_bytes: bytes,
) -> None:
    for at in range(1, len(request_bytes)):
        parser = RequestParser()
        assert parser.scan(request_bytes[:at]) is None
        assert parser.scan(request_bytes[at:]) is None
        assert parser.scan(GET) == [PlainRequest(b"GET", b"/services/web", None, b"")]


def test_a_body_that_looks_like_a_request_is_a_body() -> None:
    parser = RequestParser()
    head = b"POST /register HTTP/1.1\r\n" + HOST
    head += b"Content-Length: %d\r\n\r\n" % (2 * len(GET))

    assert parser.scan(head + GET) is None
    assert parser.scan(GET) is None
    assert parser.scan(GET) is not None


def test_after_a_chunked_body_no_request_is_plain() -> None:
    parser = RequestParser()
    chunked = b"POST / HTTP/1.1\r\nHost: r\r\nTransfer-Encoding: chunked\r\n\r\n"

    assert parser.scan(chunked + b"1\r\nx\r\n0\r\n\r\n") is None
    assert parser.scan(GET) is None


def test_a_long_body_is_not_remembered() -> None:
    parser = RequestParser()
    parser.scan(b"POST /x HTTP/1.1\r\nHost: r\r\nContent-Length: 1000000\r\n\r\n")
    for _ in range(9):
        parser.scan(b"x" * 100_000)

    assert parser._parser.pieces == []


def test_a_repeated_chunk_gives_the_same_requests() -> None:
    parser = RequestParser()
    first = parser.scan(GET)
    assert parser.scan(GET) == first
    head = b"POST /x HTTP/1.1\r\nHost: r\r\nContent-Length: %d\r\n\r\n" % len(GET)
    assert parser.scan(head) is None
    assert parser.scan(GET) is None
    assert parser.scan(GET) == first
    assert parser.scan(b"what is this\r\n\r\n") is None

    assert parser.scan(GET) is None


def test_a_stray_return_after_a_post_is_no_part_of_the_next_body() -> None:
    parser = RequestParser()
    parser.scan(POST + b"\r")

    (request,) = parser.scan(POST.replace(b"{\n}\n", b"{ab}") + b"\r")
    assert request.body == b"{ab}"


@pytest.mark.parametrize("seed", range(4))
def test_a_post_is_read_the_same_after_a_similar_one(seed: int) -> None:
    """The second one may skip httptools."""
    random = Random(seed)
    first = POST.replace(HOST, HOST + b"Authorization: Bearer t\r\n" * (seed % 2))
    signs = (b"", b"a", b"/", b"%", b"?", b" ", b"\r\n", b"\n", b"5", b"\xff", GET)
    for _ in range(1_500):
        at = random.randrange(len(first) + 1)
        second = first[:at] + random.choice(signs) + first[at + random.randrange(2) :]
        used, fresh = RequestParser(), RequestParser()
        used.scan(first)

        for chunk in (second, POST, GET):
            assert used.scan(chunk) == fresh.scan(chunk), second
