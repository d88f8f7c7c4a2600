"""The leader ends locks and their delays: never early, and soon after their time."""

import asyncio

import pytest

from cluster.offline import RESTORED_BEYOND
from registry.health.leases.sessions.lock_expiry import LockExpiry
from registry.model import LockEnd
from registry.state.catalog.commands import SCHEMA
from registry.state.catalog.rules import SchemaOf
from registry.state.locks.commands import BreakLock, ReleaseLock, RenewLock
from registry.state.locks.limits import MAX_TTL_S
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.leases.sessions import session_world as sessions
from tests.unit.registry.state.locks.driver import take_command

LEAD = "leader:web"


class World(sessions.World):
    def __init__(self):
        super().__init__()
        self.locks = self.machine.locks
        self.sessions = LockExpiry(self.context, self.apply_times, self._now_s)

    def is_free(self, name):
        return not (name in self.locks.store.sessions or self.locks.delay_of(name))

    async def is_free_after(self, name, seconds):
        await asyncio.sleep(seconds - 0.01)
        assert not self.is_free(name)
        await asyncio.sleep(sessions.SOON_S)
        assert self.is_free(name)

    async def lead(self):
        await self.register()
        await self.propose(take_command(LEAD, "id-80", 10.0))


@virtually
async def test_a_lock_ends_one_ttl_after_its_last_renewal():
    world = World()
    async with world.leading():
        await world.propose(take_command("job", "anna", 4.0))
        await asyncio.sleep(3.9)
        await world.propose(RenewLock(session_id="job", client="anna"))
        await world.is_free_after("job", 4.0)


@virtually
async def test_a_broken_lock_waits_for_the_rest_of_its_ttl_under_any_leader():
    world = World()
    async with world.leading():
        taken = await world.propose(take_command("job", "anna", 10.0))
        await asyncio.sleep(3.0)
        await world.propose(BreakLock(name="job", fence=taken.position, at_ms=0))
    async with world.leading():
        await world.is_free_after("job", 7.0)


@pytest.mark.parametrize(
    "ends",
    [lambda w: w.drain(limit_s=0.0), lambda w: w.deregister(80), World.expire],
    ids=["drained", "left", "expired"],
)
@virtually
async def test_a_lead_ends_with_its_listing_and_passes_on_after_its_ttl(ends):
    world = World()
    async with world.leading():
        await world.lead()
        await asyncio.sleep(1.0)
        await ends(world)
        await asyncio.sleep(1.0)
        assert world.locks.delay_of(LEAD).cause == LockEnd.NOT_LISTED
        await world.is_free_after(LEAD, 8.0)


@virtually
async def test_a_leader_that_registers_again_keeps_the_lead():
    world = World()
    async with world.leading():
        await world.lead()
        await world.register(tags=("new",))
        await asyncio.sleep(1.0)
        assert LEAD in world.locks.store.sessions


@virtually
async def test_the_next_holder_gets_its_own_ttl():
    world = World()
    async with world.leading():
        await world.propose(take_command("job", "anna", 60.0))
        await asyncio.sleep(1.0)
        await world.propose(ReleaseLock(name="job", owner="anna", at_ms=0))
        await world.propose(take_command("job", "ben", 2.0))
        await world.is_free_after("job", 2.0)


@virtually
async def test_the_delay_of_a_restore_counts_from_the_start_and_not_from_the_upgrade():
    world = World()
    world.machine.agreed(SchemaOf.keys - 1)
    await world.consensus.advance_index(RESTORED_BEYOND)
    async with world.leading():
        await world.register(80)
        await asyncio.sleep(MAX_TTL_S - 5.0)
        await world.register(81)
        world.machine.agreed(SCHEMA)
        await world.register(82)
        await world.is_free_after("job", 5.0)
