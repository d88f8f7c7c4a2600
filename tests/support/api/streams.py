"""A client of `GET /events`."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from tests.support.api.harness import LOOPBACK, Harness
from tests.support.oracles.event_picture import EventPicture


class Watcher:
    """A client of one stream."""

    def __init__(self, reader: asyncio.StreamReader) -> None:
        self._reader = reader
        self.head = b""
        self.picture = EventPicture()

    async def begin(self) -> None:
        """Read the head of the answer."""
        self.head = await self._reader.readuntil(b"\r\n\r\n")

    async def until(self, is_so: Callable[[EventPicture], bool]) -> None:
        """Read on until the picture is so."""
        while not is_so(self.picture):
            size = int(await self._reader.readline(), 16)
            data = await self._reader.readexactly(size + 2)
            assert size, "the stream has ended"
            self.picture.take(data[:-2])

    async def rest(self) -> bytes:
        """Read to the end of the connection."""
        return await self._reader.read()


@asynccontextmanager
async def watching(
    harness: Harness,
    query: str = "",
    last_id: str = "",
    headers: dict[str, str] | None = None,
) -> AsyncIterator[Watcher]:
    """Open a stream, and hang up at the end."""
    reader, writer = await asyncio.open_connection(LOOPBACK, harness.port)
    header = f"Last-Event-ID: {last_id}\r\n" if last_id else ""
    header += "".join(f"{k}: {v}\r\n" for k, v in (headers or {}).items())
    writer.write(f"GET /events{query} HTTP/1.1\r\nHost: x\r\n{header}\r\n".encode())
    watcher = Watcher(reader)
    try:
        await watcher.begin()
        yield watcher
    finally:
        writer.close()
