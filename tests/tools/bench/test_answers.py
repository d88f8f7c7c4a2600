"""The benchmarks count only successes, and can read the answers of every peer."""

import gzip
import socket
from contextlib import ExitStack

import pytest

from bench.load.answers import body_of
from bench.load.sockets import NoLeader, RequestFailed, receive, receive_all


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


ELECTION = b'HTTP/1.1 503 \r\nContent-Length: 20\r\n\r\n{"code":"no_leader"}'
WRONG = b"HTTP/1.1 503 \r\nX-Registry-Code: overloaded\r\n\r\n"
FINE, SILENCE = b"HTTP/1.1 200 OK\r\n\r\n", b""


@pytest.mark.parametrize(
    ("wave", "failure"),
    [
        ((FINE, ELECTION), NoLeader),
        ((SILENCE, FINE), TimeoutError),
        ((ELECTION, SILENCE, WRONG), RequestFailed),
    ],
)
def test_a_stall_hides_no_wrong_answer(
    wave: tuple[bytes, ...], failure: type[Exception]
) -> None:
    with ExitStack() as stack:
        clients = []
        for answer in wave:
            server, client = map(stack.enter_context, socket.socketpair())
            server.sendall(answer)
            client.settimeout(0.01)
            clients.append(client)

        with pytest.raises(failure) as raised:
            receive_all(clients)
    assert raised.type is failure
