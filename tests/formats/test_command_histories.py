"""The catalog answers a log as released versions do, so both can run in one cluster."""

import msgspec
import pytest

from registry.catalog import outcomes
from registry.catalog.machine import CatalogMachine
from tests.formats.command_histories import SAMPLES, History, read
from tests.support.one_by_one import apply_one
from tests.support.releases import RELEASES


@pytest.fixture(params=[*RELEASES, "0.1.0-spellings"])
def recorded(request: pytest.FixtureRequest) -> list[History]:
    return read(SAMPLES / f"histories-{request.param}.msgpack.xz")


def content(chunks: list[bytes]) -> list[object]:
    """Return the chunks of a snapshot without the order of their fields."""
    return [msgspec.msgpack.decode(chunk) for chunk in chunks]


def test_commands_have_the_same_outcomes_and_lead_to_the_same_state(
    recorded: list[History],
) -> None:
    for history in recorded:
        machine = CatalogMachine(history.limits)
        for step in history.steps:
            if step.agreed:
                machine.agreed(step.agreed)
            outcome = apply_one(machine, step.position, step.command)
            machine.applied(step.position >> 8)
            assert outcomes.decode(outcome) == outcomes.decode(step.outcome), step

        assert content(list(machine.snapshot())) == content(history.snapshot)


def test_snapshots_are_restored_completely(recorded: list[History]) -> None:
    for history in recorded:
        machine = CatalogMachine(history.limits)
        for _ in machine.restore(iter(history.snapshot)):
            pass

        assert content(list(machine.snapshot())) == content(history.snapshot)
