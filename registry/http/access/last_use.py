"""Records in the Raft log when each token was last used, to the hour.

If a token's stored time is over an hour old, its next use is written at once. If a
token is in constant use, its stored time is updated somewhat before the hour is over.
That write can then wait, and be batched with the writes for other tokens.
"""

import asyncio
from contextlib import suppress
from itertools import islice

from registry.errors import RegistryError
from registry.http.access.gate import Gate
from registry.ports import Consensus
from registry.replication.context import DEADLINE_S, ReplicaContext
from registry.state.catalog.commands import NoteTokenUse
from registry.state.catalog.limits import MAX_TOKENS
from registry.state.catalog.tokens.expiry import HOUR_MS
from registry.state.catalog.tokens.store import USES_PER_TOKEN

EACH_S = 2.0
# The uses of tokens are collected for this long, and then written in one command. That
# command carries the time of the latest use.
BATCH_MS = 300_000
RENEW_MS = HOUR_MS - 2 * BATCH_MS
MAX_BATCH = 1_000
MAX_PENDING = USES_PER_TOKEN * MAX_TOKENS
STOP_WITHIN_S = 1.0


class UseReporter:
    """Writes to the Raft log when each token was last used.

    The gate notes in ``Gate.used`` which tokens it has accepted. This class collects
    them from there.
    """

    def __init__(
        self, context: ReplicaContext, gate: Gate, consensus: Consensus
    ) -> None:
        self._consensus = consensus
        self._context = context
        self._gate = gate
        self._lane = context.pacer.lane("tokens")
        # The uses that are not written yet. Maps ``TokenEntry.id`` to the time of the
        # last use, oldest first.
        self._pending: dict[str, int] = {}
        self._write_at_s = 0.0

    async def run(self) -> None:
        """Call ``report`` periodically, until cancelled."""
        while True:
            await asyncio.sleep(EACH_S)
            await self.report()

    async def stop(self) -> None:
        """Write the pending uses, unless that would delay the replica's shutdown."""
        self._write_at_s = 0.0
        with suppress(TimeoutError):
            await asyncio.wait_for(self.report(), STOP_WITHIN_S)

    async def report(self) -> None:
        """Collect the token uses from the gate, and write those that are due."""
        context, now_ms = self._context, self._context.clock.wall_ms()
        async for part in self._lane.slices(list(self._gate.used)):
            self._gate.used.difference_update(part)
            for entry_id in (one for ids in part for one in ids):
                self._take(entry_id, now_ms)
        is_due = self._pending and context.clock.now_s() >= self._write_at_s
        if not (is_due and context.catalog.rules.tokens):
            return
        # Normally we write only if there is a leader. During shutdown, try even if none
        # is known: this replica may have just stepped down as leader, and may not know
        # its successor yet.
        if context.proposals.has_leader() or context.view().stopping:
            with suppress(RegistryError):  # The next call of ``report`` tries again.
                # Catch up first, so that an old use does not overwrite a later use that
                # this replica has not applied yet.
                await self._consensus.read_barrier(
                    deadline_s=context.clock.now_s() + DEADLINE_S
                )
                while self._pending:
                    await self._write_oldest()
                self._write_at_s = context.clock.now_s() + BATCH_MS / 1000

    def _take(self, entry_id: str, now_ms: int) -> None:
        # The age is negative if the stored time came from a clock that was ahead.
        age_ms = now_ms - self._context.catalog.tokens.used_ms.get(entry_id, 0)
        self._pending.pop(entry_id, None)
        if abs(age_ms) >= RENEW_MS and len(self._pending) < MAX_PENDING:
            self._pending[entry_id] = now_ms
            if age_ms >= HOUR_MS:
                self._write_at_s = 0.0

    async def _write_oldest(self) -> None:
        context, oldest = self._context, list(islice(self._pending.items(), MAX_BATCH))
        batch = {one: ms for one, ms in oldest if abs(ms - oldest[0][1]) <= BATCH_MS}
        at_ms, stored = max(batch.values()), context.catalog.tokens.used_ms
        # Another replica may have written a later use meanwhile.
        recent = range(at_ms - RENEW_MS + 1, context.clock.wall_ms() + RENEW_MS)
        if ids := tuple(one for one in batch if stored.get(one, 0) not in recent):
            await context.propose(NoteTokenUse(ids=ids, at_ms=at_ms))
        for entry_id in batch:
            self._pending.pop(entry_id, None)
