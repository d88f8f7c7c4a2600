"""One HTTP request to one replica, without an event loop and without aiohttp.

This is for programs that send one request and exit, such as the command line: importing
aiohttp would take longer than the request. ``transport`` does the same for asyncio.
"""

import http.client
import json
import socket
import ssl
from collections.abc import Callable, Mapping
from pathlib import Path
from urllib.parse import urlsplit

from registry.client.credentials import Authorization
from registry.support.outbound import client_tls
from registry.support.parsing.streams import read_at_most

CONNECT_TIMEOUT_S = 2.0
# The read timeout. It is longer than a replica's own deadline for a request (5 s).
ANSWER_TIMEOUT_S = 8.0
MAX_ANSWER_BYTES = 64 * 1024 * 1024

# The exceptions of a request that gets no response.
FAILURES = (OSError, http.client.HTTPException)
# Besides ConnectionResetError, these errors can also mean that the replica has reset
# the connection. Which error is raised depends on timing, Python and OpenSSL.
_CLOSED = (BrokenPipeError, ssl.SSLEOFError, ssl.SSLZeroReturnError)

Reading = Callable[[http.client.HTTPResponse], bytes]


def read_answer(
    response: http.client.HTTPResponse, max_bytes: int = MAX_ANSWER_BYTES
) -> bytes:
    """Read a response body. Raises OSError if it is larger than ``max_bytes``."""
    answer = read_at_most(response.read, max_bytes + 1)
    if len(answer) > max_bytes:
        raise OSError(f"its answer is larger than {max_bytes} bytes")
    return answer


def request(
    url: str,
    method: str,
    path: str,
    body: object = None,
    *,
    authorization: Authorization | None,
    agent: str,
    timeout_s: float = ANSWER_TIMEOUT_S,
    connect_timeout_s: float = CONNECT_TIMEOUT_S,
    read: Reading = read_answer,
    unix_socket: Path | None = None,
    ip_address: str = "",
    tls: ssl.SSLContext | None = None,
    more_headers: Mapping[str, str] | None = None,
) -> tuple[int, bytes]:
    """Send one request; return the status, and the body as ``read`` returns it.

    The request fails if the replica sends nothing for ``timeout_s``. With
    ``unix_socket`` the request goes through that socket instead of the network. With
    ``ip_address`` it goes to that address, and the host of the URL is not looked up;
    the server's certificate must still be valid for the URL's host. ``tls`` is for
    https; by default the system's certificate authorities are trusted, or those in
    SSL_CERT_FILE. Raises one of FAILURES.
    """
    parts = urlsplit(url)
    connect_timeout_s = min(connect_timeout_s, timeout_s)
    connection = _connection(url, unix_socket, tls, connect_timeout_s)
    try:
        if ip_address and unix_socket is None:
            connection.sock = _socket_at(ip_address, connection, tls)
        else:
            connection.connect()
        connection.sock.settimeout(timeout_s)
        headers = {"Accept": "application/json", "User-Agent": agent}
        headers |= more_headers or {}
        headers |= authorization.header(url) if authorization else {}
        content = None
        if isinstance(body, bytes):
            content = body
        elif body is not None:
            content = json.dumps(body).encode()
            headers["Content-Type"] = "application/json"
        try:
            connection.request(method, parts.path + path, content, headers)
            response = connection.getresponse()
        except _CLOSED as error:
            raise ConnectionResetError("it closed the connection") from error
        # If the server will close the connection, http.client hands the socket over to
        # the response object. So the response must be closed as well as the connection.
        with response:
            return response.status, read(response)
    finally:
        connection.close()


def _connection(
    url: str, unix_socket: Path | None, tls: ssl.SSLContext | None, timeout_s: float
) -> http.client.HTTPConnection:
    """Create the connection object for ``url``, without connecting yet.

    The connection uses no HTTP proxy: http.client ignores environment variables such as
    ``http_proxy``.
    """
    if unix_socket is not None:
        return _UnixConnection(unix_socket, timeout_s)
    parts = urlsplit(url)
    host = parts.hostname or ""
    if parts.scheme == "https":
        return http.client.HTTPSConnection(
            host,
            parts.port,
            timeout=timeout_s,
            context=tls or client_tls.system_https(),
        )
    return http.client.HTTPConnection(host, parts.port, timeout=timeout_s)


def _socket_at(
    ip_address: str, connection: http.client.HTTPConnection, tls: ssl.SSLContext | None
) -> socket.socket:
    """Connect to ``ip_address``, but verify the certificate against the host name."""
    address = (ip_address, connection.port)
    sock = socket.create_connection(address, connection.timeout)
    if not isinstance(connection, http.client.HTTPSConnection):
        return sock
    with sock:  # After ``wrap_socket`` has succeeded, closing ``sock`` has no effect.
        context = tls or client_tls.system_https()
        return context.wrap_socket(sock, server_hostname=connection.host)


class _UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: Path, timeout_s: float) -> None:
        super().__init__("localhost", timeout=timeout_s)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(self._path))
