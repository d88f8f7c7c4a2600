"""The times of named checks end on the leader like leases, and not before."""

import asyncio

import pytest

from registry.model import REPORTED_KIND, CheckFinding, CheckState, NamedCheck, Status
from registry.state.catalog.commands import ReportCheck
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.leases.world import World


def reported(check_id, ttl_s, removed_after_s=0.0):
    return NamedCheck(
        REPORTED_KIND,
        id=check_id,
        ttl_seconds=ttl_s,
        remove_after_seconds=removed_after_s,
        initial_state=CheckState.PASSING,
    )


async def report(world, check_id):
    finding = CheckFinding(check_id, CheckState.PASSING)
    await world.propose(ReportCheck(service_id="id-80", finding=finding, at_ms=0))


def status(world, port=80):
    instance = world.catalog.instance(f"id-{port}")
    return instance and instance.status


@virtually
async def test_each_report_holds_for_the_ttl_of_its_own_check():
    world = World()
    async with world.leading():
        await world.register(
            checks=(reported("quick", 10.0), reported("slow", 30.0)), ttl_s=0.0
        )
        for _ in range(5):
            await asyncio.sleep(5.98)
            await report(world, "quick")
        assert status(world) is Status.HEALTHY
        await asyncio.sleep(0.3)

    cause = world.catalog.instance("id-80").cause
    assert cause == "check_failed: slow: no report for 30 s"


@virtually
@pytest.mark.slow
async def test_a_failing_check_ends_its_registration_only_if_it_asks_for_that():
    world = World()
    async with world.leading():
        await world.register(checks=(reported("ttl", 10.0, 60.0),), ttl_s=0.0)
        await world.register(81, checks=(reported("ttl", 10.0),), ttl_s=0.0)
        await asyncio.sleep(69.9)
        assert status(world) is Status.UNHEALTHY
        await asyncio.sleep(0.4)
        assert status(world) is None
        await asyncio.sleep(4_000.0)

    assert status(world, 81) is Status.UNHEALTHY
    assert world.observer.evictions == {"lease_expired": 2, "deregister_after": 1}


@virtually
async def test_the_lease_runs_beside_the_checks():
    world = World()
    async with world.leading():
        await world.register(checks=(reported("ttl", 100.0),), ttl_s=10.0)
        await asyncio.sleep(9.0)
        await report(world, "ttl")
        await asyncio.sleep(9.9)
        assert world.lives()
        await asyncio.sleep(0.3)

    assert not world.lives()


@virtually
async def test_reports_that_all_stop_together_are_held_back_for_one_more_ttl():
    world = World()
    async with world.leading():
        for port in range(80, 90):
            await world.register(port, checks=(reported("ttl", 10.0),), ttl_s=0.0)
        await asyncio.sleep(19.0)
        assert world.catalog.instances.healthy == 10
        await asyncio.sleep(1.5)

    assert (world.catalog.instances.healthy, world.observer.holds) == (0, 1)
