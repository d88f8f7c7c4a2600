"""Random commands: the catalog agrees with a naive second implementation (I1, I8)."""

import pytest
from hypothesis import given, settings

from registry.catalog.machine import CatalogMachine
from tests.support.examples import examples
from tests.support.oracles.pair import Pair, Step
from tests.unit.registry.catalog.histories import (
    LIMITS,
    histories,
)


@settings(max_examples=examples(200))
@given(histories)
def test_the_machine_agrees_with_the_naive_catalog(history: list[Step]) -> None:
    pair = Pair()
    for step in history:
        pair.step(step)


@settings(max_examples=examples(50))
@given(histories, histories)
@pytest.mark.slow
def test_a_snapshot_at_any_point_leads_to_the_same_future(
    past: list[Step], future: list[Step]
) -> None:
    pair = Pair()
    for step in past:
        pair.step(step)
    original = pair.machine
    chunks = list(original.snapshot())
    pair.machine = CatalogMachine(LIMITS)
    for _ in pair.machine.restore(iter(chunks)):
        pass

    assert list(pair.machine.snapshot()) == chunks
    pair.compare()
    for step in future:
        pair.step(step)
