"""Applies what the feeder sends to a read replica's ledger, and knows that state's age.

1. Each subscription has a number. Whatever belongs to a former one is dropped, so the
   entries of two feeders never mix.
2. After each message of entries, our CRC must equal the feeder's (I1). Until it has
   once, nothing that this feeder says counts: it may have another history.
3. The index never goes back (I7). A read replica that cannot go on starts over.
4. The age rests on our own clock. A status answers a poll; once we have applied its
   index, our state is as fresh as the feeder's was when we sent that poll (I10).
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from math import inf

from cluster.config import ClusterConfig
from cluster.ledger import Ledger
from cluster.ports import Worker
from cluster.raft.recovery import RESTORE_SLICE_S, restore_in_slices
from cluster.readers.messages import Entries, Piece, Status

# The most statuses whose index is awaited. Beyond that, the newest is replaced.
MAX_AWAITED = 1_024


class OtherHistory(Exception):
    """The feeder's log does not continue this read replica's state."""


class Intake:
    """``on_applied()`` is called after each step of the ledger."""

    def __init__(
        self,
        ledger: Ledger,
        config: ClusterConfig,
        worker: Worker,
        on_applied: Callable[[], None],
    ) -> None:
        self._ledger, self._config, self._worker = ledger, config, worker
        self._on_applied = on_applied
        self._now_s = asyncio.get_running_loop().time
        # The feeder's window bounds it.
        self._inbox: asyncio.Queue[tuple[Piece | Entries, int]] = asyncio.Queue()
        self._chunks: deque[bytes] = deque()
        # For each status: its index, when it was asked for, and the feeder's lag.
        self._awaited: deque[tuple[int, float, float]] = deque()
        self.subscription = self.taken_bytes = 0
        # True once the present feeder has the same history.
        self.is_confirmed = False
        self.has_state = self.caught_up = self.is_restoring = False
        # When a feeder last heard its leader, and when our state had all writes.
        self.heard_s = self.complete_s = -inf
        self.snapshots = self.comparisons = 0

    @property
    def is_receiving(self) -> bool:
        """True while a part of a snapshot has arrived."""
        return bool(self._chunks)

    def subscribe(self) -> int:
        """Begin a subscription, and return the index that it continues."""
        self.subscription += 1
        self.taken_bytes, self.is_confirmed = 0, False
        self._chunks.clear()
        return self._ledger.index if self.has_state else 0

    def take(self, message: Piece | Entries, size_bytes: int) -> None:
        """Queue a message of the feeder."""
        if message.subscription == self.subscription:
            self._inbox.put_nowait((message, size_bytes))

    def note(self, status: Status) -> None:
        """Take a status of the feeder."""
        if not self.is_confirmed:
            return
        silent_s = status.view.contact_age_s
        heard_s = -inf if silent_s is None else status.sent_s - silent_s
        self.heard_s = max(self.heard_s, heard_s)
        if len(self._awaited) >= MAX_AWAITED:
            self._awaited.pop()
        self._awaited.append((status.view.applied_index, status.sent_s, status.lag_s))
        self._settle()

    def _settle(self) -> None:
        while self._awaited and self._awaited[0][0] <= self._ledger.index:
            _, sent_s, lag_s = self._awaited.popleft()
            self.complete_s = max(self.complete_s, sent_s - lag_s)
            self.caught_up |= self._now_s() - sent_s <= self._config.timing.near_s

    async def run(self) -> None:
        """Apply until cancelled. Raises OtherHistory, and whatever the ledger does."""
        while True:
            message, size_bytes = await self._inbox.get()
            if message.subscription != self.subscription:
                continue
            self.taken_bytes += size_bytes
            if isinstance(message, Entries):
                await self._apply(message)
            elif message.chunk is not None:
                self._chunks.append(message.chunk)
            else:
                await self._restore()
            self._settle()
            self._on_applied()

    async def _apply(self, message: Entries) -> None:
        ledger, began_s = self._ledger, self._now_s()
        if message.index - len(message.entries) != ledger.index:
            raise OtherHistory(f"the feeder does not continue at index {ledger.index}")
        for entry in message.entries:
            if self._now_s() - began_s > RESTORE_SLICE_S:
                await asyncio.sleep(0)
                began_s = self._now_s()
                if message.subscription != self.subscription:
                    return
            ledger.apply(ledger.index + 1, entry)
        self.comparisons += 1
        if ledger.crc != message.crc:
            raise OtherHistory(f"at index {ledger.index}, the feeder has another CRC")
        self.is_confirmed = True

    async def _restore(self) -> None:
        chunks, self._chunks = self._chunks, deque()
        self.is_restoring = True
        limits = self._config.limits
        await restore_in_slices(self._ledger, _drained(chunks), self._worker, limits)
        self.is_restoring, self.has_state = False, True
        self.snapshots += 1


def _drained(chunks: deque[bytes]) -> Iterator[bytes]:
    """Yield the chunks, and free each one."""
    while chunks:
        yield chunks.popleft()
