"""Spreads long work over turns of the event loop, which Raft shares."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Sequence
from time import perf_counter
from typing import TypeVar

# For all tasks that share a pacer.
PER_TURN_S = 0.004
SLICE = 200
# A thousand streams may wait. To wake them all would itself fill the turn.
WOKEN_PER_TURN = 32

T = TypeVar("T")


class Pacer:
    """Short work never waits."""

    def __init__(self) -> None:
        # None: nothing was done in this turn.
        self._began_s: float | None = None
        self._waiting: deque[asyncio.Future[None]] = deque()

    async def pause(self) -> None:
        """Return in a turn of the loop that has time left."""
        join = self._waiting.append
        while not self._has_time():
            waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            join(waiter)
            await waiter
            join = self._waiting.appendleft  # If woken in vain, it keeps its place.

    async def slices(
        self, items: Sequence[T], size: int = SLICE
    ) -> AsyncIterator[Sequence[T]]:
        """Yield the items in slices, with pauses."""
        for start in range(0, len(items), size):
            await self.pause()
            yield items[start : start + size]

    def _has_time(self) -> bool:
        if self._began_s is None:
            self._began_s = perf_counter()
            asyncio.get_running_loop().call_soon(self._next_turn)
            return True
        return perf_counter() - self._began_s < PER_TURN_S

    def _next_turn(self) -> None:
        self._began_s = None
        for _ in range(min(WOKEN_PER_TURN, len(self._waiting))):
            waiter = self._waiting.popleft()
            if not waiter.done():
                waiter.set_result(None)
        if self._waiting:  # Those that were woken may be cancelled before they run.
            asyncio.get_running_loop().call_soon(self._has_time)
