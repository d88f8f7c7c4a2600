"""Uses aiohttp's HTTP parsers to parse leniently, and to parse only headers."""

import asyncio
import re
from collections.abc import Sized
from typing import Any

from aiohttp.base_protocol import BaseProtocol
from aiohttp.http import HttpProcessingError
from aiohttp.streams import EMPTY_PAYLOAD
from aiohttp.web_protocol import MAX_MSG_QUEUE_SIZE

END_OF_HEADERS = b"\r\n\r\n"
SUFFIX = b"~hidden"
_SINGLE = rb"content-(?:type|range|location)|etag|max-forwards|server|user-agent"
_NAME = re.compile(rb"(?i)\n(?:(%b)(?=:)|upgrade(?=:[ \t]*[^w\s]))" % _SINGLE)
_HIDDEN = re.compile(rb"(?im)^(%b)%b:" % (_SINGLE, SUFFIX))
_MAX_NAME_BYTES = len(b"\ncontent-location")


def unhidden(lines: bytes) -> bytes:
    """Return header lines with their original names, without ``SUFFIX``."""
    return _HIDDEN.sub(rb"\1:", lines) if SUFFIX in lines else lines


class LenientParser:
    """Hides harmless headers from aiohttp's request parser, which has no lenient mode.

    That parser refuses a second ``Content-Type``, and drops the bytes that follow an
    ``Upgrade`` to a protocol that it does not know. So these header names get a suffix
    before parsing, and the proxy removes the suffix afterwards. aiohttp's parser still
    decides alone on framing and ``Host``.

    ``queue`` is aiohttp's queue of the requests that wait for the handler.
    """

    def __init__(self, parser: Any, queue: Sized) -> None:
        self._feed, self._queue = parser.feed_data, queue
        self.pause_reading = parser.pause_reading
        self.message_consumed = parser.message_consumed
        self.set_upgraded = parser.set_upgraded
        self._body = EMPTY_PAYLOAD
        self._seen: set[bytes] = set()
        # The end of the last read, in case a header name is split across two reads.
        self._before = b""

    def feed_data(self, data: bytes) -> tuple[list[Any], bool, bytes]:
        """Return (requests, whether a WebSocket begins, its first bytes)."""
        messages: list[Any] = []
        at, data = len(self._before), self._before + data
        self._before = data[-_MAX_NAME_BYTES:]
        for name in _NAME.finditer(data) if self._body.is_eof() else ():
            if name.end() < at:
                continue
            is_upgraded, tail = self._parse(data[at : name.end()], messages)
            at = name.end()
            if is_upgraded:
                return messages, True, tail + data[at:]
            if len(self._queue) + len(messages) >= MAX_MSG_QUEUE_SIZE - 2:
                # Stop hiding headers. aiohttp's queue of requests is nearly full, so
                # its parser may have paused. We then cannot tell how much of the data
                # the parser has read, so SUFFIX might not land right after the header's
                # name.
                break
            # If a body is being read, the match is part of that body, and not a header.
            if self._body.is_eof():
                if name[1] is None or name[0].lower() in self._seen:
                    self._feed(SUFFIX)
                self._seen.add(name[0].lower())
        return messages, *self._parse(data[at:], messages)

    def _parse(self, data: bytes, messages: list[Any]) -> tuple[bool, bytes]:
        new, is_upgraded, tail = self._feed(data)
        if new:
            messages += new
            self._body = new[-1][1]
            self._seen.clear()
        return is_upgraded, tail


def parse_headers(parser_class: Any, top: bytes) -> Any:
    """Parse the headers of a request or response with one of aiohttp's parsers.

    ``top`` holds the first line and the header lines, without the final END_OF_HEADERS.
    Returns aiohttp's message object. Returns None if the headers are invalid, if they
    ask to close the connection, or if they do not end exactly at the end of ``top``.
    """
    loop = asyncio.get_running_loop()
    parser = parser_class(BaseProtocol(loop), loop, 1, auto_decompress=False)
    try:
        # Feed the last byte separately, to detect headers that end early: a lenient
        # parser accepts a bare line feed as the end of a line.
        early, *_ = parser.feed_data(top + END_OF_HEADERS[:-1])
        messages = () if early else parser.feed_data(END_OF_HEADERS[-1:])[0]
    except HttpProcessingError:
        return None
    message = messages[0][0] if messages else None
    return message if message and not message.should_close else None
