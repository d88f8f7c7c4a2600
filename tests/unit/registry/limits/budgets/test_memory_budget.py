"""The rules of the budget, over random caches, figures and sizes of the process."""

from contextlib import ExitStack
from random import Random
from weakref import WeakSet

import pytest

from registry.limits.budgets.cache import LARGE_BYTES, Cache
from registry.limits.budgets.memory_budget import CACHES, MemoryBudget, Worth
from tests.support.examples import examples

LIMIT = 6_400
USABLE, LEAST, LAST, MAX_ENTRY = 5_760, 200, 100, 50


class Table(dict):
    """Each name is a worth and a number, and each value a size."""

    evictable_up_to = Worth.FAILING

    @property
    def memory_bytes(self):
        return sum(self.values())

    def names(self):
        return list(self)

    def forget(self, name):
        del self[name]


def budget_of(caches, tables=()):
    return MemoryBudget(LIMIT, tables, lambda name: name[0], WeakSet(caches))


def test_the_budget_evicts_enough_in_the_right_order_and_no_more():
    for seed in range(examples(600)):
        with ExitStack() as requests:
            check_one_eviction(Random(seed), requests)


def check_one_eviction(random, requests):
    def sizes():
        return enumerate(random.choices(range(1, 51), k=random.choice((0, 3, 20, 60))))

    caches, used = [Cache(10**9) for _ in range(3)], []
    for cache in caches:
        for key, size in sizes():
            cache.put(key, "answer", size)
            if random.random() < 0.05:
                requests.enter_context(cache.using(key, float))
                used.append((cache, key))
    worths = random.sample(list(Worth), random.randint(1, 4))
    tables = [
        Table({(random.choice(worths), t, n): s for n, s in sizes()}) for t in "ab"
    ]
    budget, free = budget_of(caches, tables), random.randint(-500, USABLE)
    before, cached = {name for table in tables for name in table}, budget.caches_bytes

    list(budget.enforce(USABLE - free))

    kept = {name for table in tables for name in table}
    worst_loss = max((name[0] for name in before - kept), default=-1)
    least, total = (
        LEAST if free >= 0 else LAST,
        budget.caches_bytes + budget.figures_bytes,
    )
    caches_gave_all = budget.caches_bytes <= least or not any(
        c.unused() for c in caches
    )
    assert budget.is_low == (free < 0)
    assert all(cache.get(key) for cache, key in used)
    assert worst_loss < Worth.RELEASING
    assert all(name[0] >= worst_loss for name in kept)
    if any(name[0] is Worth.ENDED for name in kept):
        assert budget.figures_bytes <= LIMIT / 16
    if any(name[0] < Worth.RELEASING for name in kept):
        assert budget.figures_bytes <= max(least, free)
    if total > free or worst_loss > Worth.ENDED:
        assert caches_gave_all
    elif budget.caches_bytes < cached and worst_loss < 0:
        assert total > free - MAX_ENTRY
    assert budget.caches_bytes > min(cached, least) - MAX_ENTRY


@pytest.mark.parametrize("real_bytes", [5, 10, 40])
@pytest.mark.parametrize("state_bytes", [1_000, 4_000])
def test_a_process_that_returns_no_memory_settles_despite_bad_estimates(
    state_bytes, real_bytes
):
    flooded, small = Cache(10**9), Cache(10**9)
    small.put("hot", "answer", 10)
    budget, resident = budget_of([flooded, small]), 0

    for key in range(600):
        flooded.put(key, "answer", 10)
        resident = max(resident, state_bytes + real_bytes * len(flooded))
        list(budget.enforce(resident))

    assert state_bytes + (USABLE - state_bytes) / 4 < resident < USABLE
    assert small.get("hot")


def test_entries_in_use_cannot_grow_while_nothing_is_free():
    cache = Cache(10**9)
    budget = budget_of([cache])
    cache.put("watched", "answer", 2_000)

    with cache.using("watched", float):
        list(budget.enforce(LIMIT))
        assert cache.has_room_for(LARGE_BYTES + 1)
        cache.resize("watched", 2_001)
        list(budget.enforce(LIMIT))
        assert not cache.has_room_for(LARGE_BYTES + 1)
        assert cache.has_room_for(LARGE_BYTES)
        list(budget.enforce(USABLE - 1))
        assert budget.is_low
        list(budget.enforce(USABLE - LEAST))
        assert cache.has_room_for(LARGE_BYTES + 1)


def test_each_cache_has_a_share_unless_it_cannot_be_rebuilt():
    usual, precious = Cache(1), Cache(1, unit_bytes=0)

    assert usual in CACHES
    assert precious not in CACHES
