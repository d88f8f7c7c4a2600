"""Leases and drains end when their time is over, and not before."""

import asyncio
from unittest.mock import patch

import msgspec
import pytest

from bench.fakes.clock import tiny_budget
from registry.errors import NoLeader
from registry.health.leases.check_plan import CheckSettings
from registry.health.leases.expiry import MAX_IN_FLIGHT, TIME_IS_OVER, LeaseExpiry
from registry.limits.budgets.pacer import SLICE
from registry.model import Check, ServiceId, Status
from registry.replication.readiness import EVICTIONS_HELD
from registry.state.catalog.commands import (
    AnyCommand,
    Deregister,
    Drain,
    Expect,
    Expire,
    Renew,
    needing,
)
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.leases.world import HOST, KEY_80, World

CHECK = Check("tcp", "", 1.0, 1.0)
LONGER_THAN_KEPT_S = CheckSettings().deregister_after_s + 100.0


@virtually
async def test_lease_ends_at_its_ttl_and_not_before() -> None:
    world = World()
    async with world.leading():
        await world.register(ttl_s=30.0)
        await asyncio.sleep(29.95)
        assert world.lives()
        await asyncio.sleep(0.2)
        assert not world.lives()
    gone = world.catalog.tombstones.get("id-80")
    assert gone is not None
    assert gone.cause == "lease_expired: no heartbeat for 30 s"
    assert world.observer.evictions["lease_expired"] == 1


@virtually
async def test_renewal_extends_the_lease_by_a_whole_ttl() -> None:
    world = World()
    async with world.leading():
        await world.register(ttl_s=30.0)
        for _ in range(5):
            await asyncio.sleep(20.0)
            await world.renew(80)
        await asyncio.sleep(29.9)
        assert world.lives()
        await asyncio.sleep(0.3)
        assert not world.lives()


@virtually
async def test_permanent_registration_never_ends() -> None:
    world = World(settings=CheckSettings(deregister_after_s=100.0))
    async with world.leading():
        await world.register(ttl_s=0.0)
        await asyncio.sleep(400.0)  # Longer than that, and than the default lease.
        assert world.lives()
    assert world.observer.evictions == {}


@virtually
async def test_expired_instance_with_a_check_is_kept_for_a_while() -> None:
    world = World(settings=CheckSettings(deregister_after_s=100.0))
    async with world.leading():
        await world.register(ttl_s=30.0, check=CHECK)
        await asyncio.sleep(31.0)
        assert not world.lives()
        instance = world.catalog.instance("id-80")
        assert instance is not None
        assert instance.status is Status.UNHEALTHY
        await asyncio.sleep(98.0)
        assert world.catalog.lease("id-80") is not None
        await asyncio.sleep(2.0)
        assert world.catalog.lease("id-80") is None
    assert world.observer.evictions == {"lease_expired": 1, "deregister_after": 1}


@virtually
@pytest.mark.slow
async def test_deregister_after_0_keeps_it_for_ever() -> None:
    world = World(settings=CheckSettings(deregister_after_s=0.0))
    async with world.leading():
        await world.register(ttl_s=30.0, check=CHECK)
        await asyncio.sleep(LONGER_THAN_KEPT_S)
        assert world.catalog.lease("id-80") is not None


@virtually
async def test_renewal_that_is_committed_first_wins() -> None:
    world = World()
    async with world.leading():
        await world.register(ttl_s=30.0)
        await asyncio.sleep(29.9)
        world.consensus.hold()
        renewal = asyncio.create_task(world.renew(80))
        await asyncio.sleep(0.5)
        assert len(world.consensus.proposed) == 3
        world.consensus.release()
        await renewal
        await asyncio.sleep(29.0)
        assert world.lives()
        await asyncio.sleep(1.3)
        assert not world.lives()


@virtually
async def test_lease_ends_later_if_there_was_no_leader() -> None:
    world = World()
    async with world.leading():
        await world.register(ttl_s=30.0)
        world.consensus.refuses = NoLeader
        await asyncio.sleep(40.0)
        assert world.lives()
        world.consensus.refuses = None
        await asyncio.sleep(0.5)
        assert not world.lives()


@pytest.mark.slow
@virtually
async def test_drain_ends_at_its_time_limit() -> None:
    world = World()
    async with world.leading():
        await world.register(ttl_s=0.0)
        await world.drain(limit_s=60.0)
        await asyncio.sleep(59.5)
        assert world.catalog.drains.get(KEY_80) is not None
        await asyncio.sleep(1.0)
        assert world.catalog.drains.get(KEY_80) is None
        assert world.catalog.history.of("web")[-1].cause == TIME_IS_OVER
        await world.drain(limit_s=0.0)
        await asyncio.sleep(600.0)
        assert world.catalog.drains.get(KEY_80) is not None


@virtually
async def test_mass_expiry_is_held_back_for_one_more_ttl_at_most() -> None:
    world = World()
    async with world.leading():
        for port in range(80, 90):
            await world.register(port, ttl_s=30.0)
        await asyncio.sleep(31.0)
        assert world.expiry.problems() == (EVICTIONS_HELD,)
        assert world.expiry.counters()["registry_evictions_held"] == 1.0
        await asyncio.sleep(28.0)
        assert all(map(world.lives, range(80, 90)))
        await asyncio.sleep(3.0)
        assert not any(map(world.lives, range(80, 90)))
        assert world.expiry.problems() == ()
    assert world.observer.holds == 1


@virtually
async def test_jobs_and_drained_instances_do_not_count_as_silent() -> None:
    world = World()
    async with world.leading():
        for port in range(80, 90):
            await world.register(port, ttl_s=30.0)
        await world.drain(limit_s=0.0)
        await asyncio.sleep(31.0)
        assert world.expiry.counters()["registry_leases_silent"] == 9
        for instances, silent in ((0, 0), (1, 9)):
            await world.propose(Expect(name=KEY_80[0], instances=instances, at_ms=1))
            await asyncio.sleep(2.0)
            assert world.expiry.problems() == (EVICTIONS_HELD,)
            assert world.expiry.counters()["registry_leases_silent"] == silent
        await asyncio.sleep(30.0)
        assert world.expiry.counters()["registry_leases_silent"] == 0


@virtually
async def test_hold_ends_when_most_heartbeats_are_back() -> None:
    world = World()
    async with world.leading():
        for port in range(80, 90):
            await world.register(port, ttl_s=30.0)
        await asyncio.sleep(32.0)
        assert world.expiry.problems() == (EVICTIONS_HELD,)
        await world.renew(*range(80, 88))
        await asyncio.sleep(1.5)
        assert world.expiry.problems() == ()
        assert all(map(world.lives, range(80, 90)))
        await asyncio.sleep(10.0)
        assert [world.lives(p) for p in range(80, 90)] == [True] * 8 + [False] * 2


@virtually
async def test_after_a_hold_each_lease_has_time_for_one_more_heartbeat() -> None:
    world = World()
    async with world.leading():
        for port in range(80, 90):
            await world.register(port, ttl_s=30.0)
        await asyncio.sleep(35.0)
        for port in range(80, 90):
            assert world.lives(port)
            await world.renew(port)
            await asyncio.sleep(0.9)
        assert world.expiry.problems() == ()


@virtually
@pytest.mark.slow
async def test_ended_registration_is_forgotten_after_a_day() -> None:
    world = World()
    async with world.leading():
        await world.register(ttl_s=30.0)
        await asyncio.sleep(31.0)
        await world.register(81, ttl_s=0.0)
        assert len(world.catalog.tombstones.gone) == 1
        # A day passes at once: the clock is told of it span by span.
        now_s = world.clock.now_s()
        for _ in range(5 * 86_400 + 700):
            now_s += 0.2
            world.lease_clock.observe(now_s, able=True)
        await asyncio.sleep(61.0)
        assert len(world.catalog.tombstones.gone) == 0


@virtually
async def test_new_leader_ends_all_leases() -> None:
    world = World()
    async with world.leading():
        await world.register(80, ttl_s=30.0)
        await asyncio.sleep(5.0)
    assert world.expiry.counters()["registry_leases"] == 0.0
    await world.register(81, ttl_s=30.0)
    async with world.leading():
        assert world.expiry.counters()["registry_leases"] == 2.0
        await asyncio.sleep(31.0)
        assert not world.lives(80)
        assert not world.lives(81)


@pytest.mark.slow
@virtually
async def test_no_lease_ends_while_lease_time_stands() -> None:
    world = World()
    async with world.leading():
        await world.register(ttl_s=30.0)
        world.runs = False
        await asyncio.sleep(600.0)
        assert world.lives()
        world.runs = True
        await asyncio.sleep(29.0)
        assert world.lives()
        await asyncio.sleep(1.5)
        assert not world.lives()


@virtually
async def test_deregistered_leases_are_forgotten_at_once() -> None:
    world = World()
    async with world.leading():
        for port in range(80, 90):
            await world.register(port, ttl_s=86_400.0)
        await asyncio.sleep(0.1)
        assert world.expiry.counters()["registry_leases"] == 10
        for port in range(81, 90):
            await world.deregister(port)
        await asyncio.sleep(0.1)
        assert world.expiry.counters()["registry_leases"] == 1


def _apply_elsewhere(world: World, command: AnyCommand) -> None:
    """Apply a command of another replica while our own proposals hang."""
    index = world.consensus.skip()
    world.machine.apply(index << 8, msgspec.msgpack.encode(command))
    world.machine.applied(index)
    now_s = world.clock.now_s()
    world.apply_times.note(index, world.lease_clock.read(now_s))


async def _wait_for_room(world: World) -> None:
    """Let the lease of port 80 fall due while hanging drains use up all the room."""
    await world.register(80, ttl_s=30.0)
    for port in range(81, 81 + MAX_IN_FLIGHT):
        await world.register(port, ttl_s=0.0)
        key = (KEY_80[0], HOST, port)
        await world.propose(Drain(keys=(key,), reason="", at_ms=0, limit_seconds=29.5))
    await asyncio.sleep(29.3)
    world.consensus.hold()
    await asyncio.sleep(0.8)


def _expires(world: World) -> int:
    decoder = msgspec.msgpack.Decoder(AnyCommand)
    return sum(
        isinstance(decoder.decode(command), Expire)
        for command in world.consensus.proposed
    )


@virtually
async def test_lease_renewed_while_its_expiry_waits_is_not_ended() -> None:
    world = World()
    async with world.leading():
        await _wait_for_room(world)
        renewal = Renew(service_ids=(ServiceId("id-80"),), at_ms=0)
        _apply_elsewhere(world, renewal)
        world.consensus.release()
        await asyncio.sleep(29.9)
        assert world.lives()
        assert _expires(world) == 0
        await asyncio.sleep(0.3)
        assert not world.lives()


@virtually
async def test_lease_deregistered_while_its_expiry_waits_is_forgotten() -> None:
    world = World()
    async with world.leading():
        await _wait_for_room(world)
        _apply_elsewhere(world, Deregister(service_id=ServiceId("id-80"), at_ms=0))
        world.consensus.release()
        await asyncio.sleep(1.0)
        assert _expires(world) == 0
        assert world.expiry.counters()["registry_leases"] == 0.0
    assert world.observer.evictions == {}


@virtually
async def test_lease_deregistered_while_a_leader_takes_over_is_forgotten() -> None:
    world = World()
    count = 6 * SLICE
    with tiny_budget():
        for port in range(1, count + 1):
            await world.register(port, ttl_s=30.0)
        run = asyncio.create_task(world.expiry.run())
        while not world.expiry.counters()["registry_leases"]:
            await asyncio.sleep(0)
        assert world.expiry.counters()["registry_leases"] < count
        for port in (1, count):
            await world.deregister(port)
        await asyncio.sleep(0.1)
        assert world.expiry.counters()["registry_leases"] == count - 2
        run.cancel()
        await asyncio.gather(run, return_exceptions=True)


@virtually
async def test_expiry_recovers_after_repeated_unexpected_exceptions() -> None:
    world = World()
    async with world.leading():
        await world.register(ttl_s=30.0)
        await asyncio.sleep(29.9)
        defect = patch.object(LeaseExpiry, "_sleep_s", side_effect=RuntimeError)
        with defect, patch("registry.replication.supervise.log"):
            await asyncio.sleep(1.5 * MAX_IN_FLIGHT)
            assert world.lives()
            assert _expires(world) == 0
        await asyncio.sleep(2.0)
        assert not world.lives()


@pytest.mark.parametrize("limit_s", [3600.0, 0.0])
def test_new_drain_is_not_ended_by_the_limit_of_the_former_one(
    limit_s: float,
) -> None:
    @virtually
    async def replace_drain() -> None:
        world = World()
        async with world.leading():
            await world.register(ttl_s=0.0)
            await world.drain(limit_s=10.0)
            await asyncio.sleep(9.9)
            world.consensus.hold()
            await asyncio.sleep(0.5)
            drain = Drain(keys=(KEY_80,), reason="new", at_ms=0, limit_seconds=limit_s)
            _apply_elsewhere(
                world, msgspec.structs.replace(drain, schema=needing(drain))
            )
            await asyncio.sleep(0.1)
            world.consensus.refuses = NoLeader
            world.consensus.release()
            await asyncio.sleep(0.01)
            world.consensus.refuses = None
            await asyncio.sleep(1.0)
            assert world.catalog.drains.get(KEY_80) is not None

    replace_drain()
