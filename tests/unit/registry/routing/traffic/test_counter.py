"""What a replica writes about versions and instances, and the rates that follow."""

import asyncio

import pytest

from registry.errors import NoLeader
from registry.routing.canaries.versions import MAX_SHOWN
from registry.routing.outcomes.reports import Report
from registry.routing.traffic import counter
from registry.routing.traffic.counter import CallCounter
from registry.routing.traffic.first_tries import Tries
from tests.unit.registry.routing.traffic.figures_world import World

OF_VERSIONS = "registry_version_calls_dropped_total"
OF_INSTANCES = "registry_instance_calls_dropped_total"


def calls_in(written):
    items = (item for command, _ in written for item in command.versions)
    return sum(one.calls for item in items for one in item.versions)


async def test_every_replica_shows_the_versions_and_instances_of_the_whole_cluster():
    world = World()

    def each_second():
        world.a.count("v1", 60, host="a")
        world.last.count("v1", 20, host="a")
        world.last.count("v1", 10, host="b")
        world.last.count("v2", 10, 5, ms=100, host="fd00::c")

    await world.run(80, each_second)

    for replica in world.replicas:
        assert replica.rates() == {"v1": 90, "v2": 10}
        shown, left_out = await replica.instances()
        assert [(i.address, i.version, i.traffic.error_ratio) for i in shown] == [
            ("[fd00::c]:80", "v2", 0.5),
            ("a:80", "v1", 0),
            ("b:80", "v1", 0),
        ]
        rates = [one.traffic.calls_per_second for one in shown]
        assert rates == [10, 80, 10]
        assert (shown[0].traffic.p95_ms, left_out) == (pytest.approx(100, rel=0.1), 0)


async def test_an_instance_with_one_call_in_a_minute_has_that_rate():
    world = World(replicas="a")
    await world.run(40, lambda: world.a.count("v1", 100))
    world.a.count("v1", 1, host="rare")
    await world.run(40, lambda: world.a.count("v1", 100))

    _, rare = (await world.a.instances()).shown

    assert rare.traffic.calls_per_second == pytest.approx(1 / 60, rel=0.01)


async def test_a_thousand_instances_take_few_bytes_and_those_left_out_are_counted():
    world = World(replicas="a")
    for number in range(1_000):
        host, sample = f"10.0.{number // 250}.{number % 250}", [5 + number % 7, 20, 90]
        world.a.counter.add(("shop", host, 80), "v1", 20, number == 777, sample)
    await world.run(10)

    assert sum(size for _, size in world.written()) < 8 * 1024
    assert await world.a.instances(limit=0) == ([], 1_000)
    shown, left_out = await world.a.instances(limit=3)
    assert (shown[0].address, shown[0].calls, left_out) == ("10.0.3.27:80", 20, 997)


async def test_idle_services_write_nothing_and_their_figures_end():
    world = World()
    await world.release("v2", 10)
    world.a.count("v2", 1)
    await world.run(10)
    world.written()

    await world.run(80)
    await world.a.counter.report_releases()

    assert (world.written(), world.a.rates()) == ([], {})
    assert await world.a.instances() == ([], 0)


async def test_a_release_is_written_every_two_seconds_and_others_every_ten():
    world = World(replicas="a")
    await world.release("v2", 10)
    written = []

    async def sleep(seconds):
        if seconds < 1:  # A rest.
            return
        written.append([i.service for c, _ in world.written() for i in c.versions])
        if len(written) > 5:
            raise asyncio.CancelledError
        world.clock.advance(seconds)
        for name in ("cart", "shop"):
            own.add((name, "h", 80), "v2", 1, 0, ())

    own = CallCounter(world.a.context, sleep)
    with pytest.raises(asyncio.CancelledError):
        await own.run()

    assert written[1:] == [["shop"]] * 4 + [["shop", "cart"]]


async def test_beyond_the_budget_releases_come_first_and_all_rates_stay_right(
    monkeypatch,
):
    monkeypatch.setattr(counter, "VERSIONS_BYTES", 280)
    monkeypatch.setattr(counter, "INSTANCES_BYTES", 300)
    world, names = World(replicas="a"), [f"s{number:02}" for number in range(30)]
    await world.release("v2", 10)

    def each_round():
        for name in (*names, "shop"):
            world.a.count("v1", 50, name=name)
        for version in ("v1", "v2"):
            world.a.count(version, 50, name="two")

    await world.run(200, each_round, step_s=10)
    for _ in range(8):
        world.written()
        await world.run(10, each_round, step_s=10)
        first = [item.service for c, _ in world.written() for item in c.versions]
        assert (first[:2], len(first) < 15) == (["shop", "two"], True)
        for name in names:
            assert world.a.rates(name) == {"v1": pytest.approx(5, rel=0.2)}
            (row,) = (await world.a.instances(name)).shown
            assert row.traffic.calls_per_second == pytest.approx(5, rel=0.2)

    rates = (await world.a.hour("s29")).versions[0].calls_per_second
    assert rates[-5:-1] == pytest.approx([5] * 4, rel=0.2)
    assert set(world.a.counter.counters().values()) == {0}


@pytest.mark.parametrize("is_noticed", [True, False])
async def test_counts_wait_for_a_new_leader(is_noticed):
    world = World(replicas="a")
    proposals = world.a.context.proposals
    await world.run(60, lambda: world.a.count("v1", 10))
    world.consensus.refuses = lambda: NoLeader("none")
    proposals.has_leader = lambda: not is_noticed
    await world.run(20, lambda: world.a.count("v1", 10))
    world.consensus.refuses, proposals.has_leader = None, lambda: True
    world.written()

    await world.run(10, lambda: world.a.count("v1", 10))

    assert (calls_in(world.written()), world.a.rates()) == (300, {"v1": 10})


async def test_counts_that_may_have_arrived_or_are_too_old_are_dropped_and_counted():
    world = World(replicas="a")
    world.consensus.loses_answers = True
    world.a.count("v1", 7)
    await world.run(20)
    assert calls_in(world.written()) == 7

    world.a.count("v1", 100)
    world.clock.advance(counter.MAX_WAIT_S)
    await world.run(10)

    assert world.written() == []
    assert world.a.counter.counters() == {OF_VERSIONS: 107, OF_INSTANCES: 107}


async def test_of_many_versions_the_canary_is_never_dropped():
    world = World(replicas="a")
    await world.release("v2", 1)
    for number in range(MAX_SHOWN + 20):
        await world.start(f"h{number}", f"c{number}")
        world.a.count(f"c{number}", 10, 1)
    world.a.count("v2", 1)
    await world.run(10)

    assert ("v2" in world.a.rates(), len(world.a.rates())) == (True, 16)
    assert world.a.counter.counters()[OF_VERSIONS] == 10 * (MAX_SHOWN + 20 - 15)
    none = await world.a.instances(limit=0)
    answer = world.a.versions.of(
        "shop", instances=none, callers=([], 0), etag="", matched=()
    )
    assert (answer.versions[-1].version, answer.versions_left_out) == ("v2", 21)


async def test_the_limits_of_instances_keep_failing_ones_and_those_of_a_release(
    monkeypatch,
):
    monkeypatch.setattr(counter, "MAX_PENDING", 3)
    monkeypatch.setattr(counter, "MAX_INSTANCES", 2)
    world = World(replicas="a")
    await world.release("v2", 10)
    for host in "abcd":
        world.a.count("v1", 5, host == "c", name="cart", host=host)
    world.a.count("v2", 5)
    await world.run(10)

    assert [i.address for i in (await world.a.instances("cart")).shown] == [
        "c:80",
        "a:80",
    ]
    assert len((await world.a.instances()).shown) == 1
    assert world.a.rates("cart") == {"v1": 2}
    assert world.a.counter.counters() == {OF_VERSIONS: 0, OF_INSTANCES: 10}


async def test_rounding_the_weights_of_a_sample_loses_no_slow_call():
    world = World(replicas="a")
    world.a.counter.add(("shop", "h", 80), "v1", 14, 0, [2.0**n for n in range(10)])
    world.a.counter.add(("shop", "h", 80), "v2", 1, 0, [1.0] * 100)
    await world.run(10)

    ((command, _),) = world.written()
    v1, v2 = command.versions[0].versions
    assert (sum(v1.latencies.values()), len(v1.latencies), v1.squares) == (14, 10, 20)
    assert (v2.latencies, v2.squares) == ({0: 1}, 1)


async def test_a_given_up_call_does_not_stretch_the_time_of_later_calls():
    world = World(replicas="a")
    world.a.counter.add(("shop", "h", 80), "v1", 0, 0, (), [Tries(1, given_up=1)])
    await world.run(200, step_s=10)
    await world.run(10, lambda: world.a.count("v1", 1_000), step_s=10)

    assert world.a.rates() == {"v1": 100}


async def test_first_tries_need_two_versions_and_releases_keep_their_keys(monkeypatch):
    monkeypatch.setattr(counter, "MAX_WITH_KEYS", 1)
    world = World(replicas="a")
    for name in ("alone", "a", "b"):
        await world.start("h", "v1", name)
        await world.start("i", "v1" if name == "alone" else "v2", name)
    await world.release("v2", 10)

    for early, late in ("ab", "ba"):
        for name in ("alone", early, late, "shop"):
            world.a.counter.add((name, "h", 80), "v1", 1, 0, (), [Tries(1, key_hash=1)])
        assert world.a.counter.memory_bytes > 2 * counter.KEYS_BYTES
        await world.a.counter.report()

        ((command, _),) = world.written()
        keys = {
            item.service: [len(one.by_key) for one in item.first_tries]
            for item in command.versions
        }
        assert keys == {"alone": [], early: [1], late: [0], "shop": [1]}


async def test_an_instance_whose_calls_are_all_given_up_is_shown_first():
    world = World()
    await world.start("a", "v1")
    await world.start("b", "v2")
    good = Report(service="shop", instance="shop-a", ok=3, given_up=1)
    hanging = Report(service="shop", instance="shop-b", hung=4)
    await world.run(70, lambda: world.a.report(good, hanging))

    first, second = (await world.last.instances()).shown
    assert (first.address, first.given_up, first.errors) == ("b:80", first.calls, 0)
    assert first.traffic.calls_per_second == second.traffic.calls_per_second
    versions, hour = world.last.versions.versions("shop"), await world.last.hour()
    assert [one.traffic.given_up_ratio for one in versions] == [0.25, 1]
    assert [one.given_up_ratio[-2] for one in hour.versions] == [0.25, 1]
