"""Clients that open streams, blocking queries or connections, and never close them.

A URL may hold a token, as in ``https://TOKEN@localhost:8500``. Each function blocks
until the replica refuses the client, or it has opened ``at_most`` connections. A
replica does not refuse idle or silent connections: it closes older ones. The leaking
process needs a file descriptor for each connection.
"""

import select
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from urllib.parse import urlsplit

from bench.launchers.http import ask, login_of

ANSWER_WITHIN_S = 30.0
# A blocking query that is not refused in this time counts as waiting.
REFUSED_WITHIN_S = 0.05
AT_ONCE = 16


class Leak:
    """The leaked connections. The end of a ``with`` block closes them."""

    def __init__(self):
        self.sockets = []
        # The response or the error that has ended the leak; empty if there was none.
        self.refusal = ""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        while self.sockets:
            self.sockets.pop().close()

    def closed_by_replica(self):
        """Return how many connections the replica has closed. It needs Linux."""
        poll = select.poll()
        for one in self.sockets:
            poll.register(one, select.POLLRDHUP)
        return len(poll.poll(0))


def leak_streams(url, service, at_most):
    return _leak(url, at_most, f"/events?service={service}")


def leak_blocking_queries(url, service, at_most):
    """The service must exist. Its next change answers the queries."""
    path = f"/services/{service}"
    index = ask(url, path).index
    return _leak(url, at_most, f"{path}?index={index}&wait=600s", is_held=True)


def leak_idle_connections(url, service, at_most):
    """Each connection reads the list of an existing service once."""
    return _leak(url, at_most, f"/services/{service}")


def leak_silent_connections(url, at_most, *, shakes_hands=True):
    """No connection sends a request; without ``shakes_hands``, not even TLS's hello."""
    return _leak(url if shakes_hands else url.replace("https:", "http:"), at_most, "")


def _leak(url, at_most, path, *, is_held=False):
    parts, leak = urlsplit(url), Leak()
    tls = ssl.create_default_context() if parts.scheme == "https" else None
    login = "".join(f"{name}: {value}\r\n" for name, value in login_of(url).items())
    request = f"GET {path} HTTP/1.1\r\nHost: localhost\r\n{login}\r\n".encode()

    def open_one(_):
        try:
            one = socket.create_connection(("127.0.0.1", parts.port), ANSWER_WITHIN_S)
            one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if tls is not None:
                one = tls.wrap_socket(one, server_hostname=parts.hostname)
            leak.sockets.append(one)
            if not path:
                return ""
            one.sendall(request)
            if is_held:
                one.settimeout(REFUSED_WITHIN_S)
                with suppress(TimeoutError):
                    return _refusal(one)
                return ""
            return _refusal(one)
        except OSError as error:
            return repr(error)

    with ThreadPoolExecutor(AT_ONCE) as threads:
        while (left := at_most - len(leak.sockets)) and not leak.refusal:
            refusals = list(threads.map(open_one, range(min(left, AT_ONCE))))
            leak.refusal = max(refusals, key=len)
    return leak


def _refusal(one):
    response = one.recv(65_536)
    if response.startswith(b"HTTP/1.1 200"):
        return ""
    if response.endswith(b"\r\n\r\n"):
        response += one.recv(65_536)
    return response.decode() or "closed without a response"
