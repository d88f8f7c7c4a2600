"""Lets replicas ask each other for trial permits, and pass permits on.

A *permit* allows one trial call to a half-open instance. A *transfer* is a message that
asks the other replicas for permits, or gives permits to one of them.

Transfers travel through the log as items of an ``Outcomes`` command. That command
changes no state, so this use of it needs no new schema. Its items normally report
calls, and carry the breaker's epoch (the log position of its last transition). A
transfer carries the negated epoch instead. No breaker has a negative epoch, so a
replica of an older version takes the item for an outdated report, and ignores it.

A transfer is sent at most once. If it is lost, the breaker is only delayed until the
next round of trial calls. But if a permit arrived twice, that would break invariant R3:
at most ``half_open_permits`` trial calls are in flight in the whole cluster.
"""

import asyncio
import math
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from registry.errors import RegistryError
from registry.replication.context import DEADLINE_S, ReplicaContext
from registry.replication.work_queue import wait_for_event
from registry.state.catalog.commands import Counts, Heard, Key, Outcomes

# The most transfers that wait to be sent. Beyond that, the oldest is dropped.
MAX_WAITING = 1_000
# The most transfers in one command, which keeps it below 64 KiB.
AT_ONCE = 50
SEND_EACH_S = 0.05


class Transfer(NamedTuple):
    """A message that gives trial permits to the replica ``to``.

    If ``to`` is empty, the message asks the other replicas for permits.
    """

    key: Key
    epoch: int
    to: str = ""
    permits: int = 0


def is_transfer(item: Heard) -> bool:
    """Return whether an item of ``Outcomes`` is about permits, and not about calls."""
    return item.epoch < 0


def transfers(command: Outcomes) -> Iterator[Transfer]:
    """Yield the transfers in a command."""
    for item in filter(is_transfer, command.items):
        yield Transfer(item.key, -item.epoch, item.reporter, item.counts.expired)


class PermitExchange:
    """Sends this replica's trial permits, and its requests for permits, to the log."""

    def __init__(self, context: ReplicaContext) -> None:
        self._context = context
        self._waiting: deque[Transfer] = deque(maxlen=MAX_WAITING)
        self._wake = asyncio.Event()

    def send(self, transfer: Transfer) -> None:
        """Queue a message that gives or requests permits.

        ``run`` writes the queued messages to the log in the background.
        """
        self._waiting.append(transfer)
        self._wake.set()

    def take(self) -> Outcomes | None:
        """Dequeue the next transfers as one command; None if the queue is empty."""
        count = min(AT_ONCE, len(self._waiting))
        taken = [self._waiting.popleft() for _ in range(count)]
        if not taken:
            return None
        items = [Heard(t.key, -t.epoch, t.to, Counts(expired=t.permits)) for t in taken]
        return Outcomes(
            replica=self._context.view().node_id,
            items=tuple(items),
            at_ms=self._context.clock.wall_ms(),
        )

    async def run(self) -> None:
        """Send the queued transfers until cancelled."""
        while True:
            command = self.take()
            if command is None:
                await wait_for_event(self._wake, math.inf)
                continue
            with suppress(RegistryError, TimeoutError):
                async with asyncio.timeout(DEADLINE_S):
                    await self._context.propose(command)
            await asyncio.sleep(SEND_EACH_S)
