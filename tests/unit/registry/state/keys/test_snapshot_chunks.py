"""Keys and sessions in snapshots, and at the beginning of a new cluster."""

from itertools import combinations

import pytest

from bench.fakes.catalog import AgreedMachine
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Code
from registry.state.catalog.rules import SchemaOf
from registry.state.keys import snapshot
from registry.state.keys.commands import Operation, RenewSession, Transact, Verb
from registry.state.keys.limits import KEY_LIMITS, MAX_KEY_BYTES, MAX_VALUE_BYTES, MIB
from registry.state.keys.records import Terms
from tests.support.key_driver import KeyDriver
from tests.support.oracles import key_invariants

DELAYED = Terms(lock_delay_s=15.0)


def of_every_kind(count=300):
    driver = KeyDriver()
    for number in range(count):
        driver.open(f"s{number}", DELAYED)
    driver.write(Verb.LOCK, *[f"delayed/{n}" for n in range(count)], by="s0")
    driver.write(Verb.LOCK, "held", by="s1")
    driver.write(Verb.DELETE, "delayed/0")
    driver.destroy("s0")
    return driver


def split(chunks):
    (first,) = [at for at, chunk in enumerate(chunks) if snapshot.is_first(chunk)]
    return chunks[:first], chunks[first:]


def test_no_chunk_reaches_a_mebibyte_with_the_largest_keys_and_values():
    driver, restored = KeyDriver(), KeyDriver()
    stem = "€" * (MAX_KEY_BYTES // 3 - 1)
    keys = [f"{n:03}{stem}/" for n in range(KEY_LIMITS.keys_per_session)]
    driver.open("s", DELAYED)
    assert driver.write(Verb.LOCK, *keys, by="s") is Code.OK
    driver.write(Verb.SET, *keys[240:244], value=bytes(MAX_VALUE_BYTES))
    driver.destroy("s")

    restored.restore(chunks := driver.chunks())

    assert len(keys[0].encode()) == MAX_KEY_BYTES
    assert max(map(len, chunks)) < MIB
    assert restored.store.delays["s"].keys == tuple(keys)
    assert restored.chunks() == chunks


def test_a_snapshot_shows_the_store_as_it_was_when_it_began():
    driver = of_every_kind(3)
    before, lazy = driver.chunks(), driver.machine.snapshot()

    driver.destroy("s1")
    driver.write(Verb.DELETE_TREE, "")

    assert list(lazy) == before


def test_missing_repeated_or_reordered_chunks_are_refused_and_change_nothing():
    catalog, keys = split(of_every_kind().chunks())
    driver, places = of_every_kind(2), range(len(keys))
    before = driver.chunks()
    damaged = [keys[:end] for end in places[1:]]
    damaged += [keys[:at] + keys[at + 1 :] for at in places]
    damaged += [keys[: at + 1] + keys[at:] for at in places]
    damaged += [[*keys[:at], keys[at][:-1], *keys[at + 1 :]] for at in places]
    for one, other in combinations(places, 2):
        damaged.append(swapped := list(keys))
        swapped[one], swapped[other] = keys[other], keys[one]

    for chunks in damaged:
        with pytest.raises(ValueError, match=r"snapshot|chunk"):
            driver.restore(catalog + chunks)
    assert driver.chunks() == before


def test_a_snapshot_without_keys_replaces_a_store_that_has_some():
    driver = of_every_kind(2)

    driver.restore(KeyDriver().chunks())

    assert not driver.store.was_used
    assert driver.store.records == 0


def test_a_replaced_store_is_freed_in_steps_once_no_reader_has_it():
    driver = KeyDriver()
    driver.write(Verb.SET, *map(str, range(1_200)))
    paused_reader, pairs = driver.store, driver.store.pairs

    driver.restore(KeyDriver().chunks())
    driver.open("an entry")
    key_invariants.check(paused_reader)
    left = [len(pairs)]
    del paused_reader
    for _ in range(3):
        driver.open("an entry")
        left.append(len(pairs))

    assert left == [1_200, 700, 200, 0]


def test_in_a_new_cluster_every_key_has_changed_and_locks_are_kept():
    driver = of_every_kind(2)
    seen = driver.store.pairs["held"]

    driver.machine.begin_cluster_at(5_000)
    driver.restore(driver.chunks())
    driver.position, store = 5_000 << 8, driver.store

    key_invariants.check(store)
    assert {pair.modified_at for pair in store.walk("")} == {driver.position}
    assert store.position_of_absent("lost/key") == driver.position
    assert store.sessions_changed_at == driver.position
    assert (store.held, store.delayed) == ({"s1": {"held"}}, {"delayed/1"})
    cas = Operation(Verb.SET_IF, "held", position=seen.modified_at)
    assert driver.apply(Transact(operations=(cas,))) is Code.KEY_CHANGED


def test_a_new_cluster_without_keys_answers_those_who_wait_for_lost_ones():
    machine = AgreedMachine()

    machine.begin_cluster_at(5_000)

    assert machine.keys.store.position_of_absent("lost") == 5_000 << 8


def test_before_the_schema_of_keys_a_snapshot_has_only_the_catalog():
    machine = AgreedMachine(schema=SchemaOf.keys - 1)
    machine.begin_cluster_at(5_000)

    assert list(machine.snapshot()) == list(CatalogMachine.snapshot(machine))


@pytest.mark.parametrize(
    ("old", "new", "said"),
    [
        (b"key-2", b"key-1", "a key twice"),
        (b"holder", b"absent", "without its session"),
    ],
)
def test_keys_that_contradict_their_snapshot_are_refused(old, new, said):
    driver = KeyDriver()
    driver.open("holder")
    driver.write(Verb.LOCK, "key-1", "key-2", by="holder")
    catalog, (header, pairs, *rest) = split(driver.chunks())

    with pytest.raises(ValueError, match=said):
        driver.restore([*catalog, header, pairs.replace(old, new), *rest])


def test_a_restored_store_shares_what_is_unchanged_with_the_former():
    leader, follower = KeyDriver(), KeyDriver()
    leader.open("s", DELAYED)
    leader.write(Verb.SET, "same", "touched", "changed", value=b"first")
    follower.restore(leader.chunks())
    former = follower.store
    leader.write(Verb.SET, "touched", value=b"first")
    leader.write(Verb.SET, "changed", value=b"second")
    leader.apply(RenewSession(session_id="s"))

    follower.restore(leader.chunks())

    assert follower.chunks() == leader.chunks()
    assert follower.store.pairs["same"] is former.pairs["same"]
    assert follower.store.pairs["touched"].value is former.pairs["touched"].value
    assert follower.store.sessions["s"].terms is former.sessions["s"].terms
