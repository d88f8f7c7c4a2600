"""Finds out if a server answers others while a connection to it stays open.

Some servers serve one connection at a time, so a kept one would block their users.

1. After a check has passed, its connection stays open while a second one repeats the
   request. The first is kept only if the second gets the same status in time.
2. A trial runs after its check, and gives way to every other probe of that port.
3. The proof passes from a used-up connection to its successor. It ends if a connection
   closes in any other way, since another server may then have the port.
"""

import asyncio
import time
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from contextlib import suppress

from registry.health.probes.connection import Connection
from registry.health.probes.kept_connections import KeptConnections, Peer

# How long a trial may block a server.
TRIAL_S = 0.2
TRIAL_EACH_S = 300.0
# Beyond so many peers within that time, trials wait.
MAX_TRIED = 20_000

Port = tuple[str, int]


class Trials:
    """The trials of one prober."""

    def __init__(self, kept: KeptConnections, max_running: int) -> None:
        self._kept, self._max_running = kept, max_running
        self.running: dict[Port, tuple[Connection, asyncio.Task[None]]] = {}
        self._probes: dict[Port, int] = {}
        # When each peer may have its next trial, earliest first.
        self._next_s: OrderedDict[Peer, float] = OrderedDict()

    def probe_begins(self, port: Port) -> None:
        self._probes[port] = self._probes.get(port, 0) + 1
        if port in self.running:
            self.running[port][0].close()

    def probe_ends(self, port: Port) -> None:
        if others := self._probes.pop(port) - 1:
            self._probes[port] = others

    def is_due(self, peer: Peer) -> bool:
        """True if the peer has had no recent trial, and there is room for one."""
        while self._next_s and next(iter(self._next_s.values())) < time.monotonic():
            self._next_s.popitem(last=False)
        if peer in self._next_s or peer[:2] in self.running:
            return False
        return len(self._next_s) < MAX_TRIED and len(self.running) < self._max_running

    def begin(
        self, peer: Peer, first: Connection, ask: Callable[[], Awaitable[bool]]
    ) -> None:
        """Keep ``first`` if ``ask`` returns True in time, or else close it."""
        if self.is_due(peer) and self._probes.get(port := peer[:2], 0) <= 1:
            self._next_s[peer] = time.monotonic() + TRIAL_EACH_S
            self.running[port] = first, asyncio.create_task(self._run(port, first, ask))
        else:
            first.close()

    def forget(self) -> None:
        """Allow each peer a new trial."""
        self._next_s.clear()

    def close(self) -> None:
        for first, task in self.running.values():
            first.close()
            task.cancel()

    async def _run(
        self, port: Port, first: Connection, ask: Callable[[], Awaitable[bool]]
    ) -> None:
        # The second request goes on after that: a broken pipe can end a simple server.
        timer = asyncio.get_running_loop().call_later(TRIAL_S, first.close)
        is_proven = False
        with suppress(OSError):
            is_proven = not first.is_closed and await ask()
        timer.cancel()
        del self.running[port]
        if is_proven:
            self._kept.give_back(first)
        else:
            first.close()
