"""No state and no command is missing from its table."""

from typing import get_args

from bench.launchers.replica import TOP
from registry.catalog import machine
from registry.catalog.commands import AnyCommand, Register
from registry.catalog.limits import LIMITS
from registry.catalog.snapshots.sections import SECTIONS
from registry.catalog.state import State
from tests.support.oracles.naive_catalog import MESSAGES

COMMANDS = set(get_args(AnyCommand))
IN_THE_HEADER = {"index", "removal_index", "rules"}
# A restore rebuilds these, or they matter only within one entry or one process.
NOT_STORED = {
    *("addresses", "annotated", "bytes", "healthy", "names", "substitutes"),
    *("changed", "changed_outputs", "changed_policies", "changed_separately", "limits"),
    *("moved_leads", "remote_addresses", "remote_healthy", "remote_names"),
}


def test_every_part_of_the_state_has_a_section():
    state, read = State(LIMITS), set()

    class Spy:
        def __getattr__(self, name):
            read.add(name)
            return getattr(state, name)

    for section in SECTIONS:
        section.items(Spy())

    assert vars(state).keys() - read == IN_THE_HEADER | NOT_STORED, (
        "a restore would lose this: add a row to SECTIONS, or list it in NOT_STORED"
    )


def test_every_command_has_a_handler():
    assert COMMANDS - {Register, *MESSAGES} == machine._HANDLERS.keys(), (
        "this command would be acknowledged without an effect: add a row to _HANDLERS"
    )


def test_the_design_lists_every_command():
    page = (TOP / "docs/internals/catalog.md").read_text()
    names = [command.__name__ for command in COMMANDS]

    assert [name for name in names if f"\n| `{name}` |" not in page] == []
