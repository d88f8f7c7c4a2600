"""Answers as bytes, with the same headers in the same order as aiohttp sends them."""

from email.utils import formatdate
from http import HTTPStatus
from time import time

from aiohttp.http import SERVER_SOFTWARE

from registry.http.answers import NODE_HEADER, Headers

MAX_HEADS = 256
_STATUS_LINES = {s.value: f"HTTP/1.1 {s.value} {s.phrase}\r\n" for s in HTTPStatus}
_WITHOUT_LENGTH = (204, 304)


class Encoder:
    """Keeps the last heads: the writes of one log entry have the same head."""

    def __init__(self, node_id: str) -> None:
        self._node = (NODE_HEADER, node_id)
        self._heads: dict[tuple[int, Headers, int], bytes] = {}
        self._second = 0.0
        self._end = ""

    def head(self, status: int, headers: Headers, body_bytes: int) -> bytes:
        """Return an answer up to its body."""
        if (second := time() // 1) != self._second:
            date, self._second = formatdate(second, usegmt=True), second
            self._end = f"Date: {date}\r\nServer: {SERVER_SOFTWARE}\r\n\r\n"
            self._heads.clear()
        key = (status, headers, body_bytes)
        head = self._heads.get(key)
        if head is None:
            if self._node not in headers:
                headers = (*headers, self._node)
            lines = "".join([f"{name}: {value}\r\n" for name, value in headers])
            if not lines.count("\n") == lines.count("\r") == len(headers):
                raise ValueError("a header has a line break")
            if status not in _WITHOUT_LENGTH:
                lines += f"Content-Length: {body_bytes}\r\n"
            if len(self._heads) >= MAX_HEADS:
                self._heads.clear()
            head = f"{_STATUS_LINES[status]}{lines}{self._end}".encode()
            self._heads[key] = head
        return head


def last(answer: bytes) -> bytes:
    """Return an answer that announces the end of its connection."""
    return answer.replace(b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n", 1)
