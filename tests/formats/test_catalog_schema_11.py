"""Outages and callers, as schema 11 first wrote them over a snapshot of schema 10.

Missing files are written by ``python -m tests.formats.test_catalog_schema_11``.
"""

from pathlib import Path

import msgspec

from registry.state.catalog import commands, outcomes
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Code
from registry.state.catalog.snapshots import snapshot
from tests.support.one_by_one import apply_one
from tests.support.oracles import catalog_invariants

FOLDER = Path(__file__).parent / "catalog_schema_11"
LOG, SNAPSHOT = FOLDER / "log.msgpack", FOLDER / "snapshot.msgpack"
FORMER = FOLDER.with_name("catalog_schema_10") / "snapshot.msgpack"
AT_MS, FIRST_INDEX = 1_790_000_000_000, 400
# The upgrade is finalized before this entry.
FINALIZED = FIRST_INDEX + 4
STEADY, TYPO = ("pay", "itself", "cart"), ("pya", "address", "10.0.11.9")
DROPPED = ("pay", "token", "team")


def _life(name, crashed=""):
    start = commands.Register(
        name, "10.0.11.1", 80, service_id=name, at_ms=AT_MS, ttl_seconds=30.0
    )
    end = commands.Deregister(service_id=name, crashed=crashed, at_ms=AT_MS + 1)
    return (start, Code.OK), (end, Code.OK)


def _note(expected, steady_ms, **fields):
    return commands.NoteCallers(
        replica="a", expected=expected, steady_ms=steady_ms, at_ms=steady_ms, **fields
    )


CALLERS = (
    commands.Dependency(STEADY, "10.0.10.3", ("read", "watch"), AT_MS, steady_at="a"),
    commands.Dependency(TYPO, "10.0.11.9", ("dns",), AT_MS, is_unknown=True),
    commands.Dependency(DROPPED, "", ("pick",), AT_MS),
)
MISSED = (("vanished", FINALIZED), ("pya", FINALIZED))
COUNTS = commands.CallCounts(STEADY, 10_000, calls=9, errors=1, latencies={-3: 9.0})
STEPS = (
    *_life("vanished", "exit code 1"),
    *_life("unused", "exit code 1"),
    (_note(0, AT_MS, dependencies=CALLERS, missed=MISSED), Code.OK),
    *_life("retired", "exit code 2"),
    *_life("pay", "exit code 3"),
    *_life("job"),
    (
        commands.Dismiss(name="retired", expected=(FINALIZED + 2) << 8, at_ms=AT_MS),
        Code.OK,
    ),
    (_note(FINALIZED << 8, AT_MS + 10_000, dropped=(DROPPED,)), Code.OK),
    (_note(FINALIZED << 8, AT_MS + 20_000), Code.STALE_GENERATION),
    (commands.NoteTraffic(items=(COUNTS,), at_ms=AT_MS), Code.OK),
)
COMMANDS = [command for command, _ in STEPS]


def _read(path):
    return msgspec.msgpack.decode(path.read_bytes(), type=list[bytes])


def _restored(path):
    machine = CatalogMachine()
    list(machine.restore(iter(_read(path))))
    return machine


def _upgraded():
    machine = _restored(FORMER)
    for index, command in enumerate(_read(LOG), FIRST_INDEX):
        if index == FINALIZED:
            chunks = list(machine.snapshot())
            assert msgspec.msgpack.decode(chunks[0], type=snapshot.Header).schema == 10
            list(machine.restore(iter(chunks)))
        machine.agreed(10 if index < FINALIZED else 11)
        outcome = outcomes.decode(apply_one(machine, index << 8, command))
        assert outcome.code is STEPS[index - FIRST_INDEX][1]
        machine.applied(index)
    return machine


def test_the_commands_of_schema_11_keep_their_meaning():
    assert list(map(commands.decode, _read(LOG))) == COMMANDS
    assert [commands.needing(c) for c in COMMANDS] == [c.schema for c in COMMANDS]


def test_the_log_leads_to_the_stored_snapshot():
    chunks = list(_upgraded().snapshot())

    assert chunks == list(_restored(SNAPSHOT).snapshot())
    assert msgspec.msgpack.decode(chunks[0], type=snapshot.Header).schema == 11


def test_the_stored_snapshot_keeps_its_meaning():
    machine = _restored(SNAPSHOT)
    catalog = machine.catalog

    catalog_invariants.check(machine.state)
    down = catalog.outages.down.items()
    assert {name: (o.reason, o.cause, o.since_ms, o.address) for name, o in down} == {
        "vanished": ("missed", "deregistered", AT_MS, "10.0.11.1:80"),
        "pay": ("ended", "crashed: exit code 3", AT_MS + 1, "10.0.11.1:80"),
    }
    states = map(catalog.state_of, ("cart", "unused", "job", "retired", "pya"))
    assert list(states) == ["up", "idle", "idle", "dismissed", "unknown"]
    callers = catalog.callers
    assert {k: (d.ways, callers.seen_ms(d)) for k, d in callers.entries.items()} == {
        STEADY: (("read", "watch"), AT_MS + 10_000),
        TYPO: (("dns",), AT_MS),
    }
    assert callers.unknown == {TYPO}


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    encode = msgspec.msgpack.encode
    if not LOG.exists():
        LOG.write_bytes(encode([encode(command) for command in COMMANDS]))
    if not SNAPSHOT.exists():
        SNAPSHOT.write_bytes(encode(list(_upgraded().snapshot())))
