"""The cache that all protocols share: sizes, eviction, and entries in use."""

from registry.limits.budgets.cache import Cache


def _filled(keys: str, **options) -> tuple[Cache[str, str], list[str]]:
    """Return a cache for three entries of size 10, and the list of what it drops."""
    dropped: list[str] = []
    cache = Cache(30, on_drop=lambda key, _: dropped.append(key), **options)
    for key in keys:
        cache.put(key, key.upper(), 10)
    return cache, dropped


def test_the_oldest_entry_is_evicted_and_only_a_touch_renews_one() -> None:
    cache, dropped = _filled("abc")
    cache.touch("a")
    assert cache.get("b") == "B"
    cache.put("d", "D", 10)

    assert dropped == ["b"]
    assert (cache.get("b"), len(cache), cache.size) == (None, 3, 30)


def test_overhead_counts_once_for_each_entry() -> None:
    cache, _ = _filled("aab", overhead=2)
    cache.resize("a", 1)

    assert cache.size == 3 + 12


def test_an_entry_that_grows_evicts_others() -> None:
    cache, dropped = _filled("abc")
    cache.resize("c", 25)
    cache.resize("a", 99)

    assert (dropped, cache.size) == (["a", "b"], 25)


def test_an_entry_beyond_the_bound_evicts_only_itself() -> None:
    cache, dropped = _filled("ab")
    cache.put("c", "C", 31)

    assert (dropped, cache.size) == (["c"], 20)


def test_an_entry_beyond_the_bound_stays_if_the_newest_is_kept() -> None:
    cache, dropped = _filled("ab", keeps_newest=True)
    cache.put("c", "C", 31)

    assert (dropped, cache.get("c")) == (["a", "b"], "C")


def test_an_entry_is_not_evicted_until_its_last_user_has_left() -> None:
    cache, dropped = _filled("abc")
    with cache.using("a", float):
        with cache.using("a", float):
            pass
        cache.resize("a", 99)
        cache.put("empty", "", 0)
        assert dropped == ["b", "c"]
    cache.put("d", "D", 10)

    assert dropped == ["b", "c", "empty", "a"]


def test_the_user_of_a_dropped_entry_does_not_release_its_successor() -> None:
    cache, _ = _filled("a")
    successor = cache.using("a", float)
    with cache.using("a", float):
        cache.put("a", "new", 10)
        successor.__enter__()

    assert cache.is_in_use("a")


def test_only_entries_that_were_idle_for_long_are_dropped() -> None:
    cache, dropped = _filled("abc")
    with cache.using("a", lambda: 1.0):
        pass
    with cache.using("b", lambda: 5.0):
        pass
    with cache.using("c", float):
        while cache.drop_idle(before_s=5.0):
            pass

    assert dropped == ["a"]
