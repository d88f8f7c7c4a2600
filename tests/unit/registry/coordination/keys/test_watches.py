"""A change wakes exactly the reads that it concerns."""

import asyncio
from random import Random

from registry.coordination.keys.watches import ALL_SESSIONS, KeyWatches, Kind
from registry.state.keys.commands import RenewSession, Verb
from registry.state.keys.records import Terms
from tests.support.key_driver import KeyDriver
from tests.support.simulation.virtual import virtually
from tests.unit.registry.state.keys.random_commands import KEYS, PREFIXES


class World(KeyDriver):
    def __init__(self):
        super().__init__()
        self.is_fresh, self.looks = True, 0
        self.watches = KeyWatches(self.machine.keys, self._look)
        self.changes = {}

    def _look(self):
        self.looks += 1
        return self.is_fresh

    def watch(self, *subjects):
        self.changes |= {subject: self.watches.change(subject) for subject in subjects}

    def woken(self):
        done = {subject for subject, change in self.changes.items() if change.done()}
        self.changes = {s: c for s, c in self.changes.items() if s not in done}
        return done


async def test_a_write_wakes_its_key_and_every_watched_prefix_of_it():
    random = Random(0)
    for _ in range(50):
        world, prefixes = World(), set(random.sample(PREFIXES, 12))
        world.watch(*[(Kind.KEY, k) for k in KEYS], *[(Kind.TREE, p) for p in prefixes])
        for key in random.sample(KEYS, 3):
            above = set(filter(key.startswith, prefixes))
            prefixes -= above

            world.write(Verb.SET, key)

            assert world.woken() == {(Kind.KEY, key), *[(Kind.TREE, p) for p in above]}


async def test_the_end_of_a_session_wakes_its_readers_and_those_of_its_keys():
    world = World()
    world.open("s", Terms(deletes_keys=True))
    world.write(Verb.LOCK, "a/lock", by="s")
    mine = {(Kind.KEY, "a/lock"), (Kind.TREE, "a/"), (Kind.SESSION, "s"), ALL_SESSIONS}
    world.watch(*mine, (Kind.SESSION, "other"))

    world.apply(RenewSession(session_id="s"))
    world.write(Verb.LOCK, "a/lock", by="s")
    assert world.woken() == set()
    world.destroy("s")
    assert world.woken() == mine


async def test_a_snapshot_wakes_all_reads():
    world, subjects = World(), {(Kind.KEY, "a"), (Kind.TREE, "b"), ALL_SESSIONS}
    world.watch(*subjects)

    world.restore(world.chunks())

    assert world.woken() == subjects


async def test_a_read_that_follows_a_cancelled_one_is_woken_and_nothing_stays_behind():
    world, tree = World(), (Kind.TREE, "a")
    world.watches.change(tree).cancel()
    world.watches.change((Kind.TREE, "left")).cancel()
    world.watch(tree)
    await asyncio.sleep(0)

    world.write(Verb.SET, "a")

    assert world.woken() == {tree}
    assert not world.watches._changes
    assert not world.watches._prefixes


@virtually
async def test_reads_are_woken_once_when_the_leader_falls_silent():
    world = World()
    world.watch(ALL_SESSIONS)
    world.watches.wake_when_partitioned()
    await asyncio.sleep(10)
    assert world.woken() == set()

    world.is_fresh = False
    await asyncio.sleep(0.25)
    assert world.woken() == {ALL_SESSIONS}

    world.watch(ALL_SESSIONS)  # A stale read goes on waiting.
    await asyncio.sleep(10)
    assert world.woken() == set()


@virtually
async def test_the_looks_at_the_leader_end_with_the_last_read():
    world = World()
    world.watch(ALL_SESSIONS)
    world.watches.wake_when_partitioned()
    world.open("s")

    await asyncio.sleep(10)

    assert world.looks == 1
