"""Which family is found to have filled a limit."""

from itertools import count
from random import Random
from types import SimpleNamespace
from uuid import UUID

import pytest

from registry.limits.quotas import shared_limits
from registry.limits.quotas.growth import STEADY_S, Marks
from registry.limits.quotas.shared_limits import SAMPLE_SIZE, Entry, Measure, Thing

LIMIT = 20_000


class Store:
    """Keys with sizes, and a replica that looks after every 100 writes."""

    def __init__(self):
        self.entries, self.used, self.now_s, self._positions = {}, 0, 0.0, count(1)
        clock = SimpleNamespace(now_s=lambda: self.now_s)
        self.marks = Marks(
            Measure(lambda: self.used, lambda: LIMIT, self.sample), clock
        )

    def sample(self):
        entries = self.entries.values()
        return shared_limits._sample(entries, lambda one: one, self.used, SAMPLE_SIZE)

    def put(self, *names, size=1):
        for name in names:
            self.used += size - (self.entries[name][1] if name in self.entries else 0)
            position = next(self._positions)
            self.entries[name] = Entry(Thing("keys", name), size, position)
            if position % 100 == 0:
                self.marks.follow()

    def replace(self, old, new):
        self.used -= self.entries.pop(old).weight
        self.put(new)

    def share_of(self, name):
        return self.marks.families().of(Thing("keys", name)).of_growth


def numbered(prefix, percent):
    return [f"{prefix}{n}" for n in range(LIMIT * percent // 100)]


def test_growth_that_ended_long_ago_is_not_blamed():
    store = Store()
    store.put(*numbered("vault/", 94))
    store.now_s += STEADY_S
    store.marks.follow()
    store.put(*numbered("leak/", 6))

    assert store.share_of("vault/1") == 0
    assert store.share_of("leak/1") > 0.5


def test_keys_that_get_larger_are_growth():
    store = Store()
    store.put(*numbered("log/", 20), *numbered("vault/", 40))
    store.put(*numbered("log/", 20), size=3)

    assert store.marks.families().top.family.name == "log/*"


@pytest.mark.parametrize("seed", range(5))
def test_chance_does_not_make_replacements_look_like_growth(seed):
    store, random = Store(), Random(seed)
    store.put(*(vault := numbered("vault/", 40)))
    for number in range(LIMIT * 60 // 100):
        store.put("".join(random.choices("abcdefgh", k=12)))
        while random.random() < 0.8:
            place = random.randrange(len(vault))
            old, vault[place] = vault[place], f"vault/{number}x{random.random()}"
            store.replace(old, vault[place])

    assert store.share_of("vault/1") == 0


def test_a_replacement_under_another_name_is_no_growth():
    store = Store()
    store.put(*numbered("vault/blue/", 60), *numbered("leak/", 40))
    for name in numbered("vault/blue/", 60):
        store.replace(name, name.replace("blue", "green"))

    assert store.share_of("vault/green/1") == 0
    assert store.share_of("leak/1") > 0.9


def test_a_large_older_name_is_no_part_of_a_leak_beside_it():
    store = Store()
    store.put(*numbered("shop-v2-", 20))
    store.put(*numbered("shop-", 80))

    assert store.share_of("shop-v2-1") == 0
    assert store.share_of("shop-99999") > 0.9


def test_random_names_at_the_top_do_not_include_folders():
    store, random = Store(), Random(1)
    store.put("ec2/key")
    store.put(*(f"0{UUID(int=random.getrandbits(128))}" for _ in range(LIMIT)))

    assert store.share_of("ec2/key") == 0
    assert store.share_of("012345678-1") > 0.9
