"""Applies the feeder's messages to a read replica, and tracks the age of its state.

The feeder is the member that sends the applied entries. I1, I7 and I10 are invariants
in docs/internals/architecture.md.

1. Each subscription to a feeder has a number. Messages of a former subscription are
   dropped, so the entries of two feeders never mix.
2. After each `Entries` message, our CRC must equal the feeder's (I1). We ignore a new
   feeder's status until the CRCs have matched once, since that feeder's history may
   differ from ours.
3. The applied index never decreases (I7). If a feeder's log does not continue our
   state, the read replica starts over with an empty state.
4. The age of our state is measured on our own clock. The feeder answers each poll with
   a status, which has its applied index. Once we have applied that index, our state is
   as fresh as the feeder's was when we sent the poll (I10).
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

# The most status messages from the feeder that we keep. A status contains a log index,
# and we keep it until we have applied the log up to that index. At the limit, a new
# status replaces the newest one that we have kept.
MAX_AWAITED = 1_024


class OtherHistory(Exception):
    """The feeder's entries do not fit the state that this read replica has.

    Either they do not start right after our last applied entry, or our CRC differs from
    the feeder's after we have applied them.
    """


class Intake:
    """Applies the feeder's entries and snapshots to the ledger.

    ``on_applied()`` is called after each `Entries` or `Piece` has been processed.
    """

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
        # This queue needs no limit: the feeder sends at most ``feed.WINDOW_BYTES`` of
        # unprocessed data.
        self._inbox: asyncio.Queue[tuple[Piece | Entries, int]] = asyncio.Queue()
        self._chunks: deque[bytes] = deque()
        # The feeder's status messages that we keep until we have applied as much of the
        # log as the feeder had. Each item is (the feeder's applied index, time of our
        # poll, the feeder's lag).
        self._awaited: deque[tuple[int, float, float]] = deque()
        self.subscription = self.taken_bytes = 0
        # True once a CRC comparison has shown that the present feeder has the same
        # history as this read replica.
        self.is_confirmed = False
        self.has_state = self.caught_up = self.is_restoring = False
        # Two points in time. ``heard_s`` is when our feeder last had contact with its
        # leader. ``complete_s`` says how fresh our state is: it has all writes that
        # were acknowledged before that time.
        self.heard_s = self.complete_s = -inf
        self.snapshots = self.comparisons = 0

    @property
    def is_receiving(self) -> bool:
        """True while a snapshot is partly received."""
        return bool(self._chunks)

    def subscribe(self) -> int:
        """Begin a new subscription; return our applied index (0 if we lack a state)."""
        self.subscription += 1
        self.taken_bytes, self.is_confirmed = 0, False
        self._chunks.clear()
        return self._ledger.index if self.has_state else 0

    def take(self, message: Piece | Entries, size_bytes: int) -> None:
        """Queue a message of the feeder."""
        if message.subscription == self.subscription:
            self._inbox.put_nowait((message, size_bytes))

    def note(self, status: Status) -> None:
        """Use a status of the feeder to update the age of our state."""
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
        """Apply the feeder's messages until cancelled.

        Raises OtherHistory, and any error that the ledger raises.
        """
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
