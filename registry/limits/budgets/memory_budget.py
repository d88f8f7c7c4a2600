"""One memory budget for everything that a replica can rebuild, or do without.

A replica's memory is divided like this:

    | the program, replicated state, connections | metrics | caches | free | reserve |

The first part is fixed: nothing in it can be evicted. The budget controls the next two
parts: the traffic metrics of services (``Figures``), and the caches.

We do not know the size of the fixed part. So the budget measures the whole process to
find out how much memory is free, and applies one rule: **caches and traffic metrics
together may be as large as the free memory.** The more they grow, the less is free, so
they stop growing at half of the memory that the fixed part leaves. If the fixed part
grows, they shrink. If the size of a cache is estimated badly, that only shifts the
point at which they stop.

Memory is freed in this order:

1. Caches are evicted first, beginning with the largest.
2. Once the caches are down to their minimum share, traffic metrics are evicted,
   beginning with those of ended services. The metrics of ended services are also
   evicted whenever all traffic metrics together exceed ``ENDED_SHARE`` of the limit.
   Otherwise the metrics of many short jobs would crowd the caches out.
3. Entries that a request is using, and the traffic metrics of a running canary release,
   are never evicted. But once nothing is free, a cache refuses new entries that are
   larger than ``LARGE_BYTES``.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from enum import IntEnum
from math import inf
from typing import Protocol
from weakref import WeakSet

# The share of the memory limit that the process may use. The rest is a reserve for
# bursts and for the kernel's buffers.
USABLE_SHARE = 0.9
# Once memory is low, it counts as low until this share of the limit is free again, so
# the alert does not flap.
RELIEF_SHARE = 0.02
ENDED_SHARE = 1 / 16
# Caches and traffic metrics may each use at least LEAST_SHARE of the memory limit, even
# if less memory seems to be free. A process keeps much of the memory that it frees, and
# reuses it later, so more memory is available than the size of the process suggests.
# While memory is low (``is_low``), this minimum drops to LAST_SHARE.
LEAST_SHARE, LAST_SHARE = 1 / 32, 1 / 64
# The entries to evict in one step, which takes under a millisecond.
EVICTED_AT_ONCE = 20
# When traffic metrics exceed their limit, they are evicted down to this fraction of the
# limit. Each eviction scans all service names, so it should be rare.
FIGURES_LEFT = 0.9


class Evictable(ABC):
    """A cache that the budget can shrink. It must add itself to ``CACHES``."""

    # Once the cache is larger than this, it refuses large new entries. The budget sets
    # this while memory is low (rule 3 in the module's docstring).
    max_used_bytes: float = inf

    @property
    @abstractmethod
    def memory_bytes(self) -> int:
        """An estimate of the memory that its entries take."""

    @abstractmethod
    def evict(self) -> bool:
        """Drop the oldest unused entry. Return False if there is none."""


class Worth(IntEnum):
    """How valuable a service's traffic metrics are. The lowest are evicted first."""

    ENDED = 0
    # The service has no instance, but people may look into its outage.
    DOWN = 1
    RUNNING = 2
    # Calls of the service have failed in the last minute.
    FAILING = 3
    # The verdict on a running canary release depends on these traffic metrics.
    RELEASING = 4


class Figures(Protocol):
    """A table of traffic metrics by service.

    The table reports the metrics of an evicted service as unknown.
    """

    evictable_up_to: Worth

    @property
    def memory_bytes(self) -> int:
        """An estimate of the memory that the traffic metrics take."""

    def names(self) -> list[str]:
        """Return a new list of the services' names, oldest first."""

    def forget(self, name: str) -> None:
        """Drop the traffic metrics of a service, if there are any."""


# All caches of the process. The set is global because the memory limit is, too.
CACHES: WeakSet[Evictable] = WeakSet()


class MemoryBudget:
    """Decides what to evict.

    The calling code measures the size of the process, and paces the steps of an
    eviction.
    """

    def __init__(
        self,
        limit_bytes: int,
        figures: Sequence[Figures],
        worth_of: Callable[[str], Worth],
        caches: WeakSet[Evictable] = CACHES,
    ) -> None:
        self.limit_bytes = limit_bytes
        self._figures = figures
        self._worth_of = worth_of
        self._caches = caches
        # An attempt to evict traffic metrics may fail to free enough memory. For each
        # ``Worth`` up to which we tried to evict, this is the size of the metrics after
        # the last such failure. We do not try again until the metrics have grown beyond
        # that size.
        self._stuck_bytes: dict[Worth, int] = {}
        # True if the process has begun to use its reserve.
        self.is_low = False
        self.evicted = {"caches": 0, "figures": 0}

    @property
    def caches_bytes(self) -> int:
        return sum([cache.memory_bytes for cache in self._caches])

    @property
    def figures_bytes(self) -> int:
        return sum([table.memory_bytes for table in self._figures])

    def enforce(self, resident_bytes: int) -> Iterator[None]:
        """Evict in steps whatever does not fit, given the process's resident size."""
        free_bytes = USABLE_SHARE * self.limit_bytes - resident_bytes
        self.is_low = free_bytes < self.is_low * RELIEF_SHARE * self.limit_bytes
        least_bytes = self.limit_bytes * (LAST_SHARE if self.is_low else LEAST_SHARE)
        yield from self._shrink_figures(ENDED_SHARE * self.limit_bytes, Worth.ENDED)
        yield from self.shrink_caches(max(least_bytes, free_bytes - self.figures_bytes))
        for cache in self._caches:
            if not self.is_low:
                cache.max_used_bytes = inf
            elif cache.max_used_bytes == inf:
                share_bytes = LEAST_SHARE * self.limit_bytes
                cache.max_used_bytes = max(share_bytes, cache.memory_bytes)
        left_bytes = max(least_bytes, free_bytes - min(least_bytes, self.caches_bytes))
        yield from self._shrink_figures(left_bytes, Worth.FAILING)

    def evict_all(self) -> Iterator[None]:
        """Evict, in steps, everything that may be evicted."""
        yield from self.shrink_caches()
        yield from self._shrink_figures(0, Worth.FAILING)

    def shrink_caches(self, to_bytes: float = 0) -> Iterator[None]:
        """Evict cache entries in steps, to shrink the caches to ``to_bytes``.

        The amount to evict is calculated once, at the start. So if entries are added
        between the steps, the caches may end up larger than ``to_bytes``.
        """
        caches = list(self._caches)
        excess_bytes = self.caches_bytes - to_bytes
        while caches and excess_bytes > 0:
            largest = max(caches, key=_memory_of)
            for _ in range(EVICTED_AT_ONCE):
                before_bytes = largest.memory_bytes
                if excess_bytes <= 0 or not largest.evict():
                    caches.remove(largest)
                    break
                excess_bytes -= before_bytes - largest.memory_bytes
                self.evicted["caches"] += 1
            yield

    def _shrink_figures(self, to_bytes: float, up_to: Worth) -> Iterator[None]:
        """Evict traffic metrics whose ``Worth`` is at most ``up_to``, in steps.

        If a pass finds too little to evict, the next pass runs only after the traffic
        metrics have grown.
        """
        size_bytes = self.figures_bytes
        stuck_bytes = min(size_bytes, self._stuck_bytes.pop(up_to, 0))
        if size_bytes <= max(to_bytes, stuck_bytes / FIGURES_LEFT):
            self._stuck_bytes[up_to] = stuck_bytes
            return
        excess_bytes = size_bytes - FIGURES_LEFT * to_bytes
        for worth in range(up_to + 1):
            tables = [each for each in self._figures if worth <= each.evictable_up_to]
            for table in sorted(tables, key=_memory_of, reverse=True):
                for name in table.names():
                    if self._worth_of(name) <= worth:
                        excess_bytes -= self._forget(table, name)
                    if excess_bytes <= 0:
                        return
                    yield
        self._stuck_bytes[up_to] = int(FIGURES_LEFT * to_bytes + excess_bytes)

    def _forget(self, table: Figures, name: str) -> int:
        before_bytes = table.memory_bytes
        table.forget(name)
        freed_bytes = before_bytes - table.memory_bytes
        self.evicted["figures"] += freed_bytes > 0
        return freed_bytes


def _memory_of(holder: Evictable | Figures) -> int:
    return holder.memory_bytes
