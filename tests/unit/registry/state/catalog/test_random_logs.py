"""Random logs through the upgrades of the schema, on three replicas that must agree.

One applies each entry as a batch, one gives each command to its handler, and one is
restored from snapshots now and then.
"""

from random import Random

import msgspec
import pytest

from bench.fakes.catalog import AgreedMachine
from registry.model import Status
from registry.state.catalog.commands import SCHEMA, Register, Renew
from tests.support.oracles import catalog_invariants, lock_invariants
from tests.support.oracles.catalog_copy import CatalogCopy, announced
from tests.support.oracles.naive_failovers import (
    Misses,
    changed_by_others,
    misread,
    remote_copies,
)
from tests.support.oracles.takeovers import Takeovers
from tests.support.random_commands import LIMITS, RandomCommands
from tests.support.random_links import LINK_LIMITS, WithLinks
from tests.support.random_locks import WithLocks

ENTRIES = 150


def seen(catalog):
    """Return each service's index, and all that may only change with it."""
    views = map(
        catalog.service, (*catalog.names(), *catalog.instances.remote_names.all())
    )
    return {v.name: (v.index, list(map(announced, v.every()))) for v in views}


def own_slots(state):
    slots = catalog_invariants.all_slots(state)
    return {
        key: slot
        for key, slot in slots.items()
        if key != slot.key and "@" not in key[0]
    }


def named_by(command):
    if isinstance(command, Renew):
        return set(command.service_ids)
    items = getattr(command, "items", (command,))
    return {getattr(item, "service_id", None) for item in items}


def assert_others_stay(command, before, after):
    """Only a command that names a separate registration changes its own status."""
    at_ms = getattr(command, "at_ms", 0)
    may_end = isinstance(command, Register) and command.exclusive
    for key, slot in before.items():
        if key[3] not in named_by(command):
            is_replaced = (
                may_end and key not in after and key[0] not in ("", command.name)
            )
            allowed = [slot]
            if slot.status is Status.HEALTHY:  # It may have returned to the list.
                allowed.append(msgspec.structs.replace(slot, since_ms=at_ms))
            assert is_replaced or after.get(key) in allowed, command


def assert_readers_agree(catalog, state):
    for name in catalog.names():
        is_up = (
            catalog.state_of(name) == "up" or catalog.failovers.get(name) is not None
        )
        assert is_up == bool(catalog.service(name).listed)
    assert misread(catalog, state) == []
    for key, slot in catalog_invariants.all_slots(state).items():
        if key[0]:
            instance = catalog.instance(slot.ids[0])
            assert instance in catalog.service(key[0]).every()
            assert instance.registration.service_id == slot.ids[-1]
            if instance.status is Status.HEALTHY:
                assert catalog.shown(slot.key).status is Status.HEALTHY


def run(seed, make_commands=RandomCommands, limits=LIMITS, early=70, last=SCHEMA):
    random = Random(seed)
    machines = batched, single, restored = [AgreedMachine(limits) for _ in range(3)]
    copies = [CatalogCopy(machine) for machine in machines]
    commands = make_commands(single, random)
    upgrades = {1: 5, random.randrange(1, 40): 8, random.randrange(1, 70): 10}
    upgrades[random.randrange(1, early)] = last
    schema = 0
    for index in range(1, ENTRIES):
        schema = max(schema, upgrades.get(index, 0))
        for machine in machines:
            machine.agreed(schema)
        was = seen(single.catalog)
        entry, outcomes = [], []
        for place in range(random.choice((1, 1, 2, 5))):
            command, before = commands.draw(schema), own_slots(single.state)
            entry.append(msgspec.msgpack.encode(command))
            takeovers = Takeovers(single.state, command)
            remote, misses = remote_copies(single.state), Misses(single.state)
            outcomes.append(single.apply((index << 8) + place, entry[-1]))
            assert takeovers.found((index << 8) + place) == []
            assert changed_by_others(remote, remote_copies(single.state), command) == []
            assert misses.wrong(single.state, command) == []
            catalog_invariants.check(single.state)
            lock_invariants.check(single)
            assert_others_stay(command, before, own_slots(single.state))
        for machine in (batched, restored):
            answered = []
            machine.apply_all(index << 8, entry, answered)
            assert answered == outcomes
        for machine, copy in zip(machines, copies, strict=True):
            machine.applied(index)
            assert copy.missed() == []
        now = seen(single.catalog)
        for name, (service_index, instances) in now.items():
            # Under schema 12, the bars of stand-ins change without the index.
            assert schema == 12 or service_index == index or instances == was[name][1]
            assert service_index >= was.get(name, (0,))[0]
        for name in was.keys() - now.keys():
            assert single.catalog.service_index(name) == index
        chunks = list(single.snapshot())
        assert list(batched.snapshot()) == list(restored.snapshot()) == chunks
        if random.random() < 0.1:
            list(restored.restore(iter(chunks)))
            assert list(restored.snapshot()) == chunks
            catalog_invariants.check(restored.state)
        # Seldom, as reading brings the times of heartbeats up to date.
        if random.random() < 0.15:
            catalog_invariants.check(batched.state)
            assert_readers_agree(batched.catalog, batched.state)
            for name in single.catalog.names():
                views = [machine.catalog.service(name) for machine in machines]
                assert views[0] == views[1] == views[2]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_replicas_agree_and_keep_every_invariant(seed):
    run(seed)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_replicas_agree_on_locks_and_elections(seed):
    run(seed, WithLocks)


class WithLinksAndLocks(WithLinks, WithLocks):
    pass


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_replicas_agree_on_links_and_failovers(seed):
    run(seed, (WithLinks, WithLinksAndLocks)[seed % 2], LINK_LIMITS, early=15)


@pytest.mark.slow
def test_failovers_keep_their_released_rules_until_the_upgrade():
    run(0, WithLinks, LINK_LIMITS, early=15, last=12)
