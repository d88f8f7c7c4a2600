"""Requests at random, well and badly formed, for the differential suite."""

from hypothesis import strategies as st

from tests.support.api.differential import QUIET, Manner
from tests.support.api.http_bytes import (
    WARM,
    chunked,
    get,
    heartbeat,
    register,
    report,
    request,
)

TARGETS = (
    *WARM,
    "/services/gone",
    "/services/web?status=all&status=all",
    "/services/web?tag=red",
    "/services/web?status=none",
    "/services/web?consistent=1",
    "/services/web?",
    "/services/web#x",
    "/services/web/",
    "//services/web",
    "/services",
    "http://x/services/web",
    "/nowhere",
)
NAMES = (
    "Host",
    "User-Agent",
    "Accept",
    "Connection",
    "Content-Length",
    "Content-Type",
    "Content-Encoding",
    "If-None-Match",
    "If-Match",
    "Expect",
    "Upgrade",
    "Transfer-Encoding",
    "Authorization",
    "Keep-Alive",
    "Proxy-Connection",
    "TE",
    "Trailer",
    "traceparent",
    "Sec-WebSocket-Key1",
    "Sec-WebSocket-Key",
    "Content-Location",
    "ETag",
    "X-A",
)
VALUES = (
    "",
    "x",
    "close",
    "Close",
    "keep-alive",
    "Keep-Alive, close",
    "upgrade",
    "Upgrade, keep-alive",
    "websocket",
    "h2c",
    "0",
    "5",
    "+5",
    "-1",
    "0, 0",
    "chunked",
    "identity",
    "gzip",
    "100-continue",
    "*",
    '"cafe-4"',
    'W/"cafe-4"',
    'W/"cafe-5", "other"',
    "a" * 300,
    "\xff",
    "\t x \t",
    "x\x00y",
    "HTTP/1.1",
    "x HTTP/1.0",
    "x\x7fy",
)


def _in_any_case(name: str) -> st.SearchStrategy[str]:
    return st.sampled_from((name, name, name.lower(), name.upper()))


headers = st.lists(
    st.builds(
        "{}:{}{}".format,
        st.sampled_from(NAMES).flatmap(_in_any_case),
        st.sampled_from((" ", " ", " ", "", "  ", "\t")),
        st.sampled_from(VALUES),
    ),
    max_size=3,
)
methods = st.sampled_from(("GET", "GET", "GET", "HEAD", "POST", "DELETE", "get", "QUX"))
# What the fast path is for.
frequent = st.sampled_from(
    (*map(get, WARM), heartbeat(), heartbeat("web-2"), register(), report())
)
# What it must know well enough to leave alone.
fixed = st.sampled_from(
    (
        get("/services/gone/"),
        heartbeat("nobody"),
        register(0),
        request("POST", "/register", body=b"{"),
        request("POST", "/report", body=b"{"),
        report(status=99),
        request("POST", "/register", body=get()),
        request("POST", "/heartbeat/web-1", body=b'{"status":"unhealthy"}'),
        request("POST", "/heartbeat/web-1"),
        request("POST", "/nowhere", body=heartbeat()),
        request("GET", "/services/web", body=get()),
        request("DELETE", "/deregister/web-2"),
        request("GET", "/services/web", "Expect: 100-continue"),
        request("POST", "/register", "Expect: 100-continue", body=b"{}"),
        get("/services/web", "Connection: close"),
        get().replace(b"/1.1", b"/1.0"),
        get().replace(b"\r\n", b"\n"),
        chunked("POST", "/register", b'{"name":"web","host":"h","port":1}'),
        chunked("GET", "/services/web", get()),
        b"\r\n" + get(),
        b"\x16\x03\x01\x02\r\n\r\n",
    )
)
made_up = st.builds(
    lambda method, target, lines: request(method, target, *lines),
    methods,
    st.sampled_from(TARGETS),
    headers,
)
streams = st.lists(frequent | frequent | fixed | made_up, min_size=1, max_size=6).map(
    b"".join
)
manners = st.builds(
    Manner,
    turns=st.sampled_from((QUIET, 0, 1, 2, 3, 5, 8)),
    holds_writes=st.booleans(),
    is_read_slowly=st.booleans(),
)
places = st.lists(st.integers(1, 1_000), max_size=6)
# Chunks of whole requests: what well-behaved clients send.
whole = st.lists(
    st.lists(frequent | frequent | frequent | fixed, min_size=1, max_size=4).map(
        b"".join
    ),
    min_size=1,
    max_size=5,
)
