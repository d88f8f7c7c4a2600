"""Separate instances, a machine and a body, as schema 9 first wrote them.

Missing files are written by ``python -m tests.formats.test_catalog_schema_9``.
"""

from pathlib import Path

import msgspec

from registry.model import CheckFinding, CheckState, NamedCheck, Status
from registry.state.catalog import commands, outcomes
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.snapshots import snapshot
from tests.support.one_by_one import apply_one
from tests.support.oracles import catalog_invariants
from tests.support.registrations import register_command

FOLDER = Path(__file__).parent / "catalog_schema_9"
LOG, SNAPSHOT = FOLDER / "log.msgpack", FOLDER / "snapshot.msgpack"
FORMER = FOLDER.with_name("catalog_schema_8") / "snapshot.msgpack"
AT_MS, FIRST_INDEX = 1_790_000_000_000, 200
ROLE = NamedCheck("http", "/role", 2.0, id="role")


LEASE = {"at_ms": AT_MS, "ttl_seconds": 30.0}
PG = ("pg", "10.0.9.1", 5432)
COMMANDS = (
    commands.Separate(
        items=(commands.Separation("lenient", 100 << 8, ("node-8",)),), at_ms=AT_MS
    ),
    register_command("master", *PG, is_separate=True, machine=("node-9",), **LEASE),
    register_command(
        "replica", *PG, schema=7, checks=(ROLE,), is_separate=True, origin="10.0.9.1",
        **LEASE,
    ),
    commands.SetStatus(
        schema=7,
        service_id="replica",
        generation=(FIRST_INDEX + 2) << 8,
        status=Status.UNHEALTHY,
        cause="check_failed: 503",
        by_check=True,
        findings=(CheckFinding("role", CheckState.FAILING, "503"),),
        bodies=(("role", "not a replica"),),
        at_ms=AT_MS,
    ),
    register_command(
        "metrics", "metrics", "10.0.9.2", 80, shares_address=True, **LEASE,
    ),
    register_command("former", "former", "10.0.9.2", 80, **LEASE),
    register_command(
        "owner", "owner", "10.0.9.2", 80, schema=2, exclusive=True, **LEASE,
    ),
    register_command(
        "machine/8", "", "10.0.0.8", 0, schema=9, tags=("ord*",), is_separate=True,
        machine=("node-8", "10.0.0.8"), ttl_seconds=0.0, at_ms=AT_MS,
    ),
    commands.SetMaintenance(
        service_id="machine/8", is_on=True, reason="new disk", at_ms=AT_MS
    ),
    commands.Suspect(
        items=(commands.Suspicion("replica", 1, "role"),), replica="a", at_ms=AT_MS
    ),
    commands.Opinion(
        items=(commands.ProbeOpinion("replica", 1, False, "503", "role"),),
        replica="b",
        suspect=1,
        at_ms=AT_MS,
    ),
)  # fmt: skip


def _read(path):
    return msgspec.msgpack.decode(path.read_bytes(), type=list[bytes])


def _restored(path):
    machine = CatalogMachine()
    list(machine.restore(iter(_read(path))))
    machine.agreed(9)
    return machine


def _upgraded():
    machine = _restored(FORMER)
    for index, command in enumerate(_read(LOG), FIRST_INDEX):
        outcome = outcomes.decode(apply_one(machine, index << 8, command))
        assert {outcome.code, *outcome.items} == {outcomes.Code.OK}
        machine.applied(index)
    return machine


def test_the_commands_of_schema_9_keep_their_meaning():
    assert tuple(map(commands.decode, _read(LOG))) == COMMANDS
    assert [commands.needing(c) for c in COMMANDS] == [c.schema for c in COMMANDS]


def test_the_log_leads_to_the_stored_snapshot():
    chunks = list(_upgraded().snapshot())

    assert chunks == list(_restored(SNAPSHOT).snapshot())
    assert msgspec.msgpack.decode(chunks[0], type=snapshot.Header).schema == 9


def test_the_stored_snapshot_keeps_its_meaning():
    machine = _restored(SNAPSHOT)
    catalog = machine.catalog

    catalog_invariants.check(machine.state)
    assert [
        (i.registration.service_id, i.status) for i in catalog.instances_at(PG)
    ] == [
        ("master", Status.HEALTHY),
        ("replica", Status.UNHEALTHY),
    ]
    assert catalog.results.bodies_of("replica") == (("role", "not a replica"),)
    assert catalog.registration("replica").origin == "10.0.9.1"
    cause = "drained: machine node-8: maintenance: new disk"
    assert catalog.instance("lenient").cause == cause
    assert catalog.instances.addresses.services_at("10.0.9.2", 80) == (
        "metrics",
        "owner",
    )
    assert catalog.holder("former") is not None


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    encode = msgspec.msgpack.encode
    if not LOG.exists():
        LOG.write_bytes(encode([encode(command) for command in COMMANDS]))
    if not SNAPSHOT.exists():
        SNAPSHOT.write_bytes(encode(list(_upgraded().snapshot())))
