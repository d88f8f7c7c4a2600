"""Scans a restored catalog in the background."""

import asyncio
from collections.abc import Callable, Sequence

from registry.limits.budgets.pacer import SLICE, Lane

# ``begin`` visits this many items itself, so that a small catalog is scanned in one
# step. The background task visits the rest.
FIRST_ITEMS = 500


class CatalogScan[T]:
    """Calls ``visit`` for each item, a few items at a time.

    An item may have been removed from the catalog by the time it is visited.
    """

    def __init__(self, visit: Callable[[T], None], lane: Lane) -> None:
        self._visit = visit
        self._lane = lane
        self._left: list[T] = []
        self._begun = asyncio.Event()

    @property
    def is_done(self) -> bool:
        return not self._left

    def begin(self, items: Sequence[T]) -> None:
        """Start a scan, replacing any scan in progress.

        Items are visited in slices, starting at the end of the list.
        """
        self._left = list(items)
        self._step(FIRST_ITEMS)
        self._begun.set()

    async def run(self) -> None:
        """Complete each scan that ``begin`` starts. Runs until cancelled."""
        while True:
            await self._begun.wait()
            self._begun.clear()
            while self._left:
                await self._lane.pause()
                self._step(SLICE)

    def _step(self, count: int) -> None:
        items = self._left[-count:]
        del self._left[-count:]
        for item in items:
            self._visit(item)
