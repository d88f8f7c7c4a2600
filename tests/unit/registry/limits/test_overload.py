"""When a replica counts as overloaded, and when it says so."""

import asyncio
from contextlib import asynccontextmanager

from registry.limits.overload import LASTS_S, LINGERS_S, LONG_WAIT_S, Overload
from tests.support.simulation.virtual import virtually


@asynccontextmanager
async def running():
    overload, waits_s = Overload(), [0.0]
    overload.queues.append(lambda: waits_s[0])
    task = asyncio.create_task(overload.run())
    yield overload, waits_s
    task.cancel()


@virtually
async def test_a_long_queue_is_an_overload_until_shortly_after_its_end():
    async with running() as (overload, waits_s):
        waits_s[0] = LONG_WAIT_S
        await asyncio.sleep(1)
        assert not overload.is_present
        waits_s[0] = 2 * LONG_WAIT_S
        await asyncio.sleep(0.25)
        assert overload.is_present
        waits_s[0] = 0
        await asyncio.sleep(LINGERS_S - 0.2)
        assert overload.is_present
        await asyncio.sleep(0.4)
        assert not overload.is_present
        assert 2.9 < overload.counters()["registry_overloaded_seconds_total"] < 3.2


@virtually
async def test_one_refused_connection_is_no_overload_but_steady_refusals_are():
    async with running() as (overload, _):
        overload.has_refused = True
        await asyncio.sleep(1)
        assert not overload.is_present
        for _ in range(10):
            overload.has_refused = True
            await asyncio.sleep(0.05)
        assert overload.is_present


@virtually
async def test_only_an_overload_that_lasts_is_reported():
    async with running() as (overload, waits_s):
        waits_s[0] = 1
        await asyncio.sleep(LASTS_S - 0.5)
        assert overload.problems() == ()
        await asyncio.sleep(1)
        assert overload.problems() == ("overload",)
        waits_s[0] = 0
        await asyncio.sleep(LINGERS_S + 0.2)
        assert overload.problems() == ()
