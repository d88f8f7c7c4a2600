"""A policy's `may_wait_ms`, which schema 15 writes over a snapshot of schema 14.

A missing sample is written by ``python -m tests.formats.test_allowed_waits``.
"""

from pathlib import Path

import msgspec

from registry.replication.state_machine import ReplicatedCatalog
from registry.state.catalog import commands
from registry.state.catalog.policies.policy import Policy
from tests.support.one_by_one import apply_one

FORMER = Path(__file__).parent / "catalog_schema_14" / "snapshot.msgpack"
SNAPSHOT = FORMER.parents[1] / "catalog_schema_15" / "waits-snapshot.msgpack"
ENTRY = msgspec.msgpack.encode(
    {
        "type": "set_policy",
        "schema": 15,
        "name": "timed",
        "policy": {"timeout_ms": 1_500, "may_wait_ms": 60_000},
        "at_ms": 1_800_000_300_000,
    }
)


def _restored(chunks):
    machine = ReplicatedCatalog()
    list(machine.restore(iter(chunks)))
    return machine


def _upgraded():
    machine = _restored(msgspec.msgpack.decode(FORMER.read_bytes()))
    assert machine.catalog.policies.in_force("timed") == Policy(timeout_ms=1_500)
    machine.agreed(15)
    apply_one(machine, 1_000 << 8, ENTRY)
    machine.applied(1_000)
    return machine


def test_the_field_needs_the_schema():
    assert commands.needing(commands.decode(ENTRY)) == 15


def test_the_field_and_its_cause_survive_a_snapshot():
    for chunks in (
        msgspec.msgpack.decode(SNAPSHOT.read_bytes()),
        _upgraded().snapshot(),
    ):
        stored = list(chunks)

        policy = _restored(stored).catalog.policies.in_force("timed")
        assert policy == Policy(timeout_ms=1_500, may_wait_ms=60_000)
        assert b"policy replaced: may_wait_ms from 0 to 60000" in b"".join(stored)


if __name__ == "__main__" and not SNAPSHOT.exists():
    SNAPSHOT.write_bytes(msgspec.msgpack.encode(list(_upgraded().snapshot())))
