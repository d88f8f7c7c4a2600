"""A follower installs a snapshot although its memory cannot hold two states."""

import weakref
from itertools import count

import msgspec
import pytest

from registry.replication.state_machine import ReplicatedCatalog
from registry.state.catalog.commands import SCHEMA, Register
from registry.state.keys.records import Pair
from tests.support.one_by_one import apply_one
from tests.support.oracles import catalog_invariants


def filled(name, size):
    machine = ReplicatedCatalog()
    machine.agreed(SCHEMA)
    for n in range(1, size + 1):
        fields = {"service_id": f"{name}-{n}", "name": name, "host": "h", "port": n}
        command = Register(**fields, at_ms=1, ttl_seconds=0.0)
        apply_one(machine, n << 8, msgspec.msgpack.encode(command))
        machine.keys.store.put(Pair(f"{name}/{n}", b"v", 0, 0, "", n << 8, n << 8))
        machine.applied(n)
    return machine


@pytest.mark.parametrize("room_for_chunks", range(10))
def test_the_old_state_goes_first_and_no_reader_sees_the_gap(room_for_chunks):
    follower, chunks = filled("old", 3), list(filled("new", 5).snapshot())
    room_for_chunks, taken = min(room_for_chunks, len(chunks) - 1), count()
    follower.lacks_room = lambda: next(taken) >= room_for_chunks
    old_keys = weakref.ref(follower.keys.store)

    def watched():
        yield from chunks
        assert (follower.records, old_keys()) == (0, None)

    seen = [follower.records for _ in follower.restore(watched())]

    assert seen == [6] * room_for_chunks
    assert list(follower.snapshot()) == chunks
    catalog_invariants.check(follower.state)


def test_an_unreadable_snapshot_stops_a_replica_that_has_dropped_its_state():
    follower = filled("old", 3)
    follower.lacks_room = lambda: True

    def broken():
        yield next(iter(filled("new", 5).snapshot()))
        raise OSError("out of memory")

    with pytest.raises(ValueError, match="could not be read"):
        list(follower.restore(broken()))
