"""The command of schema 6, as the version that introduced it wrote it: a Respell, which
makes one instance of several spellings of an address.

The missing file is written by ``python -m tests.formats.test_catalog_schema_6``.
"""

from pathlib import Path

import msgspec

from registry.model import ServiceName
from registry.state.catalog import outcomes
from registry.state.catalog.commands import AnyCommand, Respell, needing
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Code, Outcome
from tests.support.oracles import catalog_invariants
from tests.support.registrations import register_command

SAMPLE = Path(__file__).parent / "catalog_schema_6" / "respell.msgpack"
AT_MS = 1_790_000_000_000
NAME = ServiceName("orders")
# Each is another spelling of the first, by the catalog's rule of then.
SPELLINGS = (
    ("fd00::a", "FD00::A", "[fd00::a]", "fd00:0:0::a"),
    ("10.0.0.7", "::ffff:10.0.0.7", "::FFFF:a00:7"),
    ("orders-1", "Orders-1"),
)
COMMAND = Respell(
    keys=tuple((NAME, host, 8500) for hosts in SPELLINGS for host in hosts),
    at_ms=AT_MS,
)


def test_the_command_of_schema_6_keeps_its_meaning() -> None:
    decoder: msgspec.msgpack.Decoder[AnyCommand] = msgspec.msgpack.Decoder(AnyCommand)
    sample = SAMPLE.read_bytes()
    machine = CatalogMachine()
    hosts = [host for _, host, _ in COMMAND.keys]
    for index, host in enumerate(hosts, start=1):
        command = register_command(f"orders-{index}", NAME, host, 8500, at_ms=AT_MS)
        machine.apply(index << 8, msgspec.msgpack.encode(command))
        machine.applied(index)
    machine.agreed(6)
    answer = outcomes.decode(machine.apply(2560, sample))
    machine.applied(10)

    assert decoder.decode(sample) == COMMAND
    assert needing(COMMAND) == 6
    moved = tuple(
        Code.OK if host != hosts[0] else Code.UNCHANGED
        for hosts in SPELLINGS
        for host in hosts
    )
    assert answer == Outcome(Code.OK, 0, moved)
    assert machine.catalog.instances.own_keys() == [
        (NAME, hosts[0], 8500) for hosts in SPELLINGS
    ]
    catalog_invariants.check(machine.state)


if __name__ == "__main__":
    SAMPLE.parent.mkdir(exist_ok=True)
    if not SAMPLE.exists():
        SAMPLE.write_bytes(msgspec.msgpack.encode(COMMAND))
