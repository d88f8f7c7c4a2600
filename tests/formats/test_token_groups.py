"""An entry for a group, which schema 15 writes over a snapshot of schema 14.

A missing sample is written by ``python -m tests.formats.test_token_groups``.
"""

from pathlib import Path

import msgspec

from registry.replication.state_machine import ReplicatedCatalog
from registry.state.catalog import commands
from tests.support.one_by_one import apply_one

FORMER = Path(__file__).parent / "catalog_schema_14" / "snapshot.msgpack"
SNAPSHOT = FORMER.parents[1] / "catalog_schema_15" / "groups-snapshot.msgpack"
TEAM = {"name": "team", "issuer": "company", "group": ["shop"], "register": ["shop"]}
ENTRY = msgspec.msgpack.encode(
    {
        "type": "set_token",
        "schema": 15,
        "name": "team",
        "expected": 0,
        "tokens": [{"entry": TEAM, "created_ms": 1_800_000_300_000}],
        "at_ms": 1_800_000_300_000,
    }
)


def _restored(chunks):
    machine = ReplicatedCatalog()
    list(machine.restore(iter(chunks)))
    return machine


def _upgraded():
    machine = _restored(msgspec.msgpack.decode(FORMER.read_bytes()))
    machine.agreed(15)
    apply_one(machine, 1_000 << 8, ENTRY)
    machine.applied(1_000)
    return machine


def test_a_group_needs_the_schema():
    assert commands.needing(commands.decode(ENTRY)) == 15


def test_the_entry_survives_a_snapshot_beside_the_former_ones():
    former = _restored(msgspec.msgpack.decode(FORMER.read_bytes())).catalog.tokens
    for chunks in (
        msgspec.msgpack.decode(SNAPSHOT.read_bytes()),
        _upgraded().snapshot(),
    ):
        store = _restored(list(chunks)).catalog.tokens

        (team,) = store.of_name("team")
        assert (team.entry.group, team.entry.id) == (("shop",), "3cbe82cc1da19c63")
        assert store.by_identity.keys() == {*former.by_identity, team.entry.identity}


if __name__ == "__main__" and not SNAPSHOT.exists():
    SNAPSHOT.write_bytes(msgspec.msgpack.encode(list(_upgraded().snapshot())))
