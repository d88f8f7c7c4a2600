"""Lets consistent reads that arrive together share one read barrier.

A barrier costs one round trip to a majority, regardless of how many readers wait for
it. Busy clients would form many small groups, each with its own barrier. So when many
readers are waiting, the next barrier is delayed briefly, until the clients that just
got a response have sent their next read. The batcher of log writes gathers its writers
in the same way.
"""

import asyncio
from contextlib import suppress

from registry.ports import Consensus
from registry.replication.shared import Shared

# A barrier is delayed to gather more readers, but only if at least this many readers
# were waiting when the last barrier ended.
CROWD = 8
# The delay ends once the number of waiting readers reaches this fraction of the number
# that were waiting when the last barrier ended.
ENOUGH_SHARE = 0.9
# If too few readers join, the delay lasts as long as the last barrier took, but stays
# within these bounds.
MIN_GATHER_S, MAX_GATHER_S = 0.001, 0.01


class SharedBarriers:
    """Lets readers share barriers.

    A reader joins only a barrier that has not begun yet, so its read is linearizable.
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
        # True if a barrier has ended since the newest barrier began. If several
        # barriers end in a row, only the first updates ``_crowd``, because the later
        # ones would count only the readers that are left.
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
