"""Parses the HTTP response to a probe, within size limits. It does no I/O.

It accepts the same responses as aiohttp's client, which earlier versions used for
probes. Surplus bytes after a complete response only prevent the reuse of the
connection.
"""

import re

from httptools import HttpParserError, HttpParserUpgrade, HttpResponseParser

from registry.state.catalog.limits import MAX_BODY_LENGTH

# The most bytes to receive for one request, including headers and chunk framing. A
# longer response counts as broken.
MAX_ANSWER_BYTES = 1024 * 1024
MAX_INTERIM_ANSWERS = 8
MAX_HEADERS = 128
# The limit on one header's name and value, and on the status line's reason phrase.
MAX_HEADER_BYTES = 8190
MAX_HEADER_BYTES_OF_NAMED = 64 * 1024
# The most bytes of a body that are stored. This is enough for MAX_BODY_LENGTH
# characters of four bytes each.
MAX_READ_BYTES = 4 * MAX_BODY_LENGTH

# The parser refuses an empty Transfer-Encoding header, so ``feed`` renames that header.
_EMPTY_CODING = re.compile(rb"\n(?i:transfer-encoding)(?=:[ \t]*\r?\n(?![ \t]))")


class Answer:
    """An HTTP response that is being parsed.

    Call ``close`` at the end, to break the reference cycle with the parser.
    """

    def __init__(self, *, is_to_head: bool, is_named: bool) -> None:
        # None until the headers of the final response are complete and valid.
        self.status: int | None = None
        self.beginning = b""
        self.body_bytes = 0
        self.is_complete = False
        # True if the response is not HTTP, exceeds a limit, or ended too early.
        self.is_broken = False
        self._keeps_alive = False
        self._is_to_head = is_to_head
        self._max_bytes = MAX_HEADER_BYTES_OF_NAMED if is_named else MAX_HEADER_BYTES
        self._headers: list[tuple[bytes, bytes]] = []
        # The final response's headers, without its trailers.
        self._head: list[tuple[bytes, bytes]] = []
        self._fed_bytes = self._line_bytes = self._reason_bytes = self._interim = 0
        self._parser = HttpResponseParser(self)
        self._parser.set_dangerous_leniencies(
            lenient_headers=True,
            lenient_optional_cr_before_lf=True,
            lenient_spaces_after_chunk_size=True,
        )

    @property
    def is_over(self) -> bool:
        """True if there is nothing more to read."""
        return self.is_complete or self.is_broken

    @property
    def allows_reuse(self) -> bool:
        """True if another request may follow on the connection."""
        return self._keeps_alive and self.is_complete and not self.is_broken

    def header(self, name: bytes) -> str:
        """Return the first value of a header, whose name is given in lower case."""
        values = (value for key, value in self._head if key.lower() == name)
        return next(values, b"").rstrip(b" \t").decode(errors="surrogateescape")

    def feed(self, data: bytes) -> None:
        """Parse the next bytes; b'' is the end of the connection."""
        self._fed_bytes += len(data)
        if not data or self._fed_bytes > MAX_ANSWER_BYTES:
            self.is_broken = True
            self.is_complete = not data and not self._has_framing()
            return
        if self.status is None:
            # Rename an empty Transfer-Encoding header, which the parser would refuse.
            # ``_EMPTY_CODING`` finds it only after a newline. Some servers send each
            # header line separately, so ``data`` may begin with the header. Therefore
            # put a newline in front, and remove it afterwards.
            data = _EMPTY_CODING.sub(b"\nIgnored-Empty-One", b"\n" + data)[1:]
        try:
            self._parser.feed_data(data)
        except HttpParserError, HttpParserUpgrade:
            # The parser raises at any 101 response, which is not an error here.
            self.is_broken |= self.status != 101
        if self.status is None:
            # Measure the unfinished line ourselves, since the parser reports a header
            # only once it is complete.
            _, newline, rest = data.rpartition(b"\n")
            self._line_bytes = len(rest) + (0 if newline else self._line_bytes)
            self.is_broken |= self._line_bytes > self._max_bytes + len(
                "HTTP/1.1 200 \r"
            )

    def close(self) -> None:
        del self._parser

    def on_status(self, reason: bytes) -> None:
        # Reset ``_keeps_alive``, since this may be the status line of a second,
        # unwanted response.
        self._keeps_alive = False
        self._reason_bytes += len(reason)
        self.is_broken |= self._reason_bytes > MAX_HEADER_BYTES

    def on_header(self, name: bytes, value: bytes) -> None:
        self._headers.append((name, value))
        is_too_long = len(name) + len(value) > self._max_bytes
        if is_too_long or len(self._headers) > MAX_HEADERS or 0 in value:
            self.is_broken = True

    def on_headers_complete(self) -> None:
        status = self._parser.get_status_code()
        if self.status is not None or self.is_broken:
            self._keeps_alive = False
        elif 100 <= status < 200 and status != 101:
            self._headers, self._reason_bytes = [], 0
            self._interim += 1
            self.is_broken |= self._interim > MAX_INTERIM_ANSWERS
        else:
            self.status, self._head = status, self._headers.copy()
            self._keeps_alive = status != 101 and self._parser.should_keep_alive()
            self.is_complete = self._is_to_head or status in (101, 204, 304)

    def on_body(self, data: bytes) -> None:
        if self.is_complete:
            self._keeps_alive = False
        else:
            self.body_bytes += len(data)
            self.beginning += data[: MAX_READ_BYTES - len(self.beginning)]

    def on_message_complete(self) -> None:
        self.is_complete |= self.status is not None and not self.is_broken

    def _has_framing(self) -> bool:
        """True if the body is chunked, or has a Content-Length.

        Otherwise the body ends only when the connection closes.
        """
        codings = [v for k, v in self._head if k.lower() == b"transfer-encoding"]
        last = b",".join(codings).rpartition(b",")[2].strip().lower()
        return last == b"chunked" or bool(self.header(b"content-length"))
