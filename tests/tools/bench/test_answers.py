"""The benchmarks count only successes, and can read the answers of every peer."""

import gzip
import socket

import pytest

from bench.load.answers import body_of
from bench.load.sockets import RequestFailed, receive


def test_body_is_joined_from_chunks_and_decompressed() -> None:
    packed = gzip.compress(b"[1, 2]")
    chunks = [b"%x\r\n%s\r\n" % (len(c), c) for c in (packed[:5], packed[5:], b"")]
    head = b"HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nTransfer-Encoding: chunked"

    assert body_of(head + b"\r\n\r\n" + b"".join(chunks)) == b"[1, 2]"


def test_refusal_fails_the_measurement() -> None:
    server, client = socket.socketpair()
    with server, client:
        server.sendall(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n")

        with pytest.raises(RequestFailed, match="403"):
            receive(client)
