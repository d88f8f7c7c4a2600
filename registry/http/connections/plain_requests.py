"""The response to a plain HTTP request at a TLS port.

Clients and load balancers try their next address after a closed connection, but treat a
400 as final. So the 400 that says to use https is sent only if trying another address
cannot help. In two cases it can help, and the connection is just closed:

- another replica has no TLS yet;
- the client is one of our own programs or a Eureka client, which may know both an http
  and an https address of each replica.
"""

import re

MAX_HEADERS_BYTES = 32 * 1024
END_OF_HEADERS = b"\r\n\r\n"

_METHODS = (b"GET ", b"HEAD ", b"POST ", b"PUT ", b"PATCH ", b"DELETE ", b"OPTIONS ")
# Matches the requests of clients that may also know an https address of this replica.
# Our library has no User-Agent of its own, so it is recognized by its Accept header:
# all its releases send one of these types.
_MAY_KNOW_HTTPS = re.compile(
    rb"\A\w+ /eureka/"
    rb"|\r\n(accept: (application/json|text/event-stream)\r\n|user-agent: registry-)",
    re.IGNORECASE,
)
# The body is not JSON, because the Rust client of the earlier registry panics on JSON
# without a `service_id`. For other text it returns an error.
_BODY = (
    b"This port of the service registry uses TLS. Use https:// instead of http://.\n"
)
_USE_HTTPS = (
    b"HTTP/1.1 400 Bad Request\r\n"
    b"Content-Type: text/plain; charset=utf-8\r\n"
    b"Content-Length: %d\r\n"
    b"Connection: close\r\n\r\n%s"
) % (len(_BODY), _BODY)


def is_plain_request(received: bytes) -> bool:
    """True if the first bytes of a connection are HTTP, not a TLS handshake."""
    return received.startswith(_METHODS)


def response_to(received: bytes) -> bytes:
    """Return the 400 response that tells the client to use https, or b"".

    The empty result means that the connection is closed without a response. That
    happens if the request's headers are too long, or if the client may also know an
    https address.
    """
    headers, end, _ = received[:MAX_HEADERS_BYTES].partition(END_OF_HEADERS)
    return _USE_HTTPS if end and not _MAY_KNOW_HTTPS.search(headers + end) else b""
