"""Keeps a replica within its memory: measures the process, and applies the budget."""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from math import inf

import structlog

from registry.limits.budgets.memory_budget import Figures, MemoryBudget, Worth
from registry.node.allocator import resident_bytes, return_free_memory
from registry.node.check_memory import CheckMemory
from registry.node.quota_guard import QuotaGuard
from registry.replication.context import ReplicaContext
from registry.routing.canaries.verdicts.comparisons import is_running
from registry.routing.traffic.meter import TrafficMeter
from registry.support.bounded_map import BoundedMap

# The interval between memory checks. It must be short: whatever a busy replica
# allocates between two checks has to fit into the memory that the budget leaves free.
LOOK_EACH_S = 0.2
TRIM_EACH_S = 10.0
# While a replica loads a snapshot, it holds both the old state and the new state in
# memory. For that, the process may grow to this share of its memory limit. It may stay
# that large afterwards. So this value must be below ``quota_guard.RELIEVED_SHARE``, the
# share below which a memory shortage counts as over.
BOTH_STATES_SHARE = 0.8

log = structlog.get_logger()


def lacks_room_for_snapshot(limit_bytes: int) -> bool:
    """True if memory is too low to load a snapshot beside the current state."""
    used_bytes = resident_bytes() or 0
    if lacks_room := used_bytes > BOTH_STATES_SHARE * limit_bytes:
        log.warning(
            "Pausing to install a snapshot, as memory is short",
            resident_mib=used_bytes >> 20,
        )
    return lacks_room


class MemoryKeeper:
    """Evicts caches and traffic metrics when memory is short. Runs on every replica."""

    def __init__(
        self,
        context: ReplicaContext,
        limit_bytes: int,
        traffic: TrafficMeter,
        figures: Sequence[Figures],
        free_replaced: Callable[[], Iterable[None]] = tuple,
        measure: Callable[[], int | None] = resident_bytes,
        checks: CheckMemory | None = None,
        guard: QuotaGuard | None = None,
    ) -> None:
        """``figures`` are more tables of traffic metrics, evicted like ``traffic``."""
        self._catalog = context.catalog
        self._quotas = context.quotas
        self._clock = context.clock
        self._lane = context.pacer.lane("memory")
        self._traffic = traffic
        self._free_replaced = free_replaced
        self._measure = measure
        self._checks = checks
        self._guard = guard
        # The resident size is assumed to be half the limit until it has been measured.
        self._resident_bytes = limit_bytes // 2
        self._trimmed_s = -inf
        self.budget = MemoryBudget(limit_bytes, (traffic, *figures), self._worth_of)

    async def run(self) -> None:
        """Check the memory periodically until cancelled."""
        while True:
            self._quotas.follow_growth()
            await self.look()
            await asyncio.sleep(LOOK_EACH_S)

    async def look(self) -> None:
        """Measure the process, and evict whatever exceeds the budget."""
        self._resident_bytes = self._measure() or self._resident_bytes
        was_low = self.budget.is_low
        steps = chain(self._enforce(), self._free_replaced())
        async for _ in self._lane.paced(steps):
            pass
        if self.budget.is_low and not was_low:
            log.warning(
                "Memory is low",
                resident_mib=self._resident_bytes >> 20,
                limit_mib=self.budget.limit_bytes >> 20,
            )
        is_due = self._clock.now_s() >= self._trimmed_s + TRIM_EACH_S
        if is_due and self._resident_bytes > self.budget.limit_bytes / 2:
            self._trim()
        if self._guard is not None:
            if self._guard.would_lower(self._fixed_bytes()):
                self._trim()
            self._guard.fit(self._fixed_bytes())

    def _fixed_bytes(self) -> int:
        evictable_bytes = self.budget.caches_bytes + self.budget.figures_bytes
        return (self._measure() or 0) - evictable_bytes

    def _enforce(self) -> Iterator[None]:
        used_bytes = self._resident_bytes
        if self._checks is not None:
            yield from self._checks.fit(self.budget.limit_bytes, used_bytes)
            used_bytes += self._checks.workers_bytes
        yield from self.budget.enforce(used_bytes)

    def make_room(self) -> Iterator[None]:
        """Free memory in small steps, to prepare for loading a snapshot.

        During the load, the current state and the snapshot's state are both in memory.
        This may evict the traffic metrics. That loses little, because loading a
        snapshot resets most of them anyway.
        """
        yield from self._free_replaced()
        if self._resident_bytes > self.budget.limit_bytes / 3:
            yield from self.budget.evict_all()
            if self._checks is not None:
                yield from self._checks.limit_tls(0)
            self._trim()

    def _trim(self) -> None:
        self._trimmed_s = self._clock.now_s()
        return_free_memory()

    def _worth_of(self, name: str) -> Worth:
        catalog = self._catalog
        if is_running(catalog.policies.release(name)):
            return Worth.RELEASING
        has_instances = catalog.counts(name)[0] or catalog.failovers.get(name)
        if not has_instances and name not in catalog.outages.down:
            return Worth.ENDED
        if self._traffic.has_errors(name):
            return Worth.FAILING
        return Worth.RUNNING if has_instances else Worth.DOWN

    def problems(self) -> tuple[str, ...]:
        """Return problem codes for `degraded` if memory is close to its limit."""
        short = () if self._guard is None else self._guard.problems()
        return ("memory_low", *short) if self.budget.is_low else short

    def counters(self) -> dict[str, float]:
        """Return the metrics without labels."""
        return {
            "registry_memory_limit_bytes": self.budget.limit_bytes,
            "registry_table_evictions_total": BoundedMap.evictions,
        }

    def families(self) -> dict[str, dict[str, int]]:
        """Return the metrics that have a label for the kind of memory."""
        budget = self.budget
        held = {"caches": budget.caches_bytes, "figures": budget.figures_bytes}
        return {
            "registry_memory_held_bytes": held,
            "registry_memory_evictions_total": dict(budget.evicted),
        }
