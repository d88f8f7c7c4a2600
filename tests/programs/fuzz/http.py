"""Bytes at a real server on loopback: it answers or hangs up, and never with a 500."""

import asyncio
import re
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from tests.support.api.harness import LOOPBACK, running

# So long nothing comes: the server waits for the rest of a request.
SILENT_S = 0.03
HANGS_UP_WITHIN_S = 30.0

_BODY = b'{"name":"web","host":"h","port":80,"service_id":"web-1"}'
_REPORT = b'{"service":"web","instance":"h:80","outcome":"error"}'
_LENGTH, _CHUNK = b"%d" % len(_BODY), b"%x\r\n%b\r\n0\r\n\r\n" % (len(_BODY), _BODY)


def _request(line: bytes, *headers: bytes, body: bytes = b"") -> bytes:
    head = (line + b" HTTP/1.1", b"Host: x", *headers, b"", body)
    return b"\r\n".join(head)


SAMPLES = (
    _request(b"POST /register", b"Content-Length: " + _LENGTH, body=_BODY),
    _request(b"POST /register", b"Transfer-Encoding: chunked", body=_CHUNK),
    _request(b"POST /heartbeat/web-1", b"Content-Length: 0"),
    _request(b"GET /services/web?tag=a&min_index=1", b'If-None-Match: W/"cafe-1"'),
    _request(b"GET /services/web") + _request(b"GET /route/web"),
    _request(b"GET /why?q=web", b"Authorization: Bearer x"),
    _request(b"DELETE /deregister/web-1", b"Expect: 100-continue"),
    _request(b"POST /report", b"Content-Length: %d" % len(_REPORT), body=_REPORT),
    _request(
        b"PUT /services/web/policy", b"If-Match: *", b"Content-Length: 2", body=b"{}"
    ),
    _request(b"GET /sd/prometheus?service=web&metadata.k=1"),
)
_LAST = _request(b"GET /health", b"Connection: close")
_FAILED = re.compile(rb"HTTP/1\.[01] 500 |Traceback")


def ask(port: int, data: bytes) -> None:
    """Send bytes, and a request that ends the connection; read all that comes."""
    with socket.create_connection((LOOPBACK, port), HANGS_UP_WITHIN_S) as wire:
        received = b""
        # It may hang up before it has read all.
        with suppress(ConnectionError):
            wire.sendall(data + _LAST)
            wire.settimeout(SILENT_S)
            try:
                while part := wire.recv(65_536):
                    received += part
            except TimeoutError:
                wire.settimeout(HANGS_UP_WITHIN_S)
                wire.shutdown(socket.SHUT_WR)
                while part := wire.recv(65_536):
                    received += part
    assert not _FAILED.search(received), received[:2_000]


@contextmanager
def serving() -> Iterator[int]:
    """Run a server in a thread, and return its port."""
    started, over = threading.Event(), threading.Event()
    ports: list[int] = []

    async def serve() -> None:
        async with running(request_deadline_s=0.05, body_within_s=0.2) as harness:
            ports.append(harness.port)
            started.set()
            await asyncio.to_thread(over.wait)

    thread = threading.Thread(target=asyncio.run, args=(serve(),), name="server")
    thread.start()
    try:
        assert started.wait(HANGS_UP_WITHIN_S)
        yield ports[0]
    finally:
        over.set()
        thread.join()
