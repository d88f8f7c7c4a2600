"""Commands of newer versions, and malformed ones."""

import msgspec
import pytest

from bench.fakes.catalog import AgreedMachine
from registry.model import ServiceId
from registry.state.catalog.commands import SCHEMA, Deregister, UnknownCommandError

COMMAND = {"type": "deregister", "schema": SCHEMA, "service_id": "a", "at_ms": 1}


@pytest.mark.parametrize(
    "newer",
    [
        {**COMMAND, "schema": SCHEMA + 1},
        {**COMMAND, "schema": SCHEMA + 1, "service_id": ["now", "a", "list"]},
        {**COMMAND, "type": "set_weather"},
    ],
)
def test_a_command_of_a_newer_version_stops_the_replica(
    newer: dict[str, object],
) -> None:
    with pytest.raises(UnknownCommandError):
        AgreedMachine().apply(256, msgspec.msgpack.encode(newer))


@pytest.mark.parametrize(
    "malformed",
    [
        msgspec.msgpack.encode({**COMMAND, "at_ms": "noon"}),
        msgspec.msgpack.encode(["deregister", "a"]),
        msgspec.msgpack.encode(COMMAND)[:-1],
        b"",
    ],
)
def test_a_malformed_command_does_not_stop_the_replica(malformed: bytes) -> None:
    with pytest.raises(msgspec.DecodeError):
        AgreedMachine().apply(256, malformed)


def test_unknown_fields_are_ignored() -> None:
    extra = {**COMMAND, "reason": "scaled down"}
    plain = msgspec.msgpack.encode(Deregister(service_id=ServiceId("a"), at_ms=1))

    machine = AgreedMachine()
    assert machine.apply(256, msgspec.msgpack.encode(extra)) == machine.apply(
        257, plain
    )
