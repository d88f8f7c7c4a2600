"""Tests whether a server serves other clients while we keep a connection open.

Some servers serve one connection at a time, so a kept connection would block their
users. A *trial* finds that out:

1. After a check has passed, its connection stays open while a second connection repeats
   the request. The first connection is kept only if the second gets the same status in
   time.
2. A trial runs after its check, and is aborted by any other probe of that port.
3. When we replace a connection because it has reached its limit of uses, the new
   connection needs no new trial. If a connection closes in any other way, a new trial
   is needed, since another server may then have the port.
4. A trial that times out while the prober is busy says nothing about the server. So the
   server gets a few more trials before it must wait for ``TRIAL_EACH_S``.
"""

import asyncio
import time
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass

from registry.health.probes.connection import Connection
from registry.health.probes.kept_connections import KeptConnections, Peer

# The time within which the second request of a trial must succeed. It is also the
# longest time that our kept connection may block a server.
TRIAL_S = 0.2
TRIAL_EACH_S = 300.0
# The most servers that get a trial (see the module's docstring) within TRIAL_EACH_S.
# Connections to any further server are not kept.
MAX_TRIED = 20_000
# The prober counts as busy if it used this much CPU time during a trial.
BUSY_S = TRIAL_S / 5
# The most trials of one server within TRIAL_EACH_S. A trial is repeated only if it
# timed out while the prober was busy.
MAX_SPOILT = 3

Port = tuple[str, int]
# A function that repeats a check's request on a second connection. It returns True if
# the response has the same HTTP status as the check's first response.
Ask = Callable[[], Awaitable[bool]]


@dataclass(slots=True)
class _Tried:
    until_s: float
    trials: int = 0
    may_repeat: bool = False


class Trials:
    """Runs one prober's tests of whether a server allows a kept connection."""

    def __init__(self, kept: KeptConnections, max_running: int) -> None:
        self._kept, self._max_running = kept, max_running
        self.running: dict[Port, tuple[Connection, asyncio.Task[None]]] = {}
        self._probes: dict[Port, int] = {}
        # The servers that have had a trial recently, the earliest first.
        self._tried: OrderedDict[Peer, _Tried] = OrderedDict()

    def probe_begins(self, port: Port) -> None:
        self._probes[port] = self._probes.get(port, 0) + 1
        if port in self.running:
            self.running[port][0].close()

    def probe_ends(self, port: Port) -> None:
        if others := self._probes.pop(port) - 1:
            self._probes[port] = others

    def is_due(self, peer: Peer) -> bool:
        """True if this server was not tested recently, and a test may start now."""
        tried = self._tried
        while tried and next(iter(tried.values())).until_s < time.monotonic():
            tried.popitem(last=False)
        if peer[:2] in self.running or len(self.running) >= self._max_running:
            return False
        return tried[peer].may_repeat if peer in tried else len(tried) < MAX_TRIED

    def begin(self, peer: Peer, first: Connection, ask: Ask) -> None:
        """Start a trial: keep ``first`` only if ``ask`` returns True in time."""
        if self.is_due(peer) and self._probes.get(port := peer[:2], 0) <= 1:
            new = _Tried(time.monotonic() + TRIAL_EACH_S)
            run = self._run(port, self._tried.setdefault(peer, new), first, ask)
            self.running[port] = first, asyncio.create_task(run)
        else:
            first.close()

    def forget(self) -> None:
        """Forget all past trials, so that each server may be tested again."""
        self._tried.clear()

    def close(self) -> None:
        for first, task in self.running.values():
            first.close()
            task.cancel()

    async def _run(
        self, port: Port, tried: _Tried, first: Connection, ask: Ask
    ) -> None:
        tried.trials, tried.may_repeat = tried.trials + 1, False
        began_cpu_s = time.thread_time()

        def give_up() -> None:
            first.close()
            was_busy = time.thread_time() - began_cpu_s >= BUSY_S
            tried.may_repeat = was_busy and tried.trials < MAX_SPOILT

        # When this timer fires, it closes the first connection. It does not abort the
        # second request, because a broken pipe can crash a simple server.
        timer = asyncio.get_running_loop().call_later(TRIAL_S, give_up)
        is_proven = False
        with suppress(OSError):
            is_proven = not first.is_closed and await ask()
        timer.cancel()
        del self.running[port]
        if is_proven:
            self._kept.give_back(first)
        else:
            first.close()
