"""A priority queue of items, ordered by when each must next be examined.

For each item, the heap holds a time before which the item certainly does not expire. A
renewal does not touch the heap. When that time comes, the owner looks up the true
deadline, and either expires the item or puts it back. So renewals cost nothing here,
and each lease is examined about once per TTL.
"""

from collections.abc import Hashable
from heapq import heapify, heappop, heappush

# The heap is compacted when it has this many more outdated entries than live ones.
SPARE_ENTRIES = 1_000


class Deadlines[T: Hashable]:
    """A heap of items by time, in which rescheduling an item is cheap.

    Invariant: for each item and time in ``_times``, the heap has an entry. All other
    heap entries are outdated, and are skipped. Outdated entries never outnumber the
    items by more than about SPARE_ENTRIES.
    """

    __slots__ = ("_count", "_heap", "_times")

    def __init__(self) -> None:
        self._heap: list[tuple[float, int, T]] = []
        self._times: dict[T, float] = {}
        self._count = 0

    def __contains__(self, item: T) -> bool:
        return item in self._times

    def __len__(self) -> int:
        return len(self._times)

    @property
    def entries(self) -> int:
        """The size of the heap, with outdated entries."""
        return len(self._heap)

    def put(self, item: T, at_s: float) -> None:
        """Schedule an item for this time, replacing its earlier schedule."""
        if self._times.get(item) == at_s:
            return
        self._times[item] = at_s
        self._count += 1
        heappush(self._heap, (at_s, self._count, item))
        if len(self._heap) > 2 * len(self._times) + SPARE_ENTRIES:
            self._remove_outdated()

    def _remove_outdated(self) -> None:
        """Compact the heap, which constant re-registration would otherwise fill."""
        get = self._times.get
        self._heap = [entry for entry in self._heap if get(entry[2]) == entry[0]]
        heapify(self._heap)

    def drop(self, item: T) -> None:
        self._times.pop(item, None)

    def next_s(self) -> float | None:
        """Return when the next item must be examined."""
        while self._heap:
            at_s, _count, item = self._heap[0]
            if self._times.get(item) == at_s:
                return at_s
            heappop(self._heap)
        return None

    def pop_due(self, now_s: float, max_items: int) -> list[T]:
        """Remove and return at most ``max_items`` items that are due."""
        due: list[T] = []
        while len(due) < max_items:
            next_s = self.next_s()
            if next_s is None or next_s > now_s:
                break
            _at_s, _count, item = heappop(self._heap)
            del self._times[item]
            due.append(item)
        return due
