from registry.support.bounded_map import BoundedMap


def test_the_entry_that_was_put_longest_ago_is_evicted_and_counted():
    entries, before = BoundedMap(2), BoundedMap.evictions
    for value, key in enumerate("abac"):
        entries.put(key, value)

    assert [*entries.items()] == [("a", 2), ("c", 3)]
    assert BoundedMap.evictions == before + 1
