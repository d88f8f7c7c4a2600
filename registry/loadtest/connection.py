"""A minimal HTTP client for load tests, with one persistent connection.

aiohttp's client needs more CPU for a request than a replica does, so a test would
measure the client. Nothing is retried here: the drill must account for every request
that was sent.
"""

import asyncio
import errno
import re
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import NamedTuple
from urllib.parse import urlsplit

import msgspec

from registry.client.asking.reasons import reason
from registry.client.watching.event_stream import Event, EventParser, Garbage
from registry.support.outbound import client_tls
from registry.support.outbound.keepalive import STREAM_DEAD_S, keep_alive
from registry.wire.reading import decode

TIMEOUT_S = 5.0
# How long an event stream may be silent before it counts as broken, as in the client
# library. A replica sends a keep-alive comment every 15 s.
SILENCE_S = 40.0
MAX_BODY_BYTES = 16 * 1024 * 1024
# Send no caller name. The catalog would remember a named caller for days, and would
# keep reporting the test services that this caller asked for.
_HEADERS = "User-Agent: registry-loadtest\r\nX-Registry-Caller: -\r\n"
_STATUS = re.compile(rb"http/1\.[01] (\d{3})").match
_LENGTH = re.compile(rb"\ncontent-length: *(\d+)").search
_INDEX = re.compile(rb"\nx-registry-index: *(\d+)").search
_IS_CHUNKED = re.compile(rb"\ntransfer-encoding: *chunked").search
_IS_LAST = re.compile(rb"^http/1\.0|\nconnection: *close").search
_CODE = re.compile(rb'"code": ?"(\w{1,50})"').search
_OWN_ERRORS = {
    errno.EMFILE: "no more open files; raise `ulimit -n`, or --processes",
    errno.ENFILE: "no more open files",
    errno.EADDRNOTAVAIL: "no more local ports",
    errno.ENOBUFS: "no more network buffers",
}
OWN_CAUSES = tuple(_OWN_ERRORS.values())


class Failed(Exception):
    """A request has failed. The text is the same for all failures of one kind."""

    def __init__(self, text: str, status: int = 0) -> None:
        super().__init__(text)
        self.status = status


class Reply(NamedTuple):
    """A successful response, and its `X-Registry-Index`."""

    body: bytes
    log_index: int

    def read[T](self, kind: type[T]) -> T:
        """Return the body as this type. Raises Failed."""
        try:
            return decode(self.body, kind)
        except msgspec.DecodeError:
            raise Failed("a response that is not from a registry") from None


class Target:
    """A cluster's URLs. ``logins`` maps each URL to its `Authorization` header."""

    def __init__(self, logins: Mapping[str, str], ca_file: str = "") -> None:
        # Import the resolver only now. It loads aiohttp, and an import at the top of
        # this file would slow down shell completion.
        from registry.support.outbound.resolver import SystemResolver

        self.logins, self.ca_file = logins, ca_file
        self.urls: Sequence[str] = list(logins)
        self.tls = client_tls.verifying(ca_file)
        self.resolver = SystemResolver()


class Connection:
    """A connection to one of the target's URLs. After a failure it uses the next.

    ``number`` is the position of the first URL to use. ``source`` is the local address
    to connect from. Only one task may use the connection at a time.
    """

    def __init__(self, target: Target, number: int = 0, source: str = "") -> None:
        self._target = target
        self._number = number
        self._source = source
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    @property
    def url(self) -> str:
        """The address of the next request."""
        return self._target.urls[self._number % len(self._target.urls)]

    @property
    def own_address(self) -> str:
        """The local IP address of the open connection."""
        assert self._streams is not None
        return str(self._streams[1].get_extra_info("sockname")[0])

    async def ask(
        self, method: str, path: str, body: object = None, timeout_s: float = TIMEOUT_S
    ) -> Reply:
        """Send one request. Raises Failed unless it gets a 2xx."""
        content = b"" if body is None else msgspec.json.encode(body)
        with self._failing():
            async with asyncio.timeout(timeout_s):
                reader, head = await self._send(method, path, "", content)
                content = await _whole_body(reader, head)
        if _IS_LAST(head):
            self.close()
        index = _INDEX(head)
        return Reply(content, int(index[1]) if index else 0)

    async def events(self, path: str, last_id: str = "") -> AsyncIterator[Event]:
        """Yield the events of a stream. Raises Failed if the stream breaks."""
        headers = "Accept: text/event-stream\r\nX-Registry-Policies: 1\r\n"
        headers += f"Last-Event-ID: {last_id}\r\n" if last_id else ""
        # A new stream sends the instance lists at once, so its first data must arrive
        # within the short TIMEOUT_S. If it does not, a proxy may be buffering the
        # stream. A resumed stream (with ``last_id``) gets the longer SILENCE_S.
        parser, silence_s = EventParser(), SILENCE_S if last_id else TIMEOUT_S
        with self._failing():
            async with asyncio.timeout(TIMEOUT_S):
                pieces = _pieces(*await self._send("GET", path, headers, b""))
            assert self._streams is not None
            keep_alive(self._streams[1].get_extra_info("socket"), STREAM_DEAD_S)
            while True:
                async with asyncio.timeout(silence_s):
                    piece, silence_s = await anext(pieces, None), SILENCE_S
                if piece is None:
                    raise EOFError
                for event in parser.feed(piece):
                    if event.kind == "end":
                        self.close()
                        return
                    yield event

    def close(self, next_number: int | None = None) -> None:
        """Close the connection. The next request opens a new one."""
        if self._streams is not None:
            self._streams[1].transport.abort()
        self._streams = None
        self._number = self._number if next_number is None else next_number

    def move(self) -> None:
        """Switch to the cluster's next URL."""
        self.close(self._number + 1)

    async def _send(
        self, method: str, path: str, headers: str, content: bytes
    ) -> tuple[asyncio.StreamReader, bytes]:
        """Send a request. On 2xx, return the reader and the lower-cased headers."""
        target, url = self._target, self.url
        parts = urlsplit(url)
        if self._streams is None or self._streams[0].at_eof() or self._is_broken():
            self.close()
            host, is_tls = parts.hostname or "", parts.scheme == "https"
            self._streams = await target.resolver.open_connection(
                host,
                parts.port or (443 if is_tls else 80),
                ssl=target.tls if is_tls else None,
                server_hostname=host if is_tls else None,
                local_addr=(self._source, 0) if self._source else None,
            )
        reader, writer = self._streams
        if login := target.logins[url]:
            headers += f"Authorization: {login}\r\n"
        if method != "GET":
            headers += "Content-Type: application/json\r\n"
            headers += f"Content-Length: {len(content)}\r\n"
        line = f"{method} {parts.path}{path} HTTP/1.1\r\nHost: {parts.netloc}\r\n"
        writer.write(f"{line}{_HEADERS}{headers}\r\n".encode() + content)
        head = (await reader.readuntil(b"\r\n\r\n")).lower()
        if not (found := _STATUS(head)):
            raise ValueError
        if (status := int(found[1])) // 100 != 2:
            code = _CODE(await _whole_body(reader, head))
            raise Failed(f"{status} {code[1].decode() if code else ''}".strip(), status)
        return reader, head

    def _is_broken(self) -> bool:
        return self._streams is not None and self._streams[1].is_closing()

    @contextmanager
    def _failing(self) -> Iterator[None]:
        try:
            yield
        except (Failed, OSError, *_NO_HTTP, EOFError) as error:
            failure = _failure_of(error, self.url)
            self.move()
            raise failure from None
        # After a cancellation, a response may still arrive, so do not reuse the
        # connection.
        except BaseException:
            self.close()
            raise


_NO_HTTP = (ValueError, asyncio.LimitOverrunError, Garbage)


def _failure_of(error: Exception, url: str) -> Failed:
    if isinstance(error, Failed):
        return error
    if isinstance(error, OSError):
        return Failed(_OWN_ERRORS.get(error.errno or 0) or reason(error, url))
    is_closed = isinstance(error, EOFError)
    return Failed("the connection was closed" if is_closed else "no valid response")


async def _whole_body(reader: asyncio.StreamReader, head: bytes) -> bytes:
    if (length := _LENGTH(head)) and int(length[1]) <= MAX_BODY_BYTES:
        return await reader.readexactly(int(length[1]))
    body = bytearray()
    async for piece in _pieces(reader, head):
        body += piece
        if len(body) > MAX_BODY_BYTES:
            raise ValueError
    return bytes(body)


async def _pieces(reader: asyncio.StreamReader, head: bytes) -> AsyncIterator[bytes]:
    """Yield a body that comes in chunks, or ends with its connection."""
    if not _IS_CHUNKED(head):
        while piece := await reader.read(65_536):
            yield piece
        return
    while size := int((await reader.readline()).partition(b";")[0] or b"-1", 16):
        if not 0 < size <= MAX_BODY_BYTES:
            raise EOFError if reader.at_eof() else ValueError
        yield (await reader.readexactly(size + 2))[:-2]
    await reader.readline()
