"""How the results of each way may differ from the direct ones.

Each subject is a row of docs/reference/http-differences.md. A fact `>name` is what the
instance sees, and `<name` what the caller sees; None means that it is absent.
"""

from fnmatch import fnmatchcase
from unittest.mock import ANY

from bench.launchers.ports import LOOPBACK

PREFIX, HTTPS = {"proxy"}, {"proxy-port-https"}
PROXY = PREFIX | HTTPS | {"proxy-port"}
STRIP, GATEWAY = {"gateway-strip"}, {"gateway", "gateway-strip"}
SIDECAR = {"envoy"}
ENVOY = SIDECAR | GATEWAY
ALL = PROXY | ENVOY


def refused(status, tries=0):
    return {"<status": status, "<body": ANY, "tries": tries}


def without(*facts):
    return dict.fromkeys(facts)


class Present:
    def __eq__(self, other):
        return other is not None

    __hash__ = None

    def __repr__(self):
        return "any value"


def if_missing(added):
    return lambda value: added if value is None else value


def joined(value):
    return value.replace("\n", ",")


def prefixed(cookie):
    return cookie.replace("=/app", "={prefix}/app")


BAD_RESPONSE = refused(502, tries=1)
RETRIED = {
    "<status": 200,
    "<reason": "OK",
    "<content-length": "2",
    "<body": "ok",
    "tries": 2,
}
_NORMALIZED = {
    "/%41%7E": "/A~",
    "//a": "/a",
    "/a/%2e%2e/b": "/b",
    "/a/../b": "/b",
    "/a/..;/b": "/b",
    "/a/./b": "/a/b",
    "/a//b": "/a/b",
    "/a\\b": "/a/b",
    "/a|b": "/a%7Cb",
    "/{a}": "/%7Ba%7D",
}

# Each entry has the ways, the changed facts, and patterns for the rows of the table.
# The first refusal that fits counts. Other changes apply in their order.
DIFFERENCES = {
    "rare methods": [
        (
            PROXY,
            refused(400),
            "method: BAN",
            "method: LIST",
            "method: VERSION-CONTROL",
            "method: get",
        ),
    ],
    "`QUERY` without `Content-Type`": [
        (ENVOY, refused(400), "method: QUERY without *")
    ],
    "`CONNECT`, `OPTIONS *`": [
        (PROXY, refused(405), "method: CONNECT"),
        (PROXY, refused(400), "method: OPTIONS [*]"),
        (SIDECAR, refused(503), "method: CONNECT"),
        (ENVOY, refused(404), "method: CONNECT", "method: OPTIONS [*]"),
    ],
    "unescaped characters in a URL": [
        (ALL, refused(400), "path: UTF-8", "query: UTF-8"),
        (ENVOY, refused(400), "path: /a#b"),
    ],
    "path": [
        *(
            (GATEWAY, {">target": new}, f"path: {old}")
            for old, new in _NORMALIZED.items()
        ),
        (GATEWAY, refused(400), "path: /a%00", "path: /a%2Fb", "path: /a%5Cb"),
    ],
    "an absolute URL in the request line": [
        (ALL, {">target": "/a?b"}, "path: absolute")
    ],
    "`Host`": [
        (PREFIX, {">host": "{instance}"}, "*"),
        (
            PREFIX,
            {"<location": "https://{instance}/a"},
            "redirect: https://{instance}/a",
        ),
    ],
    "HTTP/1.0 without `Host`": [
        (PROXY, {">host": "{instance}"}, "HTTP/1.0: without Host"),
        (SIDECAR, refused(400), "HTTP/1.0: without Host"),
        (
            GATEWAY,
            {">host": Present(), ">content-length": "0"},
            "HTTP/1.0: without Host",
        ),
    ],
    "another site's `Origin`": [
        (PROXY, refused(403), "request header: foreign Origin")
    ],
    "added request headers": [
        (
            ENVOY,
            {
                ">x-forwarded-proto": if_missing("http"),
                ">x-request-id": if_missing(Present()),
                ">x-envoy-attempt-count": Present(),
            },
            "*",
        ),
        (
            GATEWAY,
            {
                ">x-forwarded-proto": "http",
                ">x-request-id": Present(),
                ">x-forwarded-for": LOOPBACK,
                ">x-envoy-external-address": LOOPBACK,
                ">x-forwarded-prefix": None,
            },
            "*",
        ),
        (STRIP, {">x-forwarded-prefix": "{prefix}"}, "*"),
    ],
    "removed request headers": [
        (PROXY, without(">proxy-authorization", ">te"), "request header: *"),
        (ENVOY, without(">referer"), "request header: Referer with a fragment"),
        (ENVOY, without(">x-envoy-max-retries"), "request header: for Envoy"),
        (
            GATEWAY,
            without(">forwarded", ">x-real-ip", ">x-forwarded-host", ">api_key"),
            "request header: *",
        ),
    ],
    "`Expect: 100-continue`": [(ALL, without(">expect"), "1xx: Expect")],
    "`Upgrade` to a protocol other than WebSocket": [
        (ALL, without(">upgrade", ">connection"), "upgrade: offer *"),
        (ALL, without("<upgrade"), "upgrade: from Apache*", "upgrade: required"),
    ],
    "largest body that is retried": [
        (ALL, RETRIED, "retry: GET", "retry: 65536 bytes"),
        (ENVOY, RETRIED, "retry: chunks", "retry: 65537 bytes", "retry: 1048576 bytes"),
        (
            PROXY,
            BAD_RESPONSE,
            "retry: chunks",
            "retry: 65537 bytes",
            "retry: 104857? bytes",
        ),
        (ENVOY, refused(503, tries=1), "retry: 1048577 bytes"),
    ],
    "the instance disconnects without responding": [
        (PROXY, BAD_RESPONSE, "retry: POST"),
        (ENVOY, refused(503, tries=1), "retry: POST"),
    ],
    "statuses 102 and 103, and a 100 without `Expect`": [
        (ALL, without("<interim"), "1xx: 10*")
    ],
    "reason phrase": [
        (ENVOY, {"<reason": "OK"}, "status: 200*"),
        (ENVOY, {"<reason": Present()}, "status: 599 *"),
    ],
    "added response headers": [(ENVOY, {"<date": if_missing(Present())}, "*")],
    "`Location`": [
        (PROXY, {"<location": "http://{host}{prefix}/a"}, "redirect: //{address}/a"),
        (HTTPS, {"<location": "http://{host}/a"}, "redirect: https://{instance}/a"),
        (PREFIX, {"<location": "{prefix}/a"}, "redirect: 201", "redirect: 307"),
        (PREFIX, {"<location": "{prefix}/login?a=%2F#b"}, "redirect: /login*"),
        (
            PREFIX,
            {"<location": "http://{host}{prefix}/a"},
            "redirect: http://{instance}/a",
        ),
        (PREFIX, {"<location": "http://{host}{prefix}"}, "redirect: //{instance}"),
    ],
    "a cookie's `Path`": [
        (PREFIX, {"<set-cookie": prefixed}, "cookie: path", "cookie: path in *"),
        (
            PREFIX,
            {"<set-cookie": lambda one: f"{prefixed(one)}\n{one}"},
            "cookie: path, forwarded",
        ),
        (
            STRIP,
            {"<set-cookie": lambda one: f"{one}\n{prefixed(one)}"},
            "cookie: path*",
        ),
    ],
    "a cookie's `Secure`": [
        (
            HTTPS,
            {"<set-cookie": lambda one: f"{one}\n{one.removesuffix('; Secure')}"},
            "cookie: root",
        )
    ],
    "header names": [
        (ENVOY, {">spelling": "soapaction"}, "request header: spelling"),
        (ENVOY, {"<spelling": "soapaction"}, "response header: spelling"),
    ],
    "repeated headers": [
        *(
            (ENVOY, {f">{name.lower()}": joined}, f"request header: {name} twice")
            for name in ("Cache-Control", "Content-Type", "User-Agent")
        ),
        *(
            (ENVOY, {f"<{name.lower()}": joined}, f"response header: {name} twice")
            for name in ("Cache-Control", "Content-Type", "ETag", "Server")
        ),
    ],
    "hop-by-hop headers": [
        (
            ALL,
            without(
                ">keep-alive", ">proxy-connection", "<keep-alive", "<proxy-connection"
            ),
            "* header: hop-by-hop",
        ),
        (
            ALL,
            without(">connection", ">x-hop"),
            "request header: *",
            "framing: caller closes",
            "HTTP/1.0: keep-alive",
        ),
        (PROXY, without("<x-hop"), "response header: named in Connection"),
    ],
    "size of the headers": [
        (ALL, refused(431), "size: 130 headers up"),
        (ALL, BAD_RESPONSE, "size: 130 headers down"),
        (PROXY, refused(431), "size: line of 33 KiB up"),
        (PROXY, BAD_RESPONSE, "size: line of 33 KiB down"),
        (
            ENVOY,
            refused(431),
            "size: 120 headers up",
            "size: head of 62 KiB up",
            "size: head of 78 KiB up",
            "size: head of 84 KiB up",
        ),
        (ENVOY, BAD_RESPONSE, "size: 120 headers down", "size: head of 84 KiB down"),
    ],
    "chunking and `Content-Length`": [
        (
            ALL,
            {"<transfer-encoding": "chunked"},
            "framing: body until the close",
            "HTTP/1.0: unsized instance",
        ),
        (ALL, without("<transfer-encoding"), "HTTP/1.0: chunked response"),
        (PROXY, without("<transfer-encoding"), "method: HEAD chunked"),
        (ENVOY, {"<transfer-encoding": "chunked"}, "method: HEAD unsized"),
        (ENVOY, {">content-length": "0"}, "framing: POST without a length"),
        (ENVOY, without("<content-length"), "status: 204 with a length"),
    ],
    "`Transfer-Encoding: gzip`": [
        (ENVOY, refused(501), "compression: transfer coding up"),
        (ENVOY, BAD_RESPONSE, "compression: transfer coding down*"),
        (PROXY, refused(400, tries=1), "compression: transfer coding down, HTTP/1.0"),
    ],
    "trailers": [
        (ALL, without(">trailers", "<trailers"), "trailer: *"),
        (PROXY, without(">trailer", "<trailer"), "trailer: *"),
    ],
    "invalid headers, conflicting lengths": [
        (
            ALL,
            refused(400),
            "framing: *length* up",
            "request header: space in a name",
            "request header: control character",
        ),
        (
            ALL,
            BAD_RESPONSE,
            "framing: *length* down",
            "response header: space in a name",
        ),
        (ENVOY, BAD_RESPONSE, "response header: control character"),
    ],
    "two `Host` headers": [
        (PROXY, refused(400), "request header: Host twice"),
        (SIDECAR, refused(503), "request header: Host twice"),
        (GATEWAY, {">host": joined}, "request header: Host twice"),
        # These requests take the gateway's other route, which strips nothing.
        (
            STRIP,
            {">target": "{prefix}/", ">x-forwarded-prefix": None},
            "request header: Host twice",
            "HTTP/1.0: without Host",
        ),
    ],
}


def expected(way, row, direct):
    """Return the facts that a row must give on this way, from its direct ones."""
    facts = dict(direct)
    for entries in DIFFERENCES.values():
        for ways, changes, *patterns in entries:
            if way.name in ways and any(fnmatchcase(row, one) for one in patterns):
                if changes.get("<body") is ANY:
                    return changes
                for name, change in changes.items():
                    facts[name] = _changed(facts.get(name), change, way)
    return facts


def _changed(value, change, way):
    if callable(change):
        change = change(value)
    return change.replace("{prefix}", way.prefix) if isinstance(change, str) else change
