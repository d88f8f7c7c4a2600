"""Every version reads the commands of all earlier ones, and gives them equal outcomes.

The files were made by ``python -m tests.formats.catalog_samples``.
"""

import msgspec
import pytest

from registry.model import ServiceName
from registry.state.catalog import outcomes
from registry.state.catalog.commands import AnyCommand
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Code
from tests.formats.catalog_samples import (
    FOLDER,
    HISTORY,
    SNAPSHOT,
    B,
    after_history,
    path_of,
)
from tests.support.oracles import catalog_invariants

COMMANDS = {name: command for name, _, command, _ in HISTORY}


def state_of(machine: CatalogMachine) -> tuple[object, ...]:
    """Return the state of schema 1, which had neither a history nor ``since_ms``."""
    state = machine.state
    slots = [msgspec.structs.replace(s, since_ms=0) for s in state.slots.values()]
    indices = {name: service.index for name, service in state.services.items()}
    gone = list(state.tombstones.gone.entries.values())
    return (
        state.index,
        state.instances.removal_index,
        state.leases,
        slots,
        indices,
        gone,
    )


def snapshot_chunks() -> list[bytes]:
    """Return the chunks of the stored snapshot."""
    return msgspec.msgpack.decode(path_of(SNAPSHOT).read_bytes(), type=list[bytes])


@pytest.mark.parametrize("name", COMMANDS)
def test_a_stored_command_keeps_its_meaning(name: str) -> None:
    decoder: msgspec.msgpack.Decoder[AnyCommand] = msgspec.msgpack.Decoder(AnyCommand)

    assert decoder.decode(path_of(name).read_bytes()) == COMMANDS[name]


def test_stored_commands_keep_their_outcomes() -> None:
    machine = CatalogMachine()
    for name, position, _, expected in HISTORY:
        outcome = machine.apply(position, path_of(name).read_bytes())

        assert outcomes.decode(outcome) == expected, name


def test_codes_keep_their_numbers() -> None:
    numbers = {code.name: code.value for code in Code}
    known = {
        "OK": 0,
        "INTERNAL_REFUSAL": 1,
        "UNKNOWN_SERVICE_ID": 2,
        "SERVICE_ID_TAKEN": 3,
        "STALE_GENERATION": 4,
        "RENEWED_SINCE": 5,
        "UNCHANGED": 6,
        "TOO_MANY_REGISTRATIONS": 7,
        "TOO_MANY_SERVICES": 8,
        "REVIVED": 9,
        "TOO_MANY_BYTES": 10,
        "NOT_DRAINED": 11,
        "TOO_MANY_DRAINS": 12,
    }

    assert {name: numbers.get(name) for name in known} == known


def test_a_stored_snapshot_is_restored() -> None:
    machine = CatalogMachine()
    for _ in machine.restore(iter(snapshot_chunks())):
        pass
    replayed = after_history()

    catalog_invariants.check(machine.state)
    assert state_of(machine) == state_of(replayed)
    assert machine.catalog.names() == (ServiceName("my-service"),)
    assert list(machine.state.tombstones.gone.entries) == [B]


def test_every_sample_is_read() -> None:
    files = {path.stem for path in FOLDER.iterdir()}

    assert files == {*COMMANDS, SNAPSHOT}
