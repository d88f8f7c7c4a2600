"""The command of schema 5, as the version that introduced it wrote it: a Deregister
that is only valid for one service.

The missing file is written by ``python -m tests.formats.test_catalog_schema_5``.
"""

from pathlib import Path

import msgspec

from registry.model import ServiceId, ServiceName
from registry.state.catalog import outcomes
from registry.state.catalog.commands import AnyCommand, Deregister, needing
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Code
from tests.support.registrations import register_command

SAMPLE = Path(__file__).parent / "catalog_schema_5" / "deregister.msgpack"
AT_MS = 1_790_000_000_000
ID = ServiceId("a")
COMMAND = Deregister(service_id=ID, at_ms=AT_MS, name=ServiceName("orders"))


def test_the_command_of_schema_5_keeps_its_meaning() -> None:
    decoder: msgspec.msgpack.Decoder[AnyCommand] = msgspec.msgpack.Decoder(AnyCommand)
    sample = SAMPLE.read_bytes()
    codes = []
    for name in ("orders", "users"):
        machine = CatalogMachine()
        first = msgspec.msgpack.encode(
            register_command(ID, name, port=8500, at_ms=AT_MS)
        )
        for index, encoded in enumerate((first, sample), start=1):
            answer = outcomes.decode(machine.apply(index << 8, encoded))
            machine.applied(index)
        codes.append((answer.code, machine.catalog.instances.count))

    assert decoder.decode(sample) == COMMAND
    assert needing(COMMAND) == 5
    assert codes == [(Code.OK, 0), (Code.UNKNOWN_SERVICE_ID, 1)]


if __name__ == "__main__":
    SAMPLE.parent.mkdir(exist_ok=True)
    if not SAMPLE.exists():
        SAMPLE.write_bytes(msgspec.msgpack.encode(COMMAND))
