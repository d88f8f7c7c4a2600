"""The exchanges: a request, and the response to each try.

`{host}` is the `Host` that the caller sends, and `{instance}` the one that arrives.
`{address}` is the instance's own.
"""

import gzip
import random

from tests.clients.exchanges.wire import (
    CHUNKED,
    CLOSE,
    chunks,
    message,
    request,
    response,
)

KIB, MIB = 1024, 1024**2
NOISE = random.Random(1).randbytes(2 * MIB).decode("latin-1")
GZIP = gzip.compress(b"text " * 1_000, mtime=0).decode("latin-1")
UTF_8 = "ü€".encode().decode("latin-1")
DATE = "Wed, 21 Oct 2015 07:28:00 GMT"
PARTS = "--b\r\nContent-Range: bytes 0-0/9\r\n\r\na\r\n--b--\r\n"
TRAILED = chunks("a", end="0\r\nx-sum: 1\r\n\r\n")
# The instance closes the connection instead of a response.
HANG_UP = ""


def sends(line, *headers, **more):
    return request(line, *headers, **more), response()


def gets(status, *headers, **more):
    return request(), response(status, *headers, **more)


def many(count, size=1):
    return [f"X-{number}: {'x' * size}" for number in range(count)]


def offer(protocol, *more):
    return "Connection: Upgrade", f"Upgrade: {protocol}", *more


def interim(*heads):
    return request(), "".join(response(*one, body=None) for one in heads) + response()


_METHODS = """GET POST PUT PATCH DELETE OPTIONS TRACE QUERY PURGE SEARCH LINK PROPFIND
    PROPPATCH MKCOL COPY MOVE LOCK UNLOCK REPORT MKCALENDAR ACL VERSION-CONTROL BAN LIST
    get"""
METHODS = {
    name: sends(f"{name} /a", "Content-Type: text/plain", body="body")
    for name in _METHODS.split()
} | {
    "HEAD": (request("HEAD /"), response("200 OK", "Content-Length: 9", body=None)),
    "HEAD chunked": (request("HEAD /"), response("200 OK", CHUNKED, body=None)),
    "HEAD unsized": (request("HEAD /"), response(body=None)),
    "QUERY without a type": sends("QUERY /", body="body"),
    "OPTIONS *": sends("OPTIONS *"),
    "CONNECT": (request("CONNECT {address}"), response("501 Not Implemented")),
}

_PATHS = r"""/ /a/ /A/b.c /a%20b /a+b /%C3%BC /%c3%bc /%41%7E /a%25b /a%252Fb /a%3Fb%23
    /a%2Fb /a%5Cb /a\b /a//b //a /a/./b /a/../b /a/%2e%2e/b /a/..;/b /a..b/...
    /a;v=1/b;jsessionid=2 /@a:b,c=d /Items('a')/$value /a[0]* /a|b /{a} /%zz /a%00 /%FF
    /a#b /-/ready /.well-known"""
PATHS = {path: sends(f"GET {path}") for path in _PATHS.split()} | {
    "UTF-8": sends(f"GET /{UTF_8}"),
    "absolute": sends("GET http://{host}/a?b"),
}

_QUERIES = r"""? ?? ?a ?a=&=b&& ?b=2&a=1&b=1 ?a=%20+%2B ?a=%2F%5C%00 ?a=1;b=2 ?a[]=1
    ?a={"b":1}|^\ ?to=http://b//c/../d ?a=/..;/ ?a=100%"""
QUERIES = {query: sends(f"GET /a{query}") for query in _QUERIES.split()} | {
    "at the root": sends("GET /?a=1"),
    "UTF-8": sends(f"GET /?a={UTF_8}"),
}

_BOTH_WAYS = {
    "empty": ["X-Empty:"],
    "repeated": ["X-A: 2", "X-B: 0", "X-A: 1"],
    "spelling": ['SOAPAction: "urn:a"'],
    "spaces": ["X-A: \t a  \tb "],
    "Latin-1": ["X-Name: M\xfcller"],
    "UTF-8": [f"X-Name: {UTF_8}"],
    "underscore": ["api_key: 1"],
    "punctuation": ["x.a!#$%&'*+^`|~: 1"],
    "Content-Type twice": ["Content-Type: text/plain", "Content-Type: text/html"],
    "Cache-Control twice": ["Cache-Control: no-cache", "Cache-Control: no-store"],
    "Via": ["Via: 1.1 cache"],
    "X-Request-Id": ["X-Request-Id: 1"],
    "hop-by-hop": ["Keep-Alive: timeout=5", "Proxy-Connection: keep-alive"],
    "named in Connection": ["Connection: X-Hop", "X-Hop: 1"],
    "space in a name": ["X A: 1"],
    "control character": ["X-A: a\x01b"],
}
_IN_REQUESTS = {
    "Authorization": ["Authorization: Bearer of-the-caller"],
    "Proxy-Authorization": ["Proxy-Authorization: Basic YTpi"],
    "User-Agent twice": ["User-Agent: a", "User-Agent: b"],
    "Host twice": ["Host: {host}"],
    "Accept": ["Accept: text/*;q=0.5, */*", "Accept-Language: de"],
    "tracing": [f"traceparent: 00-{'1' * 32}-{'2' * 16}-01", "X-B3-Sampled: 1"],
    "routing key": ["X-Registry-Key: \xff"],
    "Destination": ["Destination: http://{host}/b"],
    "Referer": ["Referer: https://example.com/a?b"],
    "Referer with a fragment": ["Referer: https://example.com/#a"],
    "own Origin": ["Origin: http://{host}"],
    "foreign Origin": ["Origin: https://example.com"],
    "X-Forwarded-For": ["X-Forwarded-For: 192.0.2.1", "X-Forwarded-Proto: https"],
    "Forwarded": ["Forwarded: for=192.0.2.1", "X-Real-IP: 192.0.2.1"],
    "X-Forwarded-Prefix": ["X-Forwarded-Prefix: /a", "X-Forwarded-Host: a"],
    "for Envoy": ["X-Envoy-Max-Retries: 1"],
    "TE": ["TE: trailers", "Connection: TE"],
}
_IN_RESPONSES = {
    "Server": ["Server: shop"],
    "Date": [f"Date: {DATE}"],
    "Server twice": ["Server: a", "Server: b"],
    "ETag twice": ['ETag: "a"', 'ETag: "a"'],
    "challenges": ['WWW-Authenticate: Basic realm="a"', "WWW-Authenticate: Bearer"],
    "CORS": ["Access-Control-Allow-Origin: *", "Vary: Origin"],
    "links": [
        "Link: </a?page=2>; rel=next",
        "Content-Location: /a",
        "Refresh: 1; url=/a",
    ],
}
REQUEST_HEADERS = {
    name: sends("POST /", *lines, body="body")
    for name, lines in (_BOTH_WAYS | _IN_REQUESTS).items()
}
RESPONSE_HEADERS = {
    name: (request("POST /", body=""), response("200 OK", *lines))
    for name, lines in (_BOTH_WAYS | _IN_RESPONSES).items()
}

_STATUSES = """201 Created,207 Multi-Status,400 Bad Request,401 Unauthorized,\
404 Not Found,429 Too Many Requests,500 Internal Server Error,502 Bad Gateway,\
503 Service Unavailable,504 Gateway Timeout,200 Fine,200,599 Unknown,999 Unknown"""
STATUSES = {one: gets(one) for one in _STATUSES.split(",")} | {
    "204": gets("204 No Content", body=None),
    "204 with a length": gets("204 No Content", body=""),
    "205": gets("205 Reset Content", body=""),
    "304": (
        request("GET /", 'If-None-Match: W/"a"', f"If-Modified-Since: {DATE}"),
        response("304 Not Modified", 'ETag: W/"a"', body=None),
    ),
    "304 with a length": gets("304 Not Modified", "Content-Length: 9", body=None),
}

_COOKIES = {
    "no path": f'a="b c"; Expires={DATE}; HttpOnly; SameSite=Lax',
    "root": "__Host-a=1; Path=/; Secure",
    "path": "a=1; Path=/app; HttpOnly",
    "path in lower case": "a=1;path=/app/",
    "named Path": "Path=/app",
    "domain": "a=1; Domain=example.com",
}
COOKIES = {
    name: gets("200 OK", f"Set-Cookie: {one}") for name, one in _COOKIES.items()
} | {
    "several": gets("200 OK", "Set-Cookie: b=1; Path=/", "Set-Cookie: a=; Max-Age=0"),
    "path, forwarded": (
        request("GET /", "X-Forwarded-For: 192.0.2.1"),
        response("200 OK", "Set-Cookie: a=1; Path=/app"),
    ),
    "sent": sends("GET /", 'Cookie: b=1; a="2";b={"c": 3}; d'),
    "sent twice": sends("GET /", "Cookie: b=1", "Cookie: a=2"),
}

_LOCATIONS = """/login?a=%2F#b next ?page=2 http://{instance}/a //{instance}
    https://{instance}/a //{address}/a //example.com/a https://example.com/ app://done"""
REDIRECTS = {to: gets("302 Found", f"Location: {to}") for to in _LOCATIONS.split()} | {
    status[:3]: (request("POST /", body="a"), response(status, "Location: /a"))
    for status in ("201 Created", "307 Temporary Redirect")
}

_PART = message("--b", "Content-Type: a/b", "Content-Type: a/b", "Upgrade: h2c")
FRAMING = {
    "POST without a length": sends("POST /"),
    "DELETE without a length": sends("DELETE /"),
    "empty GET": sends("GET /", body=""),
    "chunked request": sends("POST /", CHUNKED, body=chunks("a", "0\r\n\r\n")),
    "chunked GET": sends("GET /", CHUNKED, body=chunks("a")),
    "no chunks up": sends("POST /", CHUNKED, body=chunks()),
    "no chunks down": gets("200 OK", CHUNKED, body=chunks()),
    "extension up": sends("POST /", CHUNKED, body="01;a=b\r\na\r\n" + chunks()),
    "extension down": gets("200 OK", CHUNKED, body="01;a=b\r\na\r\n" + chunks()),
    "request as a body": sends("POST /", body=message("GET / HTTP/1.1", "Host: a")),
    "headers as a body": sends("POST /", "Content-Type: a/b", body=_PART * 5_000),
    "headers in chunks": sends("POST /", CHUNKED, body=chunks(_PART, _PART)),
    "empty line after the body": (request("POST /", body="a") + "\r\n", response()),
    "caller closes": sends("GET /", CLOSE),
    "instance closes": gets("200 OK", CLOSE),
    "body until the close": (request(), response("200 OK", CLOSE, body=None) + "abc"),
    "two lengths up": sends(
        "POST /", "Content-Length: 2", "Content-Length: 1", body="ab"
    ),
    "length and chunks up": sends(
        "POST /", "Content-Length: 1", CHUNKED, body=chunks("a")
    ),
    "two lengths down": (
        request("POST /", body=""),
        response("200 OK", "Content-Length: 2", "Content-Length: 1"),
    ),
    "length and chunks down": (
        request("POST /", body=""),
        response("200 OK", "Content-Length: 1", CHUNKED, body=chunks("a")),
    ),
}

_OLD = request(version="1.0")
HTTP_1_0 = {
    "GET": (_OLD, response()),
    "POST": sends("POST /", body="body", version="1.0"),
    "keep-alive": sends("GET /", "Connection: keep-alive", version="1.0"),
    "without Host": (message("OPTIONS / HTTP/1.0"), response()),
    "chunked response": (_OLD, response("200 OK", CHUNKED, body=chunks("a", "b"))),
    "instance": gets("200 OK", version="1.0"),
    "unsized instance": (request(), response(body=None, version="1.0") + "abc"),
}

INTERIM = {
    "100 unasked": interim(["100 Continue"]),
    "102": interim(["102 Processing"], ["102 Processing"]),
    "103": interim(["103 Early Hints", "Link: </a.css>"]),
    "Expect": sends("PUT /", "Expect: 100-continue", body="body"),
}

TRAILERS = {
    "up": sends("PUT /", CHUNKED, "Trailer: x-sum", body=TRAILED),
    "down": gets("200 OK", CHUNKED, "Trailer: x-sum", body=TRAILED),
    "inside S3's body": sends("PUT /", "Content-Encoding: aws-chunked", body=TRAILED),
}

_PARTIAL = "206 Partial Content"
RANGES = {
    "one": (
        request("GET /", "Range: bytes=1-2", 'If-Range: "a"'),
        response(_PARTIAL, "Content-Range: bytes 1-2/9", "Accept-Ranges: bytes"),
    ),
    "several": (
        request("GET /", "Range: bytes=0-0,-1"),
        response(
            _PARTIAL, "Content-Type: multipart/byteranges; boundary=b", body=PARTS
        ),
    ),
    "ignored": sends("GET /", "Range: bytes=1-"),
    "beyond the end": (
        request("GET /", "Range: bytes=99-"),
        response("416 Range Not Satisfiable", "Content-Range: bytes */9"),
    ),
    "upload": sends("PUT /", "Content-Range: bytes 2-3/9", body="ab"),
}

_CODED = "Transfer-Encoding: gzip, chunked"
COMPRESSION = {
    **{
        name: (
            request("POST /", f"Content-Encoding: {name}", body=GZIP),
            response("200 OK", f"Content-Encoding: {name}", body=GZIP),
        )
        for name in ("gzip", "deflate", "br", "zstd")
    },
    "chunked": gets("200 OK", "Content-Encoding: gzip", CHUNKED, body=chunks(*GZIP)),
    "only offered": (
        request("GET /", "Accept-Encoding: gzip, br"),
        response("200 OK", "Content-Type: text/html", body="text " * 1_000),
    ),
    "transfer coding up": sends("POST /", _CODED, body=chunks(GZIP)),
    "transfer coding down, HTTP/1.0": (
        request("POST /", body="", version="1.0"),
        response("200 OK", _CODED, body=chunks(GZIP)),
    ),
    "transfer coding down": (
        request("POST /", body=""),
        response("200 OK", _CODED, body=chunks(GZIP)),
    ),
}

UPGRADES = {
    **{
        f"offer of {name}{kind}": sends(line, *offer(name, *more), body=body)
        for name in ("h2c", "TLS/1.2", "tcp", "SPDY/3.1", "webtransport")
        for kind, line, more, body in (
            ("", "GET /", (), None),
            (" with a body", "POST /", (), "body"),
            (" with chunks", "POST /", (CHUNKED,), chunks(NOISE[: 200 * KIB])),
        )
    },
    "offer without Connection": sends("GET /", "Upgrade: websocket"),
    "from Apache": gets("200 OK", *offer("h2,h2c")),
    "from Apache, chunked": gets("200 OK", *offer("h2", CHUNKED), body=chunks("a")),
    "required": gets("426 Upgrade Required", *offer("websocket")),
    "refused WebSocket": (
        request("GET /", *offer("websocket")),
        response("403 Forbidden"),
    ),
    "refused WebSocket, chunked": (
        request("GET /", *offer("websocket")),
        response("403 Forbidden", CHUNKED, body=chunks("no")),
    ),
}

_HEADS = {
    "90 headers": many(90),
    "120 headers": many(120),
    "130 headers": many(130),
    "line of 31 KiB": many(1, 31 * KIB),
    "line of 33 KiB": many(1, 33 * KIB),
    "head of 58 KiB": many(2, 29 * KIB),
    "head of 62 KiB": many(2, 31 * KIB),
    "head of 78 KiB": many(3, 26 * KIB),
    "head of 84 KiB": many(3, 28 * KIB),
}
_SIZES = (0, 1, 32 * KIB + 1, 64 * KIB, 64 * KIB + 1, 2 * MIB)
_CHUNKS = {"tiny chunks": chunks(*NOISE[:5_000]), "huge chunk": chunks(NOISE)}
SIZES = {
    **{
        f"{size} bytes": (
            request("PUT /", body=NOISE[:size]),
            response(body=NOISE[:size]),
        )
        for size in _SIZES
    },
    **{
        name: (
            request("PUT /", CHUNKED, body=one),
            response("200 OK", CHUNKED, body=one),
        )
        for name, one in _CHUNKS.items()
    },
    **{f"{name} up": sends("GET /", *lines) for name, lines in _HEADS.items()},
    **{
        f"{name} down": (request("POST /", body=""), response("200 OK", *lines))
        for name, lines in _HEADS.items()
    },
    "URL of 31 KiB": sends(f"GET /{'a' * 15 * KIB}?{'b' * 16 * KIB}"),
}

RETRIES = {
    "POST": (request("POST /", body="body"), HANG_UP),
    "GET": (request(), HANG_UP, response()),
    "chunks": (request("GET /", CHUNKED, body=chunks("a")), HANG_UP, response()),
    **{
        f"{size} bytes": (request(body=NOISE[:size]), HANG_UP, response())
        for size in (64 * KIB, 64 * KIB + 1, MIB, MIB + 1)
    },
}

TABLE = {
    "method": METHODS,
    "path": PATHS,
    "query": QUERIES,
    "request header": REQUEST_HEADERS,
    "response header": RESPONSE_HEADERS,
    "status": STATUSES,
    "cookie": COOKIES,
    "redirect": REDIRECTS,
    "framing": FRAMING,
    "HTTP/1.0": HTTP_1_0,
    "1xx": INTERIM,
    "trailer": TRAILERS,
    "range": RANGES,
    "compression": COMPRESSION,
    "upgrade": UPGRADES,
    "size": SIZES,
    "retry": RETRIES,
}
