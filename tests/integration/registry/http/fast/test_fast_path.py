"""The fast path sends the same bytes as aiohttp, and has the same effects.

Every test sends the same requests to a replica with the fast path and to one without,
and compares all answers, proposed commands, refusals and metrics (`Both.agree`).
``fast`` is the number of answers that must come from the fast path.
"""

import asyncio
from collections.abc import Iterator

import hypothesis
import orjson
import pytest
from hypothesis import given
from structlog.testing import capture_logs

from registry.errors import NoLeader, OutcomeUnknown, Overloaded, Stopping
from registry.http.connections.connection import MAX_HEADERS, MAX_LINE_BYTES
from registry.http.fast import parser
from tests.support.api.differential import Manner, Settings, Side, both
from tests.support.api.http_bytes import (
    bytewise,
    chunked,
    cut,
    cut_in_two,
    get,
    heartbeat,
    register,
    report,
    request,
)
from tests.support.api.random_requests import manners, places, streams
from tests.support.examples import examples

WEB = "/services/web"
# aiohttp answers it.
GONE = get("/services/gone/")
# Of ``web`` at the start of a test.
ETAG = 'W/"cafe-3"'
TOP = b"GET /services/web HTTP/1.1\r\n"
BODY = b'{"name":"web","host":"h","port":1}'
ONE_CALL = {"service": "web", "instance": "web-1", "outcome": "error", "status": 500}
# A head without a length.
POST = b"POST /register HTTP/1.1\r\nHost: x\r\n"
OLD = get(WEB, "Connection: keep-alive").replace(b"/1.1", b"/1.0")
# HTTP/1.0, with a line in the body that looks like HTTP/1.1.
OLD_WRITE = request(
    "POST", "/register", "Connection: keep-alive", body=b'{"x": HTTP/1.1\r\n}'
).replace(b"register HTTP/1.1", b"register HTTP/1.0")


def _post(path: str, body: bytes, *headers: str) -> bytes:
    return request("POST", path, *headers, body=body)


def _headers(count: int) -> list[str]:
    return [f"X-{number}: y" for number in range(count)]


FAST = {
    "usual headers": [
        get(),
        get(WEB, "Connection: keep-alive"),
        get(WEB, "Connection: KEEP-ALIVE", "user-agent: wrk", "Accept: */*"),
        get(WEB, "traceparent: 00-1-2-01", "X-Request-Id: 7", "Cookie: a=b"),
        get(WEB, "Content-Length: 0"),
        get(WEB, *_headers(parser.MAX_HEADERS - 1), *["b3: 1"] * parser.MAX_TRACING),
        get(WEB, "X-Empty:", "X-Blank: ", "Keep-Alive: timeout=5"),
        get(WEB, "Content-Type: application/json"),
        TOP + b"host: y\r\n\r\n",
        heartbeat("web-1", "Content-Type: application/json"),
        request("POST", "/heartbeat/web-1"),
        register(80, "Content-Type: text/plain", "Accept: */*"),
    ],
    "targets": [
        get(f"{WEB}{options}")
        for options in (
            *("?status=all", "?status=unhealthy", "?status=all&tag=blue", "?tag=blue"),
            *("?tag=blue&tag=red", "?tag=red&tag=blue", "?tag=none", "?zone=north"),
            *("?metadata.a=b", "?unknown=1&unknown=2", "?stale=0&consistent=false"),
            *("?", "?tag=%62lue"),
        )
    ],
    "escaped targets": [get("/services/%77eb"), get("/services/w%65b?status=all")],
    "plain picks": [get("/route/api")],
    "reports of one call": [
        report(),
        report(outcome="success", latency_ms=12.5),
        report("web-9"),
        report("10.0.0.1:1", outcome="timeout"),
        report(outcome=None, ok=9, error=1, slow=2),
        _post("/report", orjson.dumps({"pick": "a-1-1", "outcome": "success"})),
        _post("/report", orjson.dumps(ONE_CALL), "Content-Type: application/json"),
        _post("/report", orjson.dumps(ONE_CALL), "Content-Type: application/x-ndjson"),
        _post("/report", b" " + orjson.dumps(ONE_CALL) + b" "),
        report() + report("web-2"),
    ],
    "refused writes": [register(0), heartbeat("unknown"), _post("/register", b"{")],
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", FAST)
async def test_frequent_requests_take_the_fast_path(kind: str) -> None:
    async with both() as sides:
        for sent in FAST[kind]:
            await sides.agree([sent])
            count = sent.count(b" HTTP/1.1\r\n")
            await sides.agree([sent, sent + sent], fast=3 * count)


TWO_ENCODINGS = ("Accept-Encoding: gzip", "Accept-Encoding: deflate")
JAVAS_HEADERS = {
    "Spring by https": TWO_ENCODINGS,
    "Spring by http": (
        *("Connection: Upgrade, HTTP2-Settings", "HTTP2-Settings: AAEAAEAA"),
        *("Upgrade: h2c", *TWO_ENCODINGS),
    ),
    "Apache": ("Connection: keep-alive", "Upgrade: TLS/1.2", "Connection: Upgrade"),
}


@pytest.mark.parametrize("client", JAVAS_HEADERS)
async def test_javas_requests_are_fast_also_after_a_slow_one(client: str) -> None:
    headers = JAVAS_HEADERS[client]
    fast = [get(WEB, *headers), heartbeat("web-1", *headers), register(80, *headers)]
    head = request("POST", "/register", "Transfer-Encoding: chunked", *headers)
    async with both() as sides:
        await sides.agree([get("/services/gone/", *headers), *fast], fast=3)
        for body in (BODY, fast[0]):  # A request in a body stays a body.
            slow = [head, b"%x\r\n" % len(body), body, b"\r\n0\r\n\r\n"]
            await sides.agree([*slow, *fast], fast=3)
        await sides.agree([b"".join(fast)])


SLOW = {
    "methods": [
        *(request(method, WEB) for method in ("HEAD", "OPTIONS", "POST", "get", "QUX")),
        request("", WEB),
        request("GET", "/register"),
        request("PUT", "/heartbeat/web-1", body=b""),
    ],
    "versions": [
        get().replace(b"/1.1", b"/1.0"),
        OLD,
        OLD.replace(b"\r\n\r\n", b"\r\nX: HTTP/1.1\r\n\r\n"),
        OLD_WRITE,
        heartbeat().replace(b"/1.1", b"/1.0"),
        *(get().replace(b"/1.1", v) for v in (b"/0.9", b"/1.2", b"/2.0", b"/9", b"")),
        get().replace(b"HTTP/1.1", b"http/1.1"),
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"GET\r\n\r\n",
        b"\x00" * 20 + b"\r\n\r\n",
    ],
    "headers with a meaning": [
        get(WEB, "Expect: 100-continue"),
        get(WEB, "Expect: nothing"),
        _post("/register", BODY, "Expect: 100-continue"),
        get(WEB, "connection: keep-alive, close"),
        get(WEB, "Connection: keep-alive", "Connection: close"),
        get(WEB, "Connection: Upgrade", "Upgrade: websocket"),
        get(WEB, "Connection: Upgrade", "Upgrade: h2c", "Upgrade: websocket"),
        get(WEB, "Sec-WebSocket-Key1: x"),
        _post("/register", BODY, "Content-Encoding: gzip"),
    ],
    "other characters": [
        get(WEB, "X-Tab:\ta\tb\t"),
        get(WEB, "X-Latin: \xe9"),
        get(WEB, "X: y "),
        get(f"{WEB}#fragment"),
    ],
    "headers twice": [
        TOP + b"Host: x\r\nHost: x\r\n\r\n",
        TOP + b"Host: x\r\nhost: y\r\n\r\n",
        get(WEB, "ETag: x", "etag: y"),
        *(
            get(WEB, f"{one}: {first}", f"{other}: {second}")
            for one, other in (
                ("If-None-Match", "If-None-Match"),
                ("If-None-Match", "if-none-match"),
            )
            for first, second in ((ETAG, "*"), ("*", ETAG), ('"other"', "*"))
        ),
    ],
    "long heads": [
        get(WEB, "X: " + "y" * MAX_LINE_BYTES),
        get(WEB, "X" * MAX_LINE_BYTES + ": y"),
        get(f"{WEB}?x=" + "y" * MAX_LINE_BYTES),
        *(get(WEB, *["b3: 1"] * n) for n in range(18, 80, 15)),
        *(get(WEB, *_headers(n)) for n in (MAX_HEADERS - 1, MAX_HEADERS, 500)),
    ],
    "line ends": [
        get().replace(b"\r\n", b"\n"),
        get(WEB, "X: y").replace(b"y\r\n", b"y\n"),
        get(WEB, "X: y").replace(b"y\r\n", b"y\r"),
        TOP.replace(b"\r\n", b"\n") + b"Host: x\r\n\r\n",
        *(get(WEB, f"X: y{end}z") for end in ("\r\n ", "\r\n\t", "\r")),
        TOP + b" Host: x\r\n\r\n",
        b"\r\n" + get(),
        b"\r\n\r\n\r\n" + heartbeat(),
        b"\n" + get(),
        b" " + get(),
    ],
    "invalid heads": [
        TOP + b"\r\n",
        TOP + b"Host : x\r\n\r\n",
        TOP + b"Host: x\r\n: y\r\n\r\n",
        TOP + b"Host: x\r\nno colon\r\n\r\n",
        get(WEB, "X(: y"),
        get(WEB, "X: y\x00"),
        get(WEB, "X: \x01"),
        *(get(f"{WEB}{odd}") for odd in ("\x01", "\tx", " x")),
    ],
    "lengths": [
        get(WEB, "Content-Length: 5") + b"hello",
        *(get(WEB, f"Content-Length: {n}") for n in ("-1", "+0", "0x0", "0, 0")),
        get(WEB, "Content-Length: 0", "Content-Length: 0"),
        get(WEB, "Content-Length: 0", "content-length: 5") + b"hello",
        get(WEB, "Content-Length: 18446744073709551616"),
        POST + b"Content-Length: 34\r\nContent-Length: 34\r\n\r\n" + BODY,
        POST + b"Content-Length: 34\r\ncontent-length: 2\r\n\r\n" + BODY,
    ],
    "chunked bodies": [
        POST + b"Content-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        POST + b"Content-Length: 2\r\nTransfer-Encoding: identity\r\n\r\n{}",
        POST + b"Transfer-Encoding: chunked, gzip\r\n\r\n0\r\n\r\n",
        POST + b"Transfer-Encoding: chunked\r\n\r\nzz\r\n",
        POST + b"Transfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\nHost: y\r\n\r\n",
        chunked("POST", "/register", BODY),
        chunked("POST", "/register", BODY[:9], BODY[9:]),
        chunked("POST", "/heartbeat/web-1"),
    ],
}
# The fast path takes some of these.
UNUSUAL = {
    "last requests": [
        get(WEB, "Connection: close"),
        get(WEB, "Connection: CLOSE"),
        heartbeat("web-1", "Connection: close"),
        register(80, "connection: Close"),
        POST + b"\r\n",
    ],
    "other paths": [
        get(path)
        for path in (
            *("/services/gone", "/services/gone?status=all", "/services", "/services/"),
            *("/services/web/", "/services//web", "//services/web", "/Services/web"),
            *("/services/a%2Fb", "/services/%ff", "/services/\xe9", "/health"),
            *("/cluster", "/nowhere", "*", "services/web", "x"),
            *("http:///services/web", "ftp://[::1/services/web"),
        )
    ],
    "other options": [
        get(f"{WEB}?{options}")
        for options in (
            *("tag=\xe9", "status=nonsense", "status=all&status=all", "zone=a&zone=b"),
            *("consistent=1", "stale=1", "min_index=1", "min_index=x"),
        )
    ],
    "other picks": [
        get(f"/route/{pick}")
        for pick in (
            *("api?lease=1", "api?policy=weighted", "api?key=a&policy=consistent_hash"),
            *("api?explain=1", "api?n=3", "api?n=0", "api?exclude=api-1"),
            *("api?consistent=1", "api?zone=a&zone=b", "gone", "", "api/", "a%2Fb"),
            "%61pi?policy=x",
        )
    ]
    + [get("/route")],
    "other heartbeats": [
        heartbeat(service_id)
        for service_id in (
            *("%77eb-1", "web-1?x=1", "web-1/", "web%201", "-web", "w" * 129, "\xe9"),
            "web-1#x",
        )
    ],
    "other reports": [
        *(_post("/report", body) for body in (b"", b"{", b"[]", b"null")),
        _post("/report", orjson.dumps([ONE_CALL])),
        _post("/report", orjson.dumps({"reports": [ONE_CALL]})),
        _post("/report", orjson.dumps(ONE_CALL) + b"\n" + orjson.dumps(ONE_CALL)),
        _post("/report", orjson.dumps(ONE_CALL) + b"\r" + orjson.dumps(ONE_CALL)),
        _post("/report", orjson.dumps(ONE_CALL | {"note": "x" * 5_000})),
        report(outcome="nothing"),
        report(status=99),
        report(ok=1),
        report(""),
        request("PUT", "/report", body=orjson.dumps(ONE_CALL)),
        _post("/report?x=1", orjson.dumps(ONE_CALL)),
        _post("/report/", orjson.dumps(ONE_CALL)),
        get("/report"),
        _post("/report", orjson.dumps(ONE_CALL), "Expect: 100-continue"),
    ],
}


@pytest.mark.parametrize("kind", SLOW | UNUSUAL)
@pytest.mark.slow
async def test_unusual_requests_get_the_answers_of_aiohttp(kind: str) -> None:
    async with both() as sides:
        for sent in (SLOW | UNUSUAL)[kind]:
            for _ in range(2):
                await sides.agree([sent], fast=0 if kind in SLOW else None)
            await sides.agree([get() + sent + get()])
            await sides.agree([heartbeat(), sent, get(), heartbeat()])


@pytest.mark.parametrize("origin", ["http://x", "http://other:8100", "HTTPS://u:p@x"])
async def test_targets_with_an_origin(origin: str) -> None:
    async with both() as sides:
        for path in (WEB, f"{WEB}?tag=blue", "/nowhere", ""):
            target = get(f"{origin}{path}")
            await sides.agree([target, get() + target + get()])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("condition", "status"),
    [
        *((tag, 304) for tag in (ETAG, '"cafe-3"', f'"other", {ETAG} ', "*", " *\t")),
        (f'"other",{ETAG}', 304),
        *((tag, 200) for tag in ('W/"cafe-2"', "cafe-3", 'w/"cafe-3"', f"{ETAG}x")),
        *((tag, 200) for tag in ("\xff", ",", "")),
    ],
)
async def test_conditional_reads(condition: str, status: int) -> None:
    conditional = get(WEB, f"If-None-Match: {condition}")
    lower = get(WEB, f"if-none-match:{condition}")
    async with both() as sides:
        for sent in (conditional, lower, conditional + get()):
            answered = await sides.agree([sent])
            assert answered.answers.startswith(b"HTTP/1.1 %d " % status)
        if condition.isascii() and condition == condition.strip():
            await sides.agree([conditional + lower], fast=2)


async def test_each_filter_has_its_own_etag() -> None:
    async with both() as sides:
        for target in (f"{WEB}?status=all", f"{WEB}?tag=blue"):
            other = await sides.agree([get(target, f"If-None-Match: {ETAG}")], fast=1)
            etag = other.answers.partition(b"\r\nETag: ")[2].partition(b"\r\n")[0]
            same = await sides.agree(
                [get(target, f"If-None-Match: {etag.decode()}")], fast=1
            )
            assert same.answers.startswith(b"HTTP/1.1 304 ")


@pytest.mark.parametrize(
    "body",
    [
        *(b"[]", b"null", b'"web"', b" ", b"\xff", b"[" * 30_000, b'{"name":"web"}'),
        b'{"name":"web","host":"h","port":"1"}',
        b'{"name":"web","host":"h","port":1,"port":2}',
        b'{"name":"a/b","host":"h","port":1}',
        b'{"name":"web","host":"h","port":1,"service_id":"api-1"}',
        b'{"name":"web","host":"h","port":1,"service_id":"web-1"}',
        b'{"name":"web","host":"169.254.169.254","port":1,"health_endpoint":"/"}',
        b'{"name":"web","host":"h","port":1,"check":{"kind":"grpc"}}',
        b'{\r\n"name": "web",\r\n\r\n"host": "h", "port": 1}\r\n',
        b'{\n"name": "web",\n"host": "h",\n"port": 1}',
        b'{"name":7,"service_id":["x"],"host":"' + b"h" * 1_000 + b'"}',
        # With warnings.
        b'{"name":"web","host":"h","port":1,"zones":"a","Address":1,"ttlSeconds":-1}',
        b'{"name":"web","host":"0.0.0.0","port":1,"check":{"type":"tcp","x":1}}',
        b'{"name":"web","hots":"h","port":1}',
        b"name=web&host=h&port=1&adress=h",
        '{"name":"web","host":"h","port":1,"zone":"größe"}'.encode("utf-16"),
        orjson.dumps({"name": "web", "host": "h", "port": 1, "version": "x" * 40_000}),
        *(
            b'{"name":"web","host":"h","port":1,"x":"' + b"y" * (size - 41) + b'"}'
            for size in (64 * 1024 - 200, 64 * 1024, 64 * 1024 + 1, 200_000)
        ),
    ],
)
@pytest.mark.slow
async def test_bodies_of_registrations(body: bytes) -> None:
    sent = _post("/register", body)
    async with both() as sides:
        await sides.agree([get() + sent, sent + get()])
        await sides.agree([get() + sent[:1_000], sent[1_000:] + get(), get()])
        await sides.agree([request("GET", "/refusals") + get()])


@pytest.mark.slow
@pytest.mark.parametrize("error", [NoLeader, OutcomeUnknown, Overloaded, Stopping])
@pytest.mark.parametrize("sent", [heartbeat(), register(), register(5, service_id="a")])
async def test_writes_that_the_cluster_refuses(
    error: type[NoLeader], sent: bytes
) -> None:
    async def refuse(side: Side) -> None:
        side.cases.consensus.refuses = lambda: error("for a test")

    async with both() as sides:
        await sides.each(refuse)
        answered = await sides.agree([sent + get()], fast=2)

    assert b"HTTP/1.1 50" in answered.answers


@pytest.mark.parametrize("sent", [heartbeat(), register()])
async def test_a_defect_in_a_write_is_a_500_without_details(sent: bytes) -> None:
    async def fail(side: Side) -> None:
        side.cases.consensus.breaks = RuntimeError("secret")

    async with both() as sides:
        await sides.each(fail)
        with capture_logs():
            answered = await sides.agree([get() + sent + get()], fast=3)

    assert b"HTTP/1.1 500 " in answered.answers
    assert b"secret" not in answered.answers


# -- several requests on one connection

MANNERS = [
    Manner(),
    Manner(turns=0),
    Manner(turns=1),
    Manner(turns=3),
    Manner(holds_writes=True),
    Manner(turns=1, holds_writes=True),
    Manner(turns=1, is_read_slowly=True),
    Manner(holds_writes=True, is_read_slowly=True),
]
LAST = get(WEB, "Connection: close")
NO_HTTP = b"\x16\x03\x01\r\n\r\n"
TOO_LONG = get(WEB, "X: " + "y" * 9_000)


@pytest.mark.parametrize(
    ("requests", "fast"),
    [
        ([get(), get("/services/api")] * 20, 40),
        ([get(), heartbeat(), get("/services/api")], 3),
        ([heartbeat(), heartbeat("web-2")], 2),
        ([register(), register(81), get(), heartbeat("id-1"), get()], 5),
        ([get(), heartbeat("unknown"), get()], 3),
        ([get(), report(), heartbeat(), report(), get("/services/api")], 5),
        ([get(), GONE, get()], 1),
        ([heartbeat(), GONE, heartbeat("web-2"), get()], 1),
        ([GONE, get(), get()], 0),
    ],
)
@pytest.mark.slow
async def test_requests_in_one_chunk_are_answered_in_order(
    requests: list[bytes], fast: int
) -> None:
    for manner in MANNERS:
        async with both() as sides:
            counted = None if manner.is_read_slowly else fast
            answered = await sides.agree([b"".join(requests)], manner, fast=counted)

        assert answered.answers.count(b"HTTP/1.1 ") == len(requests)


@pytest.mark.slow
@pytest.mark.parametrize(
    "requests",
    [
        [get(), GONE, get(), heartbeat(), get(), GONE, register(), GONE, get()],
        [heartbeat(), *[get()] * 100],
        [heartbeat(), *[GONE] * 50, heartbeat()],
        [heartbeat(), *[get(WEB, "X: " + "y" * 7_000)] * 30, heartbeat()],
        [GONE, get(), register(), get()],
    ],
)
async def test_requests_in_several_chunks_are_answered_in_order(
    requests: list[bytes],
) -> None:
    async with both() as sides:
        for manner in MANNERS:
            answered = await sides.agree(requests, manner)
            assert answered.answers.count(b"HTTP/1.1 ") == len(requests)


@pytest.mark.parametrize(
    "behind",
    [
        [get(), NO_HTTP],
        [heartbeat("web-2"), NO_HTTP],
        [GONE, NO_HTTP],
        [get(), TOO_LONG],
        [LAST, get()],
        [LAST, NO_HTTP],
        [LAST + get()],
        [OLD, get()],
        [get() + LAST, heartbeat()],
        [get()[:10], get()[10:], get()],
        [get()[:10], get()[10:] + NO_HTTP],
        bytewise(get() + heartbeat("web-2") + get()),
    ],
)
@pytest.mark.slow
async def test_chunks_that_wait_behind_a_request_stay_apart(
    behind: list[bytes],
) -> None:
    """aiohttp drops whole requests in a chunk that ends with invalid bytes.

    So joining such chunks would lose requests.
    """
    async with both() as sides:
        for first in (heartbeat(), register(), GONE):
            for manner in MANNERS:
                await sides.agree([first, *behind], manner)


# -- requests in pieces

INNER = get() + heartbeat("web-2")
BODIES_LIKE_REQUESTS = [
    *(
        request(method, path, body=INNER)
        for method, path in (
            *(("POST", "/register"), ("POST", "/heartbeat/web-1"), ("POST", "/x")),
            *(("GET", WEB), ("GET", "/services/gone"), ("HEAD", WEB)),
            ("DELETE", "/deregister/web-3"),
        )
    ),
    chunked("POST", "/register", INNER),
    chunked("GET", WEB, INNER, INNER),
    chunked("POST", "/heartbeat/web-1", b'{"status":', b'"unhealthy"}'),
]


def _cuts(data: bytes) -> Iterator[list[bytes]]:
    """Cut at every seventh byte, around line ends, and into single bytes."""
    for place, pieces in enumerate(cut_in_two(data), start=1):
        if place % 7 == 0 or b"\n" in data[place - 2 : place + 2]:
            yield pieces
    yield bytewise(data)


@pytest.mark.parametrize(
    "data",
    [
        get() + get("/services/api"),
        get() + heartbeat() + get(),
        register() + get(),
        heartbeat("unknown") + GONE,
    ],
)
@pytest.mark.slow
async def test_requests_may_be_cut_anywhere(data: bytes) -> None:
    async with both() as sides:
        for pieces in _cuts(data):
            await sides.agree(pieces, Manner(turns=1))
            await sides.agree(pieces, Manner(holds_writes=True))


@pytest.mark.parametrize("data", BODIES_LIKE_REQUESTS)
@pytest.mark.slow
async def test_a_body_that_looks_like_requests_is_a_body(data: bytes) -> None:
    async with both() as sides:
        await sides.agree([get() + data + get()])
        for pieces in _cuts(data):
            await sides.agree([*pieces, get()])
        for missing in (1, 10, len(INNER)):
            await sides.agree([data[:-missing], get(), get()])
            await sides.agree([data[:-missing] + get(), get()])


async def test_requests_after_a_cut_one_take_the_fast_path_again() -> None:
    async with both() as sides:
        await sides.agree([get()[:20], get()[20:], get(), get()], fast=2)
        await sides.agree([get() + get()[:20], get()[20:], get()], fast=1)
        await sides.agree([register()[:-5], register()[-5:], heartbeat()], fast=1)


@pytest.mark.parametrize("manner", MANNERS[:4])
async def test_a_body_may_follow_its_head(manner: Manner) -> None:
    head, end, body = register().partition(b"\r\n\r\n")
    async with both(Settings(body_follows_s=60)) as sides:
        await sides.agree([head + end, body, get()], manner, fast=2)
        await sides.agree([head + end, body + get()], manner, fast=2)
        await sides.agree([head + end, body[:5], body[5:]], manner, fast=0)


@pytest.mark.slow
@hypothesis.settings(max_examples=examples(40))
@given(data=streams, cuts=places, manner=manners)
def test_random_requests_in_random_pieces(
    data: bytes, cuts: list[int], manner: Manner
) -> None:
    """`make fuzz` tries damaged requests, for as long as one wants."""

    async def run() -> None:
        async with asyncio.timeout(20.0), both() as sides:
            await sides.agree(cut(data, cuts), manner)

    asyncio.run(run())
