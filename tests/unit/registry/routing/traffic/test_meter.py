"""Rate, errors and latency of the calls that are reported to different replicas."""

import pytest

from tests.unit.registry.routing.callers.world import World

SHOP, CART = ("shop", "", "10.0.1.1"), ("cart", "", "10.0.1.2")


async def run(world, seconds, *, has_calls=True):
    """Each second has 100 calls. The replicas' rounds are three seconds apart."""
    for _ in range(seconds):
        if has_calls:
            world.a.traffic.add("web", SHOP, calls=90, errors=0, latencies_ms=[10])
            world.b.traffic.add("web", SHOP, calls=8, errors=3, latencies_ms=[100] * 8)
            world.c.traffic.add("web", CART, calls=2, errors=2, latencies_ms=[900] * 2)
        await world.run(1)
        for place, replica in enumerate(world.replicas):
            if world.clock.now_s() % 10 == 3 * place:
                await replica.traffic.report()


async def test_every_replica_shows_the_rate_of_the_whole_cluster_at_any_moment():
    world = World()
    await world.start()
    await run(world, 10)

    for _ in range(90):
        await run(world, 1)
        assert {r.traffic.of("web").calls_per_second for r in world.replicas} == {100}


async def test_latencies_count_by_their_calls_and_not_by_the_size_of_the_sample():
    world = World()
    await world.start()
    await run(world, 82)

    web = world.a.traffic.of("web")
    cart = world.a.traffic.of("web", [("web", "itself", "cart")])

    found = (web.error_ratio, web.p50_ms, web.p95_ms, web.p99_ms)
    assert found == pytest.approx((0.05, 10, 100, 900), rel=0.1)
    assert (cart.calls_per_second, cart.error_ratio, cart.p50_ms) == (2, 1, web.p99_ms)


async def test_without_calls_the_rate_falls_and_nothing_is_written():
    world = World()
    await world.start()
    await run(world, 80)

    await run(world, 41, has_calls=False)
    assert world.a.traffic.of("web").calls_per_second == pytest.approx(50, abs=1)
    index = world.catalog.index
    await run(world, 40, has_calls=False)
    assert (world.a.traffic.of("web"), world.catalog.index) == (None, index)


@pytest.mark.parametrize("ahead_s", [3_600, -3_600])
async def test_the_counts_of_a_replica_with_a_wrong_clock_are_left_out(ahead_s):
    world = World()
    world.c.clock.ahead_s = ahead_s
    await world.start()

    await run(world, 30)
    assert world.a.traffic.of("web").calls_per_second == 98
    await run(world, 90, has_calls=False)
    assert world.a.traffic.of("web") is None


async def test_unknown_names_have_no_traffic_and_unknown_latencies_are_null():
    world = World()
    await world.start()
    for name in ("web", "wbe"):
        world.a.traffic.add(name, SHOP, calls=5, errors=0)

    await run(world, 10, has_calls=False)

    assert (world.b.traffic.of("wbe"), world.b.traffic.of("web").p50_ms) == (None, None)


async def test_a_large_round_rests_but_is_complete_in_time():
    world, rests_s = World(), []
    await world.start()
    world.a.on_rest = rests_s.append
    for number in range(2_000):
        world.a.traffic.add("web", (f"caller-{number}", "", ""), calls=10, errors=0)
    world.a.clock.advance(10)

    await world.a.traffic.report()

    assert world.a.traffic.of("web").calls_per_second == 2_000
    assert len(rests_s) >= 10
    assert sum(rests_s) < 1.0
