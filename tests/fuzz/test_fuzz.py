"""Seeded changes of each sample, and all that hunts have found."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.programs.fuzz.hunt import FOUND, case
from tests.programs.fuzz.targets import NAMES, Target, targets
from tests.support.examples import examples

CHANGES = examples(300)


@pytest.fixture(scope="module")
def known() -> Iterator[dict[str, Target]]:
    """All targets, of which one is a server."""
    with targets() as found:
        yield found


@pytest.mark.slow
@pytest.mark.parametrize("name", NAMES)
def test_changed_input_is_parsed_or_refused(
    known: dict[str, Target], name: str
) -> None:
    for number in range(CHANGES):
        known[name].take(case(known[name], f"{name} {number}"))


@pytest.mark.slow
def test_all_samples_are_understood(known: dict[str, Target]) -> None:
    for target in known.values():
        for sample in target.samples:
            target.read(sample)


@pytest.mark.parametrize("path", sorted(FOUND.glob("*")), ids=lambda path: path.name)
def test_earlier_findings_stay_fixed(known: dict[str, Target], path: Path) -> None:
    name, _, _ = path.name.rpartition("-")

    known[name].take(path.read_bytes())
