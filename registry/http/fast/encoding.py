"""Encodes responses, with the same headers in the same order as aiohttp."""

from email.utils import formatdate
from http import HTTPStatus
from time import time

from aiohttp.http import SERVER_SOFTWARE

from registry.http.answers import NODE_HEADER, Headers

MAX_HEADS = 256
_STATUS_LINES = {
    status.value: f"HTTP/1.1 {status.value} {status.phrase}\r\n".encode()
    for status in HTTPStatus
}
_WITHOUT_LENGTH = (204, 304)
LAST_CHUNK = b"0\r\n\r\n"


class Encoder:
    """Caches encoded headers, since many responses have the same ones.

    For example, the responses to all writes in one log entry have the same headers.
    """

    def __init__(self, node_id: str) -> None:
        self._node = (NODE_HEADER, node_id)
        self._heads: dict[tuple[int, Headers, int], bytes] = {}
        self._second = -1.0
        self._ending = b""

    def head(self, status: int, headers: Headers, body_bytes: int) -> bytes:
        """Return a response's status line and headers."""
        if time() // 1 != self._second:
            self.ending()
        key = (status, headers, body_bytes)
        head = self._heads.get(key)
        if head is None:
            if len(self._heads) >= MAX_HEADS:
                self._heads.clear()
            head = self.beginning(status, headers, body_bytes) + self._ending
            self._heads[key] = head
        return head

    def beginning(self, status: int, headers: Headers, body_bytes: int) -> bytes:
        """Return the status line and the headers that come before Date."""
        if self._node not in headers:
            headers = (*headers, self._node)
        if status not in _WITHOUT_LENGTH:
            headers = (*headers, ("Content-Length", str(body_bytes)))
        return _STATUS_LINES[status] + lines_of(headers)

    def chunked_head(self, status: int, headers: Headers) -> bytes:
        """Return the status line and headers of a response of unknown length."""
        headers = (*headers, self._node, ("Transfer-Encoding", "chunked"))
        return _STATUS_LINES[status] + lines_of(headers) + self.ending()

    def ending(self) -> bytes:
        """Return the Date and Server headers for this second, and the blank line."""
        if (second := time() // 1) != self._second:
            date, self._second = formatdate(second, usegmt=True), second
            self._ending = f"Date: {date}\r\nServer: {SERVER_SOFTWARE}\r\n\r\n".encode()
            self._heads.clear()
        return self._ending


def lines_of(headers: Headers) -> bytes:
    """Encode headers. Raises ValueError if one of them has a line break."""
    lines = "".join([f"{name}: {value}\r\n" for name, value in headers])
    if not lines.count("\n") == lines.count("\r") == len(headers):
        raise ValueError("a header has a line break")
    return lines.encode()


def chunk(piece: bytes) -> bytes:
    """Frame a piece of a chunked body."""
    return b"%x\r\n%b\r\n" % (len(piece), piece)


def last(answer: bytes) -> bytes:
    """Add ``Connection: close`` to an encoded response."""
    return answer.replace(b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n", 1)
