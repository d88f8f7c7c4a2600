"""Lets consistent reads that arrive together share one read barrier.

A consistent read must first wait until this replica has applied every write
acknowledged so far. That wait is called a read barrier. It costs one round trip to a
majority of the members, regardless of how many readers share it.

With busy clients, the readers would split into many small groups, each with its own
barrier. To avoid that, the next barrier is delayed briefly when many readers are
waiting. That gives the clients that just got a response the time to send their next
read. Writes to the log are gathered into batches in the same way.
"""

import asyncio
from contextlib import suppress

from registry.ports import Consensus
from registry.replication.shared import Shared

# The "crowd" is the number of readers that were waiting when the last barrier ended.
# The next barrier is delayed to gather more readers only if the crowd is at least this
# large.
CROWD = 8
# A delayed barrier begins as soon as this fraction of the crowd has joined it.
ENOUGH_SHARE = 0.9
# If too few readers join, a delayed barrier begins after a timeout. The timeout is the
# time that the last barrier took, limited to this range.
MIN_GATHER_S, MAX_GATHER_S = 0.001, 0.01


class SharedBarriers:
    """Runs one read barrier for a whole group of consistent reads.

    A reader joins only a barrier that has not begun yet. So the barrier covers every
    write that was acknowledged before the read, which makes the read linearizable.
    """

    def __init__(self, consensus: Consensus) -> None:
        self._consensus = consensus
        self._next: Shared[None] | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        # ``_joined`` counts the readers that wait for the next barrier, and
        # ``_waiting`` counts those that wait for any barrier.
        self._joined = self._waiting = 0
        # ``_crowd`` is how many readers were waiting when the last barrier ended, and
        # ``_took_s`` is how long that barrier took.
        self._crowd, self._took_s = 0, 0.0
        # Becomes False when a barrier begins, and True when any barrier ends. Several
        # barriers can run at once. If they end one after another, this flag lets only
        # the first of them update ``_crowd``. The later ones would count too few
        # readers, because the first barrier's readers are gone by then.
        self._has_ended = False
        self._has_gathered = asyncio.Event()

    def barrier(self, deadline_s: float) -> asyncio.Future[None]:
        """Wait until this replica has applied every write acknowledged so far.

        The future fails with the same errors as ``Consensus.read_barrier``. Its
        deadline is that of the first reader that joined the barrier.
        """
        if self._next is None:
            self._next, self._joined = Shared(), 0
            self._next.begin(self._wait(self._next, deadline_s), self._tasks)
            self._has_gathered.clear()
        self._joined += 1
        self._waiting += 1
        if self._joined >= ENOUGH_SHARE * self._crowd:
            self._has_gathered.set()
        return self._next

    async def _wait(self, answer: Shared[None], deadline_s: float) -> None:
        if self._crowd >= CROWD and not self._has_gathered.is_set():
            with suppress(TimeoutError):
                wait_s = min(max(self._took_s, MIN_GATHER_S), MAX_GATHER_S)
                async with asyncio.timeout(wait_s):
                    await self._has_gathered.wait()
        self._next, self._has_ended, joined = None, False, self._joined
        now_s = asyncio.get_running_loop().time
        began_s = now_s()
        try:
            await self._consensus.read_barrier(deadline_s=deadline_s)
        except Exception as error:
            answer.fail(error)
        else:
            answer.set_result(None)
        finally:
            if not self._has_ended:
                self._crowd, self._took_s = self._waiting, now_s() - began_s
            self._has_ended = True
            self._waiting -= joined
