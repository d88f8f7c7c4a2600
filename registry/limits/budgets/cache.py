"""The cache class for everything that the protocols render from the catalog.

It tracks sizes and evicts. Invalidation is up to the cache's owner, as each protocol
has its own rule for that. Each cache has its own size limit, and the replica's budget
(``memory_budget``) evicts earlier when memory is short.
"""

from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterable, Iterator
from contextlib import contextmanager

from registry.limits.budgets.memory_budget import CACHES, Evictable

# A new entry up to this size, such as a usual list of instances, is always accepted,
# even if memory is short.
LARGE_BYTES = 2 * 1024**2


class Cache[K: Hashable, V](Evictable):
    """A cache bounded by the sum of its entries' sizes, which are usually bytes.

    When the sum grows beyond the bound, the oldest entries are evicted. ``put``,
    ``touch`` and the end of ``using`` make an entry the newest one; ``get`` does not.

    Invariant: each key is either in ``_unused`` or in ``_users``.
    """

    def __init__(
        self,
        max_size: int,
        *,
        overhead: int = 0,
        keeps_newest: bool = False,
        on_drop: Callable[[K, V], None] | None = None,
        unit_bytes: int = 1,
        extra_bytes: int = 0,
    ) -> None:
        """``overhead`` is added to the size of each entry.

        An entry that exceeds ``max_size`` by itself is dropped, unless the cache
        ``keeps_newest``. ``on_drop`` gets each entry that is evicted, dropped or
        replaced.

        The replica's memory budget counts ``unit_bytes`` for each unit of size, and
        ``extra_bytes`` for each entry. With ``unit_bytes=0``, the budget never evicts
        from this cache. Use that for small tables whose entries cannot be rebuilt.
        """
        # If the owner lowers this limit, nothing is evicted until an entry is added or
        # grows.
        self.max_size = max_size
        self._overhead = overhead
        self._keeps_newest = keeps_newest
        self._on_drop = on_drop
        self._values: dict[K, V] = {}
        self._sizes: dict[K, int] = {}
        # The keys that may be evicted, oldest first, each with the time at which its
        # last use ended.
        self._unused: OrderedDict[K, float] = OrderedDict()
        self._users: dict[K, int] = {}
        self.size = 0
        # Bind the dict's own methods, so that a hit on the fast path costs no Python
        # call.
        self.get = self._values.get
        self.values = self._values.values
        self._unit_bytes, self._extra_bytes = unit_bytes, extra_bytes
        if unit_bytes:
            CACHES.add(self)

    def __len__(self) -> int:
        return len(self._values)

    @property
    def memory_bytes(self) -> int:
        """An estimate of the memory that the entries take."""
        return self.size * self._unit_bytes + len(self._values) * self._extra_bytes

    def evict(self) -> bool:
        """Drop the oldest unused entry. Return False if there is none."""
        if len(self._unused) <= (1 if self._keeps_newest else 0):
            return False
        self.drop(next(iter(self._unused)))
        return True

    def has_room_for(self, entry_bytes: int) -> bool:
        """Evict entries to fit a large new one. Return False if it cannot fit."""
        while entry_bytes > LARGE_BYTES and self.memory_bytes > self.max_used_bytes:
            if not self.evict():
                return False
        return True

    def put(self, key: K, value: V, size: int) -> None:
        """Add an entry, or replace it."""
        self.drop(key)
        self._values[key], self._sizes[key], self._unused[key] = value, 0, 0.0
        self.resize(key, size)

    def resize(self, key: K, size: int) -> None:
        """Set the size of an entry, if it is still there. This may evict the entry."""
        if key not in self._sizes:
            return
        size += self._overhead
        growth, self._sizes[key] = size - self._sizes[key], size
        self.size += growth
        if size > self.max_size and key in self._unused and not self._keeps_newest:
            self.drop(key)
        while growth > 0 and self.size > self.max_size and self.evict():
            pass

    def touch(self, key: K) -> None:
        """Make an entry the newest one. The entry must not be in use."""
        self._unused.move_to_end(key)

    def drop(self, key: K) -> None:
        """Remove an entry if it is there, even if it is in use."""
        if key not in self._values:
            return
        value = self._values.pop(key)
        self.size -= self._sizes.pop(key)
        self._unused.pop(key, None)
        self._users.pop(key, None)
        if self._on_drop is not None:
            self._on_drop(key, value)

    def clear(self) -> None:
        """Remove all entries, without calling ``on_drop``."""
        for table in (self._values, self._sizes, self._unused, self._users):
            table.clear()
        self.size = 0

    @contextmanager
    def using(self, key: K, now_s: Callable[[], float]) -> Iterator[V]:
        """Protect an entry from eviction while the block lasts."""
        value = self._values[key]
        self._unused.pop(key, None)
        self._users[key] = self._users.get(key, 0) + 1
        try:
            yield value
        finally:
            if self._values.get(key) is value:  # The entry may have been dropped.
                self._users[key] -= 1
                if not self._users[key]:
                    del self._users[key]
                    self._unused[key] = now_s()

    def is_in_use(self, key: K) -> bool:
        """Return True if a ``using`` block currently protects the entry."""
        return key in self._users

    def unused(self) -> Iterable[K]:
        """Return the keys that may be evicted, oldest first."""
        return self._unused.keys()

    def drop_idle(self, before_s: float) -> bool:
        """Drop the oldest entry if it has not been used since ``before_s``.

        Return True if it was dropped.
        """
        for key, used_s in self._unused.items():
            if used_s >= before_s:
                break
            self.drop(key)
            return True
        return False
