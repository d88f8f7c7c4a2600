"""A map of limited size, for tables that a client could otherwise grow without end.

Two kinds of code do not use this map, and have their own logic for evicting entries:
the replicated state, and hot paths. Large values count against the memory budget, so
store them in ``budgets.cache`` instead.
"""

from collections import OrderedDict
from typing import ClassVar


class BoundedMap[K, V](OrderedDict[K, V]):
    """A dict that keeps only the ``most`` newest entries, ordered oldest first."""

    # The number of entries that all maps in this process have evicted.
    evictions: ClassVar[int] = 0

    def __init__(self, most: int) -> None:
        super().__init__()
        self._most = most

    def put(self, key: K, value: V) -> None:
        """Make this the newest entry, and evict the oldest if there are too many."""
        self[key] = value
        self.move_to_end(key)
        if len(self) > self._most:
            self.popitem(last=False)
            BoundedMap.evictions += 1
