"""Random commands: the real store against a naive one, and its own promises."""

from random import Random
from typing import get_args

import pytest

from registry.state.catalog.outcomes import Code
from registry.state.keys import snapshot
from registry.state.keys.commands import AnyKeyCommand, ExpireSessions, Transact, Verb
from registry.state.keys.limits import KeyLimits
from registry.state.keys.machine import KeysListener
from registry.state.keys.records import Terms
from tests.support.examples import examples
from tests.support.key_driver import KeyDriver
from tests.support.oracles import key_invariants
from tests.support.oracles.naive_keys import NaiveKeys
from tests.unit.registry.state.keys.random_commands import (
    KEYS,
    PREFIXES,
    ROOMY,
    SMALL,
    draw,
)

STEPS = 400
SEEDS = range(examples(8))


class Ear(KeysListener):
    def __init__(self, driver):
        self.keys, self.sessions, self.report = set(), set(), None
        driver.machine.keys.listen(self)

    def keys_restored(self):
        pass

    def keys_changed(self, keys):
        self.keys.update(keys)

    def sessions_changed(self, session_ids):
        self.sessions.update(session_ids)

    def transacted(self, ticket, report):
        self.report = report


def compared(seed, limits, steps=STEPS):
    """Yield each command with its code, once both stores have agreed on it."""
    random, driver, naive = Random(seed), KeyDriver(limits), NaiveKeys(limits)
    ear = Ear(driver)
    for _ in range(steps):
        command = draw(random, driver.store)
        code, store = driver.apply(command), driver.store

        assert code is naive.apply(driver.position, command), command
        assert (store.pairs, dict(store.stamps)) == (naive.pairs, naive.stamps), command
        assert (store.sessions, store.delays) == (naive.sessions, naive.delays), command
        if code is Code.OK and isinstance(command, Transact) and command.ticket:
            assert [pair for _, pair in ear.report.results] == naive.results
        key_invariants.check(store)
        yield command, code


@pytest.mark.parametrize("seed", SEEDS)
def test_both_stores_agree(seed):
    assert list(compared(seed, ROOMY))


@pytest.mark.slow
def test_both_stores_agree_at_every_limit_and_refusal():
    done = list(compared(0, SMALL, 2_500))
    succeeded = [command for command, code in done if code is Code.OK]
    operations = [op for c in succeeded for op in getattr(c, "operations", ())]

    assert set(map(type, succeeded)) == set(get_args(AnyKeyCommand))
    assert {operation.verb for operation in operations} == set(Verb)
    assert {code.name for _, code in done} >= {
        *("TOO_MANY_KEYS", "TOO_MANY_KEY_BYTES", "TOO_MANY_SESSIONS", "UNCHANGED"),
        *("TOO_MANY_HELD_KEYS", "TOO_MANY_TOUCHED", "SESSION_ID_TAKEN", "NOT_HELD"),
        *("UNKNOWN_SESSION", "FOREIGN_SESSION", "LOCK_DELAYED", "KEY_LOCKED"),
        *("KEY_CHANGED", "KEY_EXISTS", "UNKNOWN_KEY"),
    }


def test_deleted_keys_fill_the_store_while_their_lock_delay_lasts():
    driver = KeyDriver(KeyLimits(size_bytes=200))
    driver.open("s", Terms(lock_delay_s=15.0, deletes_keys=True))
    driver.write(Verb.LOCK, "a", "b", by="s")
    driver.destroy("s")
    driver.restore(driver.chunks())

    assert driver.write(Verb.SET, "c") is Code.TOO_MANY_KEY_BYTES
    driver.apply(ExpireSessions(delays=("s",)))
    assert driver.write(Verb.SET, "c") is Code.OK


def answers(store):
    """Return the position and the content of every read."""
    found = {}
    for key in KEYS:
        pair = store.pairs.get(key)
        at = pair.modified_at if pair else store.position_of_absent(key)
        found["key", key] = at, pair
    for prefix in PREFIXES:
        at = store.position_of_absent(prefix)
        if pairs := list(store.walk(prefix)):
            stamps = (store.stamp_of_folder(prefix), *store.stamps_within(prefix))
            at = max(*stamps, *[p.modified_at for p in pairs])
        found["tree", prefix] = at, pairs
        assert store.count(prefix) == len(pairs)
        assert len(pairs) == sum(key.startswith(prefix) for key in store.pairs)
    found["sessions", ""] = store.sessions_changed_at, list(store.sessions)
    return found


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_a_position_grows_with_each_change_of_its_answer_and_never_goes_back(seed):
    random, driver = Random(seed), KeyDriver()
    before = answers(driver.store)
    for _ in range(STEPS):
        driver.apply(draw(random, driver.store))
        after = answers(driver.store)
        for subject, (at, content) in after.items():
            former_at, former = before[subject]
            assert at >= former_at, subject
            assert content == former or at == driver.position, subject
        before = after


@pytest.mark.parametrize("seed", SEEDS)
def test_a_refusal_changes_nothing_and_every_change_is_announced(seed):
    random, driver = Random(seed), KeyDriver(SMALL)
    ear, store = Ear(driver), driver.store
    for _ in range(STEPS):
        ear.keys, ear.sessions = set(), set()
        chunks, pairs = list(snapshot.write(store)), set(store.pairs.values())
        sessions, delays = set(store.sessions), set(store.delays)

        if driver.apply(draw(random, store)) is not Code.OK:
            assert list(snapshot.write(store)) == chunks
        assert ear.keys == {pair.key for pair in pairs ^ set(store.pairs.values())}
        assert ear.sessions >= (sessions ^ {*store.sessions}) | (
            delays ^ {*store.delays}
        )


@pytest.mark.parametrize("seed", SEEDS)
def test_a_replica_that_restores_snapshots_stays_equal_to_the_byte(seed):
    random, steady, restoring = Random(seed), KeyDriver(SMALL), KeyDriver(SMALL)
    for step in range(STEPS):
        command = draw(random, steady.store)

        assert restoring.apply(command) is steady.apply(command)
        if step % 10 == 0:
            assert restoring.chunks() == steady.chunks()
            restoring.restore(steady.chunks())
            key_invariants.check(restoring.store)


def test_a_full_store_still_takes_deletes_and_lets_locks_change_hands():
    driver = KeyDriver(SMALL)
    driver.write(Verb.SET, *"abcdefg", value=b"9 bytes..")

    assert driver.write(Verb.SET, "h") is Code.TOO_MANY_KEYS
    assert driver.write(Verb.SET, "a", value=bytes(18)) is Code.TOO_MANY_KEY_BYTES
    for session_id in ("first", "second"):
        assert driver.open(session_id) is Code.OK
        assert driver.write(Verb.LOCK, "lock", value=b"me", by=session_id) is Code.OK
        assert driver.write(Verb.LOCK, "more", by=session_id) is Code.TOO_MANY_KEYS
        assert driver.destroy(session_id) is Code.OK
    assert driver.write(Verb.DELETE, "a") is Code.OK
