"""No state and no command is missing from its table."""

import ast
import re
from typing import get_args

import pytest

from bench.launchers.replica import TOP
from registry.state.catalog import machine
from registry.state.catalog.commands import AnyCommand, Register
from registry.state.catalog.limits import LIMITS
from registry.state.catalog.state import State
from registry.state.catalog.stores import STORES
from tests.support.oracles.naive_catalog import MESSAGES

COMMANDS = set(get_args(AnyCommand))
IN_THE_HEADER = {"index", "rules"}
# These are parts of stores, or they matter only within one entry or one process.
NOT_STORED = {
    "unlistings",
    "leases",
    "slots",
    "services",
    "concerned",
    "concerned_while",
}
NOT_STORED |= {"changes", "limits"}
# Their sections fill several stores, so they are in `sections.py`.
SPANNING = {"elections", "failovers", "instances", "machines"}
CHANGES = re.compile(r"(add|put|pop|drop|remove|forget|discard|clear|update|note)(_|$)")


def test_every_part_of_the_state_has_a_section():
    state = State(LIMITS)
    saved = {name for name in STORES if list(getattr(state, name).sections())}

    assert vars(state).keys() - saved == IN_THE_HEADER | NOT_STORED | SPANNING, (
        "a restore would lose this: make it a Store with `sections`"
    )


def misuses(source):
    """Return the lines that change a store, or keep a part of one in an attribute."""
    of_store = re.compile(rf"[\w.]*catalog\.({'|'.join(STORES)})(\.[\w.]+)?")
    found = []
    for node in ast.walk(ast.parse(source)) if "catalog" in source else ():
        match node:
            case ast.Assign([ast.Attribute()], ast.Attribute(attr=name) as used):
                is_wrong = name != "removal_index"  # A number.
            case ast.Call(ast.Attribute(used, name)):
                is_wrong = CHANGES.match(name)
            case _:
                continue
        if is_wrong and of_store.fullmatch(ast.unparse(used)):
            found.append(node.lineno)
    return found


@pytest.mark.slow
def test_readers_neither_change_a_store_nor_keep_it_beyond_a_restore():
    found = {f: misuses(f.read_text()) for f in (TOP / "registry").rglob("*.py")}

    assert misuses("self.x = catalog.syncs.has\ncatalog.outages.drop(x)") == [1, 2]
    assert {file: lines for file, lines in found.items() if lines} == {}


def test_every_command_has_a_handler():
    assert COMMANDS - {Register, *MESSAGES} == machine._HANDLERS.keys(), (
        "this command would be acknowledged without an effect: add it to HANDLERS"
    )


def test_the_design_lists_every_command():
    page = (TOP / "docs/internals/catalog.md").read_text()
    names = [command.__name__ for command in COMMANDS]

    assert [name for name in names if f"\n| `{name}` |" not in page] == []
