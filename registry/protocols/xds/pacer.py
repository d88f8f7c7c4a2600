"""Spreads long work over turns of the event loop, which Raft shares."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from time import perf_counter
from typing import TypeVar

# For all tasks that share a pacer.
PER_TURN_S = 0.004
SLICE = 200

T = TypeVar("T")


class Pacer:
    """Short work never waits."""

    def __init__(self) -> None:
        self._began_s: float | None = None

    async def pause(self) -> None:
        """Return in a turn of the loop that has time left."""
        while self._began_s is not None:
            if perf_counter() - self._began_s < PER_TURN_S:
                return
            await asyncio.sleep(0)
        self._began_s = perf_counter()
        asyncio.get_running_loop().call_soon(self._next_turn)

    async def slices(
        self, items: Sequence[T], size: int = SLICE
    ) -> AsyncIterator[Sequence[T]]:
        """Yield the items in slices, with pauses."""
        for start in range(0, len(items), size):
            await self.pause()
            yield items[start : start + size]

    def _next_turn(self) -> None:
        self._began_s = None
