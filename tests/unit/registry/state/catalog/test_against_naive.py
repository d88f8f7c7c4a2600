"""Random commands: the catalog agrees with a naive second implementation (I1, I8)."""

import dataclasses
from collections.abc import Iterator
from random import Random
from typing import get_args

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from bench.fakes.catalog import AgreedMachine
from bench.launchers.releases import SCHEMAS
from registry.state.catalog.commands import (
    SCHEMA,
    AnyCommand,
    Forget,
    NoteApplied,
    ReleaseName,
    ReportSync,
    ReserveNames,
    Shipped,
    Trim,
)
from tests.support import random_commands
from tests.support.examples import examples
from tests.support.oracles import catalog_invariants
from tests.support.oracles.naive_catalog import CHANGE_NO_INSTANCE
from tests.support.oracles.pair import Pair, Step
from tests.unit.registry.state.catalog.histories import LIMITS, histories
from tests.unit.registry.state.catalog.varied_commands import VariedCommands

OLDEST = SCHEMAS["0.1.0"]
ROOMY = dataclasses.replace(
    random_commands.LIMITS,
    registrations=24,
    services=10,
    syncs=2,
    copies_ended=2,
    reserved_names=3,
)
QUICK_SEEDS = 8
# How many commands a cluster applies under each of its schemas.
LIVES = (
    {SCHEMA: 250},
    {OLDEST: 50, SCHEMA: 150},
    {**dict.fromkeys(SCHEMAS.values(), 50), SCHEMA: 100},
    dict.fromkeys(range(OLDEST, SCHEMA + 1), 30),
)


def compared(seed: int) -> Iterator[tuple[type, bool]]:
    """Compare the catalogs after each command of a random log.

    For each command under today's schema, yields its type and whether it has changed
    an instance.
    """
    pair = Pair(limits=ROOMY)
    commands, catalog = VariedCommands(pair.machine, Random(seed)), pair.machine.catalog
    shown = []
    for schema, count in LIVES[seed % len(LIVES)].items():
        pair.agree(schema)
        for _ in range(count):
            command = commands.draw(schema)
            try:
                pair.apply(command)
                pair.compare()
            except AssertionError as error:
                error.add_note(f"seed {seed}, schema {schema}, after {command}")
                raise
            views = map(catalog.service, catalog.names())
            before, shown = shown, [one for view in views for one in view.every()]
            if schema == SCHEMA:
                yield type(command), shown != before


@pytest.mark.slow
def test_the_catalogs_agree_on_every_type_of_command() -> None:
    undrawn = set(get_args(AnyCommand))
    # The naive catalog carries these out, too, but they change other state.
    others = {Forget, NoteApplied, ReleaseName, ReportSync, ReserveNames, Shipped}
    others |= {Trim, *CHANGE_NO_INSTANCE}
    without_effect = undrawn - others
    # A new command changes every log, so rare commands may need further seeds.
    for seed in range(10 * QUICK_SEEDS):
        for kind, has_changed in compared(seed):
            undrawn.discard(kind)
            if has_changed:
                assert kind not in others
                without_effect.discard(kind)
        if seed + 1 >= QUICK_SEEDS and not undrawn | without_effect:
            break

    assert not undrawn, "let VariedCommands draw these commands"
    assert not without_effect


@pytest.mark.slow
def test_the_catalogs_agree_on_many_more_logs() -> None:
    for seed in range(examples(128)):
        assert list(compared(QUICK_SEEDS + seed))


@pytest.mark.slow
@settings(max_examples=examples(200))
@given(histories)
def test_the_catalogs_agree_at_their_limits(history: list[Step]) -> None:
    pairs = Pair(OLDEST), Pair()
    for step in history:
        for pair in pairs:
            pair.step(step)


@settings(max_examples=examples(50))
@given(st.sampled_from([SCHEMA, OLDEST]), histories, histories)
@pytest.mark.slow
def test_a_snapshot_at_any_point_leads_to_the_same_future(
    schema: int, past: list[Step], future: list[Step]
) -> None:
    pair = Pair(schema)
    for step in past:
        pair.step(step)
    original = pair.machine
    chunks = list(original.snapshot())
    pair.machine = AgreedMachine(LIMITS, schema)
    for _ in pair.machine.restore(iter(chunks)):
        pass

    assert list(pair.machine.snapshot()) == chunks
    catalog_invariants.check(pair.machine.state)
    pair.compare()
    for step in future:
        pair.step(step)
