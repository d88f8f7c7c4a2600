"""Which version and which instance a reported call counts for."""

import pytest

from registry.model import BreakerState
from registry.routing.outcomes.reports import Report
from registry.state.catalog.commands import SetBreaker
from tests.unit.registry.routing.traffic.figures_world import World


async def with_two_versions():
    world = World(replicas="ab")
    await world.start("old", "v1")
    await world.start("new", "v2")
    return world


async def counted(world):
    """Return calls and errors by address and version."""
    await world.run(10, step_s=10)
    shown = (await world.a.instances()).shown
    found = {(i.address, i.version): (i.calls, i.errors) for i in shown}
    assert set(world.a.rates()) == {version for _, version in found}
    return found


def pick(world, host="new"):
    key, now_s = ("shop", host, 80), world.clock.now_s()
    return world.a.leases.begin(
        key, f"shop-{host}", 0, is_permit=False, lease_s=30, now_s=now_s
    ).pick


def failure(instance="", **more):
    service = "shop" if instance else ""
    return Report(service=service, instance=instance, outcome="connect_error", **more)


@pytest.mark.parametrize("name", ["shop-new", "new:80", "NEW:80", "http://new:80/x"])
async def test_the_failures_of_a_crashed_canary_count_for_its_version(name):
    world = await with_two_versions()
    world.a.report(failure("other:80"))
    await world.end("new", crashed="exit code 3")

    answer = world.a.report(failure(name), Report("", "shop", name, connect_error=2))

    assert answer.unknown == 2
    assert await counted(world) == {("new:80", "v2"): (3, 3)}


@pytest.mark.parametrize("name", ["[fd00::a]:80", "fd00::a:80", "[FD00:0::a]:80"])
async def test_an_ipv6_address_counts_before_and_after_its_end(name):
    world = await with_two_versions()
    await world.start("fd00::a", "v3")
    world.a.report(failure(name))
    await world.end("fd00::a")
    world.a.report(failure(name))

    assert await counted(world) == {("[fd00::a]:80", "v3"): (2, 2)}


async def test_calls_to_an_instance_that_is_cut_off_count():
    world = await with_two_versions()
    key = ("shop", "new", 80)
    generation = world.catalog.shown(key).registration.generation
    await world.propose(
        SetBreaker(
            key=key,
            generation=generation,
            epoch=0,
            state=BreakerState.FORCED_OPEN,
            cause="",
            at_ms=1,
        )
    )

    assert world.a.report(failure("new:80")).ignored == 1
    assert await counted(world) == {("new:80", "v2"): (1, 1)}


async def test_no_call_counts_for_another_service_or_for_no_instance():
    world = await with_two_versions()
    await world.start("c", "v9", name="cart")
    await world.start("d", "v9", name="cart")
    await world.end("d", name="cart")

    world.a.report(*map(failure, ("cart-c", "c:80", "cart-d", "d:80", "(none)")))

    assert (await counted(world), world.a.rates("cart")) == ({}, {})


async def test_a_call_that_was_cancelled_or_rejected_makes_no_version_look_good():
    world = await with_two_versions()
    for outcome, status in (("cancelled", 0), ("rejected", 0), ("success", 429)):
        world.a.report(Report("", "shop", "new:80", outcome, status))

    assert await counted(world) == {}


async def test_a_pick_counts_once_also_after_its_lease_or_its_instance_has_ended():
    world = await with_two_versions()
    in_time, late, after_the_end = pick(world), pick(world), pick(world)
    world.a.report(*[Report(in_time, outcome="success")] * 2)
    world.a.leases.expire(world.clock.now_s() + 31)
    world.a.report(*[Report(late, outcome="timeout")] * 2)
    await world.end("new")
    world.a.report(failure(pick=after_the_end))

    assert await counted(world) == {("new:80", "v2"): (3, 2)}


async def test_at_another_replica_successes_and_failures_of_picks_count_alike():
    world = await with_two_versions()
    for outcome in ("success", "error"):
        world.last.report(Report(pick(world, "old"), outcome=outcome))
        world.last.report(Report(pick(world), instance="new:80", outcome=outcome))

    assert await counted(world) == {("new:80", "v2"): (2, 1)}


async def test_an_address_that_comes_back_with_a_new_version_begins_at_zero():
    world = await with_two_versions()
    short_way = ("shop", "old:80", 0, 5.0, "r", lambda *_, **__: None)
    assert world.a.reports.take_success(*short_way)
    await world.run(1)
    await world.end("old")
    await world.run(1)
    await world.start("old", "v2", service_id="next")
    await world.run(1)

    assert world.a.reports.take_success(*short_way)
    world.a.report(Report("", "shop", "old:80", "timeout", latency_ms=2_500))
    world.a.report(Report("", "shop", "old:80", "success", latency_ms=500))

    assert await counted(world) == {("old:80", "v1"): (2, 1), ("old:80", "v2"): (2, 0)}


async def test_at_one_address_a_call_counts_for_the_version_that_picks_see():
    world = await with_two_versions()
    await world.start("old", "v2", service_id="again")
    world.a.report(*map(failure, ("old:80", "shop-old", "again")))
    for version in ("v3", "v4"):
        await world.start("new", version, service_id=version, is_separate=True)
    world.a.report(*map(failure, ("v3", "v4", "new:80")))

    assert await counted(world) == {
        ("old:80", "v2"): (3, 3),
        ("new:80", "v3"): (1, 1),
        ("new:80", "v4"): (2, 2),
    }


@pytest.mark.parametrize("version", ["", 'ü "x"\\ <b>/1,2'])
async def test_any_version_counts_as_it_is(version):
    world = await with_two_versions()
    await world.start("odd", version)

    world.a.report(failure("odd:80"))

    assert await counted(world) == {("odd:80", version): (1, 1)}
