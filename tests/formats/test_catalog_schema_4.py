"""The command and the snapshot of schema 4, as the version that introduced them wrote
them. They keep events until they are in a shipped log.

The missing files are written by ``python -m tests.formats.test_catalog_schema_4``.
"""

from pathlib import Path

import msgspec

from registry.model import ServiceId
from registry.state.catalog import outcomes
from registry.state.catalog.commands import AnyCommand, Deregister, Shipped, needing
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.snapshots.snapshot import Header
from tests.formats.catalog_samples import as_released
from tests.support.oracles import catalog_invariants
from tests.support.registrations import register_command

FOLDER = Path(__file__).parent / "catalog_schema_4"
AT_MS = 1_790_000_000_000
A, B = ServiceId("a"), ServiceId("b")
SHIPPED, SNAPSHOT = FOLDER / "shipped.msgpack", FOLDER / "snapshot.msgpack"
COMMAND = Shipped(upto=512, at_ms=AT_MS)


def after_all() -> tuple[CatalogMachine, list[Outcome]]:
    """Return a machine that has applied the sample and others, and its outcomes."""
    machine, answers = CatalogMachine(), []
    sample = msgspec.msgpack.encode(COMMAND)
    if SHIPPED.exists():
        sample = SHIPPED.read_bytes()
    begin, end = Shipped(upto=0, at_ms=AT_MS), Deregister(service_id=A, at_ms=AT_MS + 1)
    both = [
        register_command(one, "orders", f"orders-{one}", 8500, at_ms=AT_MS)
        for one in (A, B)
    ]
    before = [as_released(c) for c in (begin, *both)]
    log = [*before, sample, sample, msgspec.msgpack.encode(end)]
    for index, encoded in enumerate(log, start=1):
        answers.append(outcomes.decode(machine.apply(index << 8, encoded)))
        machine.applied(index)
    return machine, answers


def test_the_command_of_schema_4_keeps_its_meaning() -> None:
    decoder: msgspec.msgpack.Decoder[AnyCommand] = msgspec.msgpack.Decoder(AnyCommand)
    decoded = decoder.decode(SHIPPED.read_bytes())
    _, answers = after_all()

    assert decoded == COMMAND
    assert needing(decoded) == 4
    assert [answer.code for answer in answers[3:5]] == [Code.OK, Code.UNCHANGED]


def test_a_snapshot_of_schema_4_is_restored() -> None:
    chunks = msgspec.msgpack.decode(SNAPSHOT.read_bytes(), type=list[bytes])
    machine = CatalogMachine()
    for _ in machine.restore(iter(chunks)):
        pass
    replayed, _ = after_all()
    kept = [(n.what, n.transition.service_id) for n in machine.events.entries]

    catalog_invariants.check(machine.state)
    assert msgspec.msgpack.decode(chunks[0], type=Header).schema == 4
    assert list(machine.snapshot()) == list(replayed.snapshot())
    assert kept == [("registered", B), ("deregistered", A)]


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    if not SHIPPED.exists():
        SHIPPED.write_bytes(msgspec.msgpack.encode(COMMAND))
    if not SNAPSHOT.exists():
        chunks = list(after_all()[0].snapshot())
        SNAPSHOT.write_bytes(msgspec.msgpack.encode(chunks))
