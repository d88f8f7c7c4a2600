"""When a replica defers successes, and what the old ones count for."""

import asyncio

import msgspec
import pytest

from bench.fakes.clock import LoopClock
from registry.model import BreakerState
from registry.protocols.native.messages import report_rules
from registry.routing.outcomes.deferrals import BUSY_PER_S, PERIOD_S
from registry.routing.outcomes.reports import Report
from tests.support.simulation.virtual import virtually
from tests.unit.registry.routing.outcomes.outcomes_world import BOB, World

WEB = {"service": "web", "instance": "id-80"}
CALM = WEB | {"ok": 3, "sample_ms": [1, 2.5], "first_tries": [{"calls": 2}]}


async def is_deferred_after(world, per_s, deferred_ms=0):
    reports = [Report(**WEB, ok=1, deferred_ms=deferred_ms)] * int(per_s * PERIOD_S / 2)
    for _ in range(2):
        await asyncio.sleep(PERIOD_S / 2 + 0.01)
        answer = world.reports.report(reports, reporter=BOB, may_defer=True)
    return answer.defer_ms == {"web": 20_000}


@virtually
async def test_a_replica_defers_while_prompt_callers_would_keep_it_busy():
    world = World(LoopClock())
    assert not await is_deferred_after(world, 0.9 * BUSY_PER_S)
    assert await is_deferred_after(world, 1.1 * BUSY_PER_S)
    assert await is_deferred_after(world, 1.1 * BUSY_PER_S / 4, 15_000)
    assert not await is_deferred_after(world, 0.9 * BUSY_PER_S / 4, 15_000)


@pytest.mark.parametrize("schema", [14, 15])
@virtually
async def test_a_replica_defers_only_from_schema_15(schema):
    world = World(LoopClock())
    world.machine.agreed(schema)
    assert await is_deferred_after(world, 2 * BUSY_PER_S) == (schema == 15)


@pytest.mark.parametrize(("are_old", "row"), [(True, 2), (False, 0)])
@virtually
async def test_only_recent_successes_end_a_row_of_failures(are_old, row):
    world = World(LoopClock())
    world.report(Report(**WEB, error=2))
    world.report(Report(**WEB, ok=9, are_old=are_old), reporter=BOB)
    async with world.running():
        await asyncio.sleep(0.01)
    counts = [item.counts for item in world.items]
    assert sum(one.trailing for one in counts) == row
    assert [(one.ok, one.are_old) for one in counts if one.ok] == [(9, are_old)]


@virtually
async def test_old_successes_pass_no_trial():
    world = World(LoopClock())
    world.move(BreakerState.OPEN)
    world.move(BreakerState.HALF_OPEN)
    world.report(Report(**WEB, ok=9, are_old=True), Report(**WEB, ok=1))
    async with world.running():
        await asyncio.sleep(0.01)
    assert [item.counts.ok for item in world.items] == [1]


@pytest.mark.parametrize(
    ("more", "is_typed"),
    [
        ({}, True),
        ({"deferred_ms": 15_000, "are_old": True}, True),
        ({"first_tries": [{"calls": 0}]}, True),
        ({"first_tries": [{"calls": 3, "has_status": True}]}, True),
        ({"first_tries": [{"calls": 3, "client_errors": 1}]}, False),
        ({"first_tries": []}, False),
        ({"error": 1}, False),
        ({"key_hash": 1}, False),
        ({"service": " web"}, False),
        ({"instance": "id-80\n"}, False),
        ({"sample_ms": [-1]}, False),
        ({"deferred_ms": 60_001}, False),
    ],
)
def test_the_typed_step_reads_the_same_as_the_general_parser(more, is_typed):
    body = msgspec.json.encode({"reports": [CALM | more]})
    general = report_rules.parsed(report_rules.documents(body, ""))
    assert report_rules.successes(body, "") == (list(general) if is_typed else [])
