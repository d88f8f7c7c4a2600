"""Blocking connections to a server, with TLS if its URL says so."""

import select
import socket
import ssl
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import cache
from ipaddress import IPv4Address
from urllib.parse import urlsplit

from bench.launchers.ports import LOOPBACK
from bench.load.answers import finished, lacks_leader
from registry.client.authorities import ca_file
from registry.support.outbound import client_tls

ANSWER_S = 30.0
# More than a TLS record, so a read leaves nothing behind that epoll cannot see.
CHUNK_BYTES = 64 * 1024
LOOK_EVERY_S = 0.001
LOOKED_AT_ONCE = 100
# Given the choice, Consul agrees on a curve that costs it 20 ms for each handshake.
CURVE = "prime256v1"
FIRST_CLIENT = IPv4Address("127.64.0.1")

# For the servers that the benchmark starts.
_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
_TLS.check_hostname = False
_TLS.verify_mode = ssl.CERT_NONE
_TLS.set_ecdh_curve(CURVE)


class RequestFailed(Exception):
    """A server refused a request or did not answer it."""


class NoLeader(RequestFailed):
    """A replica did not reach a leader in time."""


def connect(
    url: str, timeout_s: float = ANSWER_S, client: int | None = None
) -> socket.socket:
    """Open a connection, including its TLS handshake.

    Each ``client`` has its own source address, if the server is on Linux's loopback.
    """
    parts = urlsplit(url)
    source = None
    if client is not None and sys.platform == "linux" and parts.hostname == LOOPBACK:
        source = (str(FIRST_CLIENT + client), 0)
    address = (parts.hostname, parts.port or 80)
    sock = socket.create_connection(address, timeout_s, source)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if is_verified(url):
        return _verifying().wrap_socket(sock, server_hostname=parts.hostname)
    return _TLS.wrap_socket(sock) if parts.scheme == "https" else sock


def is_verified(url: str) -> bool:
    """Whether the server must prove its name, before it gets the user's token."""
    parts = urlsplit(url)
    return parts.scheme == "https" and parts.hostname != LOOPBACK


@cache
def _verifying() -> ssl.SSLContext:
    return client_tls.verifying(ca_file())


@contextmanager
def connected(urls: Sequence[str], count: int) -> Iterator[list[socket.socket]]:
    """Open ``count`` connections, spread over the servers."""
    with ExitStack() as stack:
        yield [stack.enter_context(connect(urls[n % len(urls)])) for n in range(count)]


def receive(sock: socket.socket) -> bytes:
    """Return the next answer, with its head. Raises RequestFailed unless it is 2xx."""
    data = b""
    while (is_success := finished(data)) is None:
        more = sock.recv(CHUNK_BYTES)
        if not more:
            raise RequestFailed("closed a connection")
        data += more
    if not is_success:
        failure = NoLeader if lacks_leader(data) else RequestFailed
        raise failure(f"answered {data[:600]!r}")
    return data


def receive_all(sockets: Sequence[socket.socket]) -> list[bytes]:
    """``receive`` from each. An election or a time-out hides no wrong answer."""
    answers, stalls = [], []
    for sock in sockets:
        try:
            answers.append(receive(sock))
        except (NoLeader, TimeoutError) as error:
            stalls.append(error)
            if isinstance(error, TimeoutError):  # The others have had their time, too.
                for other in sockets:
                    other.settimeout(LOOK_EVERY_S)
    if stalls:
        raise stalls[0]
    return answers


def wait_readable(sockets: Sequence[socket.socket]) -> None:
    """Wait until all sockets have data, without reading it. Raises RequestFailed.

    This never blocks on a socket, so a server does not pay for waking this process.
    """
    until_s = time.monotonic() + ANSWER_S
    for start in range(0, len(sockets), LOOKED_AT_ONCE):
        group, poll = sockets[start : start + LOOKED_AT_ONCE], select.poll()
        for sock in group:
            poll.register(sock, select.POLLIN)
        while len(poll.poll(0)) < len(group):
            if time.monotonic() > until_s:
                raise RequestFailed("left requests unanswered")
            time.sleep(LOOK_EVERY_S)


def ask_all(
    urls: str | Sequence[str], requests: Sequence[bytes], at_once: int = 32
) -> list[bytes]:
    """Return the answers in the order of the requests. Raises like ``receive``."""
    answers, servers = [], [urls] if isinstance(urls, str) else urls
    with connected(servers, min(at_once, len(requests))) as sockets:
        for start in range(0, len(requests), at_once):
            wave = list(zip(sockets, requests[start : start + at_once], strict=False))
            for sock, request in wave:
                sock.sendall(request)
            answers += receive_all(sockets[: len(wave)])
    return answers


def ask(url: str, request: bytes) -> bytes:
    """Return the answer to one request. Raises like ``receive``."""
    return ask_all(url, [request])[0]


def try_ask(url: str, request: bytes) -> bytes | None:
    """Return the answer to one request, or None if it failed."""
    try:
        return ask(url, request)
    except OSError, RequestFailed:
        return None
