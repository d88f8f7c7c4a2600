"""The leader's real duty ends outages and forgets callers after a day."""

import asyncio
from types import SimpleNamespace

from registry.health.leases.apply_times import ApplyTimes
from registry.health.leases.check_plan import CheckSettings
from registry.health.leases.expiry import FORGET_EACH_S, LeaseExpiry
from registry.state.catalog.commands import Dismiss
from tests.support.simulation.virtual import virtually
from tests.unit.registry.routing.callers.world import World

NAMES = ("missed", "left", "dismissed")


@virtually
async def test_only_what_no_caller_has_asked_for_in_a_day_is_forgotten():
    world, times = World(), ApplyTimes()
    lease_clock = SimpleNamespace(sure=lambda now_s: now_s)
    expiry = LeaseExpiry(world.a.context, lease_clock, times, CheckSettings())
    for name in NAMES:
        await world.start(name)
        await world.end(name)
        world.c.ask("shop", name=name)
    await world.run(30, lambda: world.c.ask("shop", name="left"))
    world.replicas.remove(world.c)  # Its last pulse stays.
    position = world.catalog.outages.get("dismissed").position
    await world.a.context.propose(Dismiss(name="dismissed", expected=position, at_ms=1))
    duty = asyncio.create_task(expiry.run())

    async def after(hours):
        for _ in range(hours):
            times.note(world.catalog.index, world.clock.now_s())
            await world.run(3_600, lambda: world.b.ask("shop", name="missed"), 600)
        await asyncio.sleep(FORGET_EACH_S + 1)
        return [(world.catalog.state_of(n), len(world.ages_s(n))) for n in NAMES]

    assert await after(23) == [("down", 1), ("down", 1), ("dismissed", 1)]
    assert await after(3) == [("down", 1), ("idle", 0), ("dismissed", 0)]
    assert world.catalog.callers.pulses.keys() == {"b"}
    duty.cancel()
