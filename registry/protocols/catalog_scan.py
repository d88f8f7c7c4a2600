"""Goes through a restored catalog in slices, since Raft shares the event loop."""

import asyncio
from collections.abc import Callable, Sequence
from typing import Generic, TypeVar

# Items in one turn of the loop: a few milliseconds.
PER_TURN = 500

T = TypeVar("T")


class CatalogScan(Generic[T]):
    """Calls ``visit`` for each item. The item may have left the catalog by then."""

    def __init__(self, visit: Callable[[T], None]) -> None:
        self._visit = visit
        self._left: list[T] = []
        self._begun = asyncio.Event()

    @property
    def is_done(self) -> bool:
        return not self._left

    def begin(self, items: Sequence[T]) -> None:
        """Replace the scan under way. That of a small catalog is done at once."""
        self._left = list(items)
        self._step()
        self._begun.set()

    async def run(self) -> None:
        """Finish each scan that is begun, until cancelled."""
        while True:
            await self._begun.wait()
            self._begun.clear()
            while self._left:
                self._step()
                await asyncio.sleep(0)

    def _step(self) -> None:
        items = self._left[-PER_TURN:]
        del self._left[-PER_TURN:]
        for item in items:
            self._visit(item)
