"""Lets the readers of one turn of the event loop wait for one barrier together.

A barrier costs a round trip to a majority, however many wait for it. Busy clients would
form small groups, each with its own barrier. So when many readers wait, the next
barrier waits a moment for the clients that were just answered, as the batcher does.
"""

import asyncio
from contextlib import suppress

from registry.ports import Consensus
from registry.replication.shared import Shared

# With fewer readers at once, no barrier waits for more of them.
CROWD = 8
# The wait ends when this share of the crowd has joined.
ENOUGH_SHARE = 0.9
# Otherwise it lasts as long as the last barrier took, within these bounds.
MIN_GATHER_S, MAX_GATHER_S = 0.001, 0.01


class SharedBarriers:
    """A reader only joins a barrier that has not begun, so its read is linearizable."""

    def __init__(self, consensus: Consensus) -> None:
        self._consensus = consensus
        self._next: Shared[None] | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        # The readers of the next barrier, and of all barriers.
        self._joined = self._waiting = 0
        # How many waited when the last barrier ended, and how long that took.
        self._crowd, self._took_s = 0, 0.0
        # If several barriers end in a row, only the first one sees the whole crowd.
        self._has_ended = False
        self._has_gathered = asyncio.Event()

    def barrier(self, deadline_s: float) -> asyncio.Future[None]:
        """Wait until every write that was acknowledged before is applied here.

        The future fails like ``Consensus.barrier``, at the first reader's deadline.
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
