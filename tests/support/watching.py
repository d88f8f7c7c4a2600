"""Streams of events over a catalog in memory, and the clients at their ends."""

import asyncio

from bench.fakes.watching import WatchedCatalog
from registry.discovery.reads import HEALTHY
from registry.protocols.native.stream.client_stream import Stream
from registry.protocols.native.stream.event_text import Block
from tests.support.catalog_driver import CatalogDriver
from tests.support.oracles.event_picture import EventPicture


class Client:
    """Implements ``Wire``: reads at once, until it stalls."""

    def __init__(self, picture: EventPicture | None = None) -> None:
        self.picture = picture or EventPicture()
        # What was written, to tell which streams share it.
        self.blocks: list[Block] = []
        self._unread: list[bytes] | None = None
        self._has_read = asyncio.Event()
        self._is_gone = False

    @property
    def is_full(self) -> bool:
        """See ``Wire``: one block fills it."""
        return bool(self._unread)

    def write(self, block: Block) -> None:
        """See ``Wire``."""
        if self._is_gone:
            return
        self.blocks.append(block)
        if self._unread is None:
            self.picture.take(block.text)
        else:
            self._unread.append(block.text)

    async def drained(self) -> None:
        """See ``Wire``."""
        while self.is_full:
            self._has_read.clear()
            await self._has_read.wait()

    def hang_up(self) -> None:
        """Take nothing more, nor what was not read yet."""
        self._is_gone = True
        self._unread = None

    def stall(self) -> None:
        """Read nothing from now on."""
        self._unread = []

    def read_on(self) -> None:
        """Read what waits, and go on as before."""
        for text in self._unread or ():
            self.picture.take(text)
        self._unread = None
        self._has_read.set()


class Replica(WatchedCatalog):
    """Adds a log to write to, and clients that follow the feed."""

    def __init__(self, max_remembered: int = 1_000) -> None:
        self.log = CatalogDriver()
        super().__init__(self.log.machine, max_remembered)
        self._tasks: list[asyncio.Task[None]] = []

    def follow(
        self,
        *names: str,
        since: int | None = None,
        client: Client | None = None,
        lasts_s: float = 1e9,
    ) -> Client:
        """Let a client watch services, or all; ``since``: it was told up to there."""
        client = client or Client()
        stream = Stream(
            client,
            frozenset(names) or None,
            since or 0,
            wants_policies=client.picture.wants_policies,
        )
        reset = "start" if since is None else ""

        async def run() -> None:
            async with stream.lasting(lasts_s):
                stream.end(await self.feed.follow(stream, reset))
            client.picture.end = stream.reason

        self._tasks.append(asyncio.create_task(run()))
        return client

    def listed(self, name: str) -> set[tuple[str, int]]:
        """Return the addresses that a plain read lists."""
        instances = self.discovery.service(name, HEALTHY).instances
        return {(i.registration.host, i.registration.port) for i in instances}


async def settle() -> None:
    """Let all that is due now be done: a moment of virtual time."""
    await asyncio.sleep(0.001)
