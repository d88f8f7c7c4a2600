"""Each command reaches its machine. Only that of a newer version stops a replica."""

from typing import get_args

import msgspec
import pytest

from bench.fakes.catalog import AgreedMachine
from cluster.state_machine import UnknownCommand
from registry.state.catalog.commands import SCHEMA, AnyCommand
from registry.state.catalog.instances.new_instances import is_register
from registry.state.keys import machine
from registry.state.keys.commands import (
    TYPE_OFFSET,
    TYPE_PREFIX,
    AnyKeyCommand,
    OpenSession,
    Operation,
    Transact,
    Verb,
)
from registry.state.keys.records import Pair

KEY_COMMANDS = get_args(AnyKeyCommand)
TRANSACT = {"type": "keys.transact", "schema": SCHEMA}


def apply(document):
    state_machine = AgreedMachine()
    try:
        state_machine.apply_all(256, [msgspec.msgpack.encode(document)], [])
    finally:
        assert not state_machine.keys.store.was_used


@pytest.mark.parametrize("text", ["", "keys.keys."])
def test_the_bytes_at_the_offset_tell_the_machine_of_every_command(text):
    for kind in (*KEY_COMMANDS, *get_args(AnyCommand)):
        fields = msgspec.structs.fields(kind)
        fewest = {field.name: text for field in fields if field.required}
        for values in (fewest, {field.name: text for field in fields}):
            encoded = msgspec.msgpack.encode(kind(**values))

            is_for_keys = encoded.startswith(TYPE_PREFIX, TYPE_OFFSET)
            assert is_for_keys == (kind in KEY_COMMANDS), kind
            assert not (is_for_keys and is_register(encoded))


def test_every_command_has_a_handler():
    assert {Transact, OpenSession, *machine._HANDLERS} == set(KEY_COMMANDS)


@pytest.mark.parametrize(
    "document",
    [
        {"type": "keys.future", "schema": SCHEMA},
        TRANSACT | {"schema": SCHEMA + 1, "operations": [[Verb.SET, "a"]]},
        TRANSACT | {"schema": SCHEMA + 1, "operations": [[99, "a"]]},
        # With 16 fields, the header of a map is longer, and the catalog gets it.
        {"type": "keys.future", "schema": SCHEMA + 1} | dict.fromkeys("abcdefghijklmn"),
    ],
)
def test_a_command_of_a_newer_version_stops_the_replica(document):
    with pytest.raises(UnknownCommand):
        apply(document)


@pytest.mark.parametrize("operations", [None, [[Verb.SET, "a"], [99, "a"]], [[1, 2]]])
def test_a_malformed_command_is_an_ordinary_error(operations):
    """The ledger makes a refusal of that (I2)."""
    with pytest.raises(msgspec.ValidationError):
        apply(TRANSACT | {"operations": operations})


def test_no_repr_shows_a_value():
    command = Transact(operations=(Operation(Verb.SET, "a", b"secret"),))

    assert "secret" not in repr((command, Pair("a", b"secret", 0, 0, "", 1, 1)))
