"""What servers answer, from the usual to the broken.

`<port>` stands for the checked port, and `<other>` for a second port of the same
server. Each URL names one of the two, so that no probe leaves the test's own sockets.
"""

import gzip
import zlib

KIB = 1024
LENGTH = b"Content-Length: "
CODING = b"Transfer-Encoding: "


def answer(status, *headers, body=b"ok"):
    return unframed(status, *headers, LENGTH + b"%d" % len(body), body=body)


def unframed(status, *headers, body=b"ok"):
    return b"\r\n".join((b"HTTP/1.1 %d Fine" % status, *headers, b"", body))


def redirect(status, location):
    return answer(status, b"Location: " + location)


OK = answer(200)
STATUSES = (
    *(0, 99, 100, 101, 102, 103, 199, 200, 201, 204, 205, 299, 300, 301, 304),
    *(400, 401, 403, 404, 421, 429, 500, 503, 600, 999),
)
# fmt: off
LOCATIONS = (
    b"/next", b"next", b"../a/./b", b"?q=1", b"#part", b"", b"/health", b"/a b",
    b"/caf\xc3\xa9", b"/caf\xe9", b"/%zz%2F%0d%0a", b"  /next \t", b"/a\r\n b",
    b"/a\tb", b"/a\x01b", b"/a?b=c d#e", b"/one\r\nLocation: /two",
    b"\r\nLocation: /two", b"/" + b"x" * 7000, b"http://[", b"mailto:a@web.test",
    b"ftp://web.test:<port>/", b"//web.test:<port>", b"HTTP://WEB.TEST:<port>/",
    b"http://web.test:99999/", b"http://web.test:x/",
    *(
        b"%s://%s:%s/next" % (scheme, host, port)
        for scheme in (b"http", b"https")
        for port in (b"<port>", b"<other>")
        for host in (
            b"127.0.0.1", b"127.0.0.2", b"127.0.0.3", b"127.0.0.4", b"127.0.0.9",
            b"[::1]", b"[::ffff:127.0.0.9]", b"127.9", b"2130706441", b"0x7f000009",
            b"127.0.0.9.", b"127.0.0.9~", b"localhost", b"web.test", b"web.test.",
            b"web.test..", b"denied.test", b"unknown.test", b"silent.test",
            b"b\xc3\xbccher.test", b"a..test", b"me:secret@web.test",
            b":secret@web.test", b":secret@127.0.0.1", b"@127.0.0.1",
        )
    ),
)
_FIRST_LINES = (
    b"HTTP/1.0 %d OK", b"HTTP/1.1 %d", b"HTTP/1.1 %d ", b"HTTP/1.1  %d OK",
    b"HTTP/1.1 %dOK", b"HTTP/1.1\t%d OK", b"HTTP/2.0 %d OK", b"HTTP/2 %d",
    b"HTTP/0.9 %d OK", b"HTTP/1.2 %d OK", b"http/1.1 %d OK", b"ICY %d OK",
    b"RTSP/1.0 %d OK", b"ICE/1.0 %d OK", b"\r\nHTTP/1.1 %d OK", b" HTTP/1.1 %d OK",
    b"\xef\xbb\xbfHTTP/1.1 %d OK", b"HTTP/1.1 %d0 OK", b"HTTP/1.1 %d.1 OK",
    b"HTTP/1.1 %d tr\xe8s bien", b"HTTP/1.1 %d a\x01b", b"HTTP/1.1 %d a\0b",
    b"HTTP/1.1 %d OK\r", b"HTTP/1.0 %d OK\r\nConnection: keep-alive",
    b"HTTP/1.1 %d " + b"x" * 8190, b"HTTP/1.1 %d " + b"x" * 8191,
)
HEADERS = (
    b"Connection: close", b"connection: Keep-Alive, CLOSE", b"Connection: keep-alive",
    b"Proxy-Connection: close", b"Keep-Alive: timeout=1, max=1", b"Set-Cookie: a=b",
    b"Upgrade: h2,h2c\r\nConnection: Upgrade", b"Upgrade: websocket",
    b"Upgrade: h2\r\nConnection: Upgrade, close", b"A: b\r\n c", b"A:\r\n\tc", b" A: b",
    b"A:", b"A:b", b"A : b", b"A b: c", b": b", b"no colon", b"A(b): c", b"\xe4: b",
    b"A: \xff", b"A: \x01\x7f", b"A: b\0c", b"A: b\rc", b"A: b\nC: d",
    b"Server: a\r\nServer: b", b"Sec-WebSocket-Key1: a", b"Content-Encoding: br",
    b"Content-Encoding: gzip", b"Content-Encoding: \xff", b"Content-Type: \xff;;=",
    b"Location: /next", LENGTH + b"2", LENGTH + b"3", CODING + b"chunked",
    CODING + b"identity",
    *(b"A: " + b"x" * size for size in (8189, 8190, 64 * KIB - 1, 64 * KIB)),
    *(b"x" * size + b": b" for size in (8000, 8191, 65 * KIB)),
    *(b"\r\n".join([b"A: b"] * count) for count in (127, 128, 2000)),
    *(b"\r\n".join([b"A: " + b"x" * size] * 20) for size in (8000, 60_000)),
)
_LENGTHS = (
    b"0", b"1", b"3", b"02", b"2 ", b"2\t", b"+2", b"-1", b"2, 2", b"", b"two",
    b"70000", b"9" * 30, b"%d" % (2**64 - 1),
)
_CODINGS = (b"Chunked", b"gzip, chunked", b"chunked, gzip", b"chunked, chunked", b"")
_CHUNKS = (
    b"2\r\nok\r\n0\r\n\r\n", b"0\r\n\r\n", b"2;a=b\r\nok\r\n0;c\r\n\r\n",
    b"2  \r\nok\r\n0\r\n\r\n", b"2\nok\n0\n\n", b"2\r\nok\r\n0\r\nA: b\r\n\r\n",
    b"2\r\nok\r\n0\r\nContent-Encoding: gzip\r\nLocation: /next\r\n\r\n",
    b"2\r\nok\r\n0\r\n", b"2\r\nok\r\n", b"2\r\nok0\r\n\r\n", b"1\r\nok\r\n0\r\n\r\n",
    b"ok", b"0x2\r\nok\r\n0\r\n\r\n", b"f" * 20 + b"\r\nok",
    b"0\r\n" + b"A: b\r\n" * 200 + b"\r\n", b"0\r\nA: " + b"x" * 9000 + b"\r\n\r\n",
    b"1\r\nx\r\n" * 3000 + b"0\r\n\r\n",
    b"10001\r\n" + b"x" * 0x10001 + b"\r\n0\r\n\r\n",
    b"1;" + b"x" * 1100 * KIB + b"\r\nx\r\n0\r\n\r\n",
)
_TYPES = (
    b"text/plain; charset=ISO-8859-1", b'text/html;CHARSET="latin1"; a=b',
    b"text/plain; charset = latin1", b"charset=latin1", b"a/b; xcharset=latin1",
    b"a/b; charset=latin1\r\nContent-Type: a/b", b"a/b; charset=rot13",
)
NO_HTTP = (b"", b"\r\n", b"H", b"ok\n", b"SSH-2.0-OpenSSH\r\n", b"\0\0\0\4\0\0\0\0\0")
# fmt: on
_TEXT = "the database of the café is down"


def _short(text):
    return repr(text) if len(text) < 60 else f"{text[:20]!r} of {len(text)} bytes"


def odd_answers(status):
    """Yield a name and the bytes of each odd answer with this status."""
    usual = answer(status)
    for line in _FIRST_LINES:
        yield f"line {_short(line)}", line % status + usual[usual.index(b"\r") :]
    for header in HEADERS:
        yield f"header {_short(header)}", answer(status, header)
    for length in _LENGTHS:
        yield f"length {length}", unframed(status, LENGTH + length)
    for coding in _CODINGS:
        yield f"coding {coding}", unframed(status, CODING + coding, body=_CHUNKS[0])
    for body in _CHUNKS:
        yield f"chunks {_short(body)}", unframed(status, CODING + b"chunked", body=body)
    for size in (0, 2, 64 * KIB, 64 * KIB + 1, 1100 * KIB):
        yield f"body of {size}", answer(status, body=b"x" * size)
        yield f"unframed body of {size}", unframed(status, body=b"x" * size)
    for rest in (b"\r\n", b"\n", b"\0", b"more", b"HTTP/1.1 5", answer(500), OK):
        yield f"then {rest}", usual + rest
        yield f"close, then {rest}", answer(status, b"Connection: close") + rest
    for interim, count in ((100, 1), (102, 2), (103, 8), (103, 9), (199, 1)):
        heads = unframed(interim, b"Content-Encoding: gzip", body=b"") * count
        yield f"{count} of {interim}", heads + usual
    for kind in _TYPES:
        body = _TEXT.encode("latin1")
        yield f"type {kind}", answer(status, b"Content-Type: " + kind, body=body)
    for header, body in (
        (b"Content-Type: a/b; charset=utf-16", _TEXT.encode("utf-16")),
        (b"content-encoding: GZIP ", gzip.compress(_TEXT.encode() * 999, mtime=0)),
        (b"Content-Encoding: deflate", zlib.compress(_TEXT.encode())),
        (b"Content-Type: image/png", bytes(range(256))),
    ):
        yield f"text {header}", answer(status, header, body=body)
    for size in (12, 19, len(usual) - 4, len(usual) - 2):
        yield f"first {size} bytes", usual[:size]
    yield "bare LF", usual.replace(b"\r\n", b"\n")
    yield "bare CR", usual.replace(b"\r\n", b"\r")
    yield "echo", b"HTTP/1.1 %d OK\n\nok\n" % status
    yield "endless header", usual[:19] + b"A: " + b"x" * 100 * KIB
    yield "endless empty lines", b"\r\n" * 600 * KIB


def answers_of_each_status():
    upgrade = b"Upgrade: websocket\r\nConnection: upgrade"
    for status in STATUSES:
        for name, data in {
            "body": answer(status),
            "head": unframed(status, body=b""),
            "only a length": answer(status)[:-2],
            "only a coding": unframed(status, CODING + b"chunked", body=b""),
            "chunks": unframed(status, CODING + b"chunked", body=b"0\r\n\r\n"),
            "upgrade": answer(status, upgrade),
        }.items():
            yield (
                f"{status} with {name}",
                data.replace(b" %d " % status, b" %03d " % status),
            )
