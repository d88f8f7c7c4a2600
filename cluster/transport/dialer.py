"""Keeps an outgoing connection to one peer."""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial

from cluster.ports import Report
from cluster.status import Trouble
from cluster.transport.addresses import AddressBook, Resolver
from cluster.transport.backoff import Backoff
from cluster.transport.counters import LinkCounters
from cluster.transport.outgoing import OutgoingLink
from cluster.transport.race import Race
from cluster.transport.settings import LinkLimits, Way


class Dialer:
    """Connects to one peer, and reconnects with back-off when the connection ends.

    See `Race` for the parameters ``make`` and ``ways``. Each reconnect gets the peer's
    current addresses from ``book`` and resolves their host names again, so it finds a
    peer that has moved.
    """

    def __init__(
        self,
        peer: str,
        book: AddressBook,
        *,
        make: Callable[[str, Way], OutgoingLink],
        ways: Callable[[], Sequence[Way]],
        limits: LinkLimits,
        counters: LinkCounters,
        backoff: Backoff,
        report: Report,
    ) -> None:
        self._peer = peer
        self._book = book
        self._limits = limits
        self._counters = counters
        self._backoff = backoff
        self._resolver = Resolver(limits.resolve_s)
        self._new_race = partial(
            Race,
            peer,
            book,
            self._resolver,
            make=make,
            ways=ways,
            limits=limits,
            counters=counters,
        )
        self._race: Race | None = None
        self._link: OutgoingLink | None = None
        self._hurried = asyncio.Event()
        self._report = report
        # Why TLS failed, if the last connection fell back to the shared key; else
        # empty.
        self._setback = ""
        # Why the peer cannot be reached now; None if it can.
        self.problem: Trouble | None = None
        # True if the peer was last reached at an address that differs from the one in
        # our settings.
        self.has_moved = False

    async def run(self) -> None:
        """Keep connecting to the peer until cancelled; then end the connection."""
        try:
            while True:
                link = await self._connect()
                if link is not None:
                    await self._live(link)
                await self._pause()
        finally:
            self._resolver.close()

    def reached(self) -> None:
        """Clear the connection problem, since a handshake has succeeded."""
        if self.problem:
            self.problem = None
            self._report("peer is reached again", {"peer": self._peer})

    def hurry(self) -> None:
        """Redial at once, skipping the back-off, unless we are connected.

        Called when the peer has dialled us, or has a new address.
        """
        if self._race is not None:
            self._race.restart()
        elif self._link is None or self._link.is_closing:
            self._hurried.set()

    async def _connect(self) -> OutgoingLink | None:
        self._counters.dials += 1
        self._hurried.clear()
        race = self._race = self._new_race()
        try:
            link = await race.run()
        finally:
            self._race = None
        if link is None:
            self._counters.dials_failed += 1
            if race.problem != self.problem:
                self.problem = race.problem
                self._log("cannot reach a peer", race.problem.text)
        elif race.setback != self._setback:
            self._setback = race.setback
            if race.setback:
                self._log("a peer is connected by the Raft key only", race.setback)
        return link

    def _log(self, event: str, reason: str) -> None:
        self._report(event, {"peer": self._peer, "reason": reason})

    async def _live(self, link: OutgoingLink) -> None:
        """Return when the connection has ended."""
        loop = asyncio.get_running_loop()
        made_at_s = loop.time()
        self._link = link
        comparing = loop.create_task(self._compare_with_settings(link))
        try:
            await asyncio.shield(link.ended)
        except asyncio.CancelledError:
            link.end()
            raise
        finally:
            self._link = None
            comparing.cancel()
        if loop.time() - made_at_s >= self._limits.lasted_s:
            self._backoff.reset()

    async def _compare_with_settings(self, link: OutgoingLink) -> None:
        """Update ``has_moved``, which says that the configured address is outdated.

        The peer has moved if it has announced another address, and ``link`` does not go
        to the configured one. That comparison is by IP address and port, so a new host
        name for the same IP address is not a move.
        """
        configured = self._book.disputed(self._peer)
        if configured is None:
            self.has_moved = False
            return
        try:
            found = await self._resolver.resolve(configured)
        except OSError, UnicodeError:  # OSError includes TimeoutError.
            found = []
        self.has_moved = all(one.address != link.address for one in found)

    async def _pause(self) -> None:
        try:
            async with asyncio.timeout(self._backoff.next_s()):
                await self._hurried.wait()
        except TimeoutError:
            return
        self._backoff.reset()
