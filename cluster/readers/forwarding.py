"""Forwards a read replica's writes to its feeder, in batches.

The callers get their results once the batch is applied on the read replica.

Each batch is sent at most once, because the ledger could not detect a duplicate
(invariant I6 in docs/internals/architecture.md). The ledger remembers the batch numbers
of members, but not those of read replicas, since their names change often. If a batch
is refused, its commands are sent again in a new batch. That is the only retry.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, replace

import msgspec

from cluster.batcher import AttemptOutcome, Batcher, OnOutcome
from cluster.config import ClusterConfig
from cluster.errors import NoLeader, OutcomeUnknown, Removed, Stopping
from cluster.ledger import Batch, BatchResult, Ledger
from cluster.readers.messages import Write, Written
from cluster.state_machine import POSITIONS_PER_INDEX

# The batcher's timeout for one attempt. It is longer than any caller waits, so the
# batcher never sends a batch twice.
NEVER_S = 86_400.0

_batches = msgspec.msgpack.Decoder(Batch)


class _PartOfEntry(BatchResult, frozen=True, gc=False):
    """The result of this read replica's commands within a larger log entry.

    The feeder may put other commands into the same entry. ``offset`` says how many of
    them come before ours.
    """

    offset: int

    @property
    def position(self) -> int:
        return self.index * POSITIONS_PER_INDEX + self.offset


@dataclass(slots=True)
class _Flight:
    number: int
    holder: str
    answer: OnOutcome
    result: _PartOfEntry | None = None


class Forwarding:
    """Batches a read replica's writes, and sends them to a member.

    ``send(write)`` returns the id of the member that got the write, or "" if no member
    can take it now.
    """

    def __init__(
        self, config: ClusterConfig, ledger: Ledger, send: Callable[[Write], str]
    ) -> None:
        self._ledger, self._send = ledger, send
        self._loop = asyncio.get_running_loop()
        self._flight: _Flight | None = None
        self.batcher = Batcher(
            config.node_id,
            b"",
            self._submit,
            timing=replace(config.timing, attempt_s=NEVER_S),
            # The feeder passes our whole batch to ``propose_all``, which accepts at
            # most ``command_bytes`` in total. So our batches get that size limit.
            limits=replace(config.limits, entry_bytes=config.limits.command_bytes),
            schema=lambda: ledger.min_schema,
            may_be_large=config.may_be_large,
        )

    @property
    def holder(self) -> str:
        """The member whose answer to our batch we await; empty if there is none."""
        flight = self._flight
        return flight.holder if flight and flight.result is None else ""

    def _submit(self, payload: bytes, answer: OnOutcome) -> Callable[[], None]:
        batch = _batches.decode(payload)
        within_s = self.batcher.last_deadline_s - self._loop.time()
        holder = self._send(Write(batch.number, batch.commands, within_s))
        if not holder:
            return self._loop.call_soon(answer, AttemptOutcome.REFUSED, None).cancel
        self._flight = _Flight(batch.number, holder, answer)
        return self._forget

    def _forget(self) -> None:
        self._flight = None

    def on_written(self, written: Written) -> None:
        """Handle the member's answer to the batch in flight."""
        flight = self._flight
        if flight is None or flight.number != written.number:
            return
        if written.failure is None:
            index, offset = divmod(written.position, POSITIONS_PER_INDEX)
            flight.result = _PartOfEntry(index, written.outcomes, offset)
            self.applied()
        elif isinstance(
            error := written.failure.error(), NoLeader | Stopping | Removed
        ):
            self._flight = None
            flight.answer(AttemptOutcome.REFUSED, None)
        else:
            self.batcher.give_up(error)

    def applied(self) -> None:
        """Answer the callers once their batch is applied on this read replica."""
        flight = self._flight
        if flight and flight.result and flight.result.index <= self._ledger.index:
            self._flight = None
            flight.answer(AttemptOutcome.DONE, flight.result)

    def lost(self, member: str) -> None:
        """Give up the batch in flight if it awaits an answer from ``member``."""
        if member == self.holder:
            text = f"{member} took the write from this read replica, and did not answer"
            self.batcher.give_up(OutcomeUnknown(text))
