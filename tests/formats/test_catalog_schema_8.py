"""A lenient check in the log and in a snapshot, as schema 8 first wrote them.

Missing files are written by ``python -m tests.formats.test_catalog_schema_8``.
"""

from pathlib import Path

import msgspec

from registry.model import Check, OtherProbe
from registry.state.catalog import commands
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.snapshots import snapshot
from tests.support.oracles import catalog_invariants

FOLDER = Path(__file__).parent / "catalog_schema_8"
SAMPLE, SNAPSHOT = FOLDER / "register.msgpack", FOLDER / "snapshot.msgpack"
FORMER = FOLDER.with_name("catalog_schema_7") / "snapshot.msgpack"
CHECK = Check(path="/health", is_lenient=True, other=OtherProbe("tcp", 9090, ""))
COMMAND = commands.Register(
    schema=8,
    service_id="lenient",
    name="orders",
    host="10.0.0.8",
    port=80,
    at_ms=1_790_000_000_000,
    ttl_seconds=30.0,
    check=CHECK,
)


def _restored(path):
    machine = CatalogMachine()
    chunks = msgspec.msgpack.decode(path.read_bytes(), type=list[bytes])
    for _ in machine.restore(iter(chunks)):
        pass
    return machine


def _upgraded():
    machine = _restored(FORMER)
    machine.agreed(8)
    machine.apply_all(100 << 8, [SAMPLE.read_bytes()], [])
    machine.applied(100)
    return machine


def _schema_of(machine):
    header = next(iter(machine.snapshot()))
    return msgspec.msgpack.decode(header, type=snapshot.Header).schema


def test_the_command_of_schema_8_keeps_its_meaning():
    assert commands.decode(SAMPLE.read_bytes()) == COMMAND
    assert commands.needing(COMMAND) == 8


def test_a_snapshot_needs_schema_8_only_with_a_lenient_check():
    machine = _restored(SNAPSHOT)

    catalog_invariants.check(machine.state)
    assert machine.catalog.registration("lenient").check == CHECK
    assert list(machine.snapshot()) == list(_upgraded().snapshot())
    assert (_schema_of(_restored(FORMER)), _schema_of(machine)) == (7, 8)


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    encode = msgspec.msgpack.encode
    if not SAMPLE.exists():
        SAMPLE.write_bytes(encode(COMMAND))
    if not SNAPSHOT.exists():
        SNAPSHOT.write_bytes(encode(list(_upgraded().snapshot())))
