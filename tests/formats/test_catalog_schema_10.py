"""Syncs and their copies, as schema 10 first wrote them over a snapshot of schema 9.

Missing files are written by ``python -m tests.formats.test_catalog_schema_10``.
"""

from pathlib import Path

import msgspec

from registry.model import Copy
from registry.state.catalog import commands, outcomes
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Code
from registry.state.catalog.snapshots import snapshot
from tests.support.one_by_one import apply_one
from tests.support.oracles import catalog_invariants

FOLDER = Path(__file__).parent / "catalog_schema_10"
LOG, SNAPSHOT = FOLDER / "log.msgpack", FOLDER / "snapshot.msgpack"
FORMER = FOLDER.with_name("catalog_schema_9") / "snapshot.msgpack"
AT_MS, FIRST_INDEX = 1_790_000_000_000, 300
TERMS = {"east": FIRST_INDEX << 8, "west": (FIRST_INDEX + 1) << 8}


def _report(name):
    report = commands.SyncReport(kind="kubernetes", holder="a/1", ttl_seconds=60.0)
    return commands.ReportSync(name=name, report=report, expected=0, at_ms=AT_MS)


def _copy(sync, service_id, *address, trouble=""):
    return commands.Register(
        *address, schema=10, service_id=service_id, at_ms=AT_MS, ttl_seconds=0.0,
        is_separate=True, shares_address=True, fence=(TERMS[sync], 1),
        copy=Copy(sync, f"pod {service_id}", "1", trouble),
    )  # fmt: skip


STEPS = (
    (_report("east"), Code.OK),
    (_report("west"), Code.OK),
    (_copy("east", "ill", "cart", "10.0.10.1", 80, trouble="not ready"), Code.OK),
    (_copy("east", "left", "cart", "10.0.10.2", 80), Code.OK),
    (_copy("east", "yields", "cart", "10.0.10.3", 80), Code.OK),
    (_copy("west", "expired", "cart", "10.0.10.4", 80), Code.OK),
    (_copy("east", "twin", "pg", "10.0.9.1", 5432), Code.SELF_REGISTERED),
    (
        commands.Register(
            "cart", "10.0.10.3", 80, service_id="own", at_ms=AT_MS, ttl_seconds=30.0
        ),
        Code.OK,
    ),
    (
        commands.EndCopies(
            name="east", fence=(TERMS["east"], 2), service_ids=("left",), at_ms=AT_MS
        ),
        Code.OK,
    ),
    (_copy("east", "left", "cart", "10.0.10.2", 80), Code.NOT_THE_HOLDER),
    (
        commands.EndSync(
            name="west", expected=TERMS["west"], removes_record=False, at_ms=AT_MS
        ),
        Code.OK,
    ),
)
COMMANDS = [command for command, _ in STEPS]


def _read(path):
    return msgspec.msgpack.decode(path.read_bytes(), type=list[bytes])


def _restored(path):
    machine = CatalogMachine()
    list(machine.restore(iter(_read(path))))
    machine.agreed(10)
    return machine


def _upgraded():
    machine = _restored(FORMER)
    for index, command in enumerate(_read(LOG), FIRST_INDEX):
        outcome = outcomes.decode(apply_one(machine, index << 8, command))
        assert outcome.code is STEPS[index - FIRST_INDEX][1]
        machine.applied(index)
    return machine


def test_the_commands_of_schema_10_keep_their_meaning():
    assert list(map(commands.decode, _read(LOG))) == COMMANDS
    assert [commands.needing(c) for c in COMMANDS] == [c.schema for c in COMMANDS]


def test_the_log_leads_to_the_stored_snapshot():
    chunks = list(_upgraded().snapshot())

    assert chunks == list(_restored(SNAPSHOT).snapshot())
    assert msgspec.msgpack.decode(chunks[0], type=snapshot.Header).schema == 10


def test_the_stored_snapshot_keeps_its_meaning():
    machine = _restored(SNAPSHOT)
    catalog = machine.catalog

    catalog_invariants.check(machine.state)
    shown = catalog.service("cart").every()
    assert {i.registration.service_id: i.cause for i in shown} == {
        "ill": "reported unhealthy by its source: not ready",
        "own": "registered",
    }
    assert catalog.syncs.records["east"].admits((TERMS["east"], 2))
    assert catalog.syncs.records["west"].term == 0
    assert catalog.tombstones.get("expired").registration.copy.origin == "pod expired"


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    encode = msgspec.msgpack.encode
    if not LOG.exists():
        LOG.write_bytes(encode([encode(command) for command in COMMANDS]))
    if not SNAPSHOT.exists():
        SNAPSHOT.write_bytes(encode(list(_upgraded().snapshot())))
