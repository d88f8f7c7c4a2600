"""A replica that is short of memory knows less than the others, but nothing false."""

from random import Random

import pytest

from registry.limits.budgets.cache import Cache
from registry.node.memory_keeper import MemoryKeeper
from registry.state.catalog.commands import CallCounts, NoteTraffic
from tests.unit.registry.routing.traffic.figures_world import World

pytestmark = pytest.mark.usefixtures("own_caches")


def starved(replica):
    tables = (
        replica.versions.comparisons,
        replica.counter,
        replica.versions.last_minute,
        replica.last_hour,
    )
    return MemoryKeeper(replica.context, 1, replica.traffic, tables, measure=lambda: 1)


async def called(world, name, errors=0):
    counts = CallCounts((name, "name", "web"), 10_000, 100, errors)
    await world.propose(NoteTraffic(items=(counts,), at_ms=world.clock.wall_ms()))


async def test_releases_verdicts_and_failing_calls_keep_their_figures():
    world = World(replicas="ab")
    names = ("shop", "failing", "plain")
    for name in names:
        await world.start("a", "v1", name)
        await world.start("b", "v2", name)
    await world.release("v2", 50)

    def calls():
        for name in (*names, "ended"):
            world.a.count("v1", 50, name=name)
            world.a.count("v2", 50, name=name)

    await world.run(70, calls)
    await called(world, "plain")
    await called(world, "failing", errors=90)

    await starved(world.a).look()

    short, other = world.replicas
    for name in ("shop", "failing", "plain"):
        assert short.versions.versions(name) == other.versions.versions(name)
    assert await short.hour() == await other.hour()
    assert short.last_hour.names() == ["shop"]
    assert short.traffic.failed("failing")[:2] == (100, 90)
    assert short.traffic.of("plain") is None
    assert "ended" in other.versions.comparisons.names()
    assert "ended" not in short.versions.comparisons.names()
    assert "ended" not in short.versions.last_minute.names()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
async def test_each_figure_is_true_or_unknown(seed):
    world, random = World(replicas="ab"), Random(seed)
    short, other = world.replicas
    await world.start("a", "v1")
    await world.start("a", "v1", "quiet")

    for step in range(90):
        await world.run(10, lambda: short.count("v1", 1_000), step_s=10)
        await called(world, "shop")
        if random.random() < 0.1:
            await world.start(f"h{step}", "v1", random.choice(("shop", "quiet")))
        if step < 60 and random.random() < 0.1:
            await starved(short).look()
            assert short.traffic.memory_bytes == short.last_hour.memory_bytes == 0
        for name in ("shop", "quiet"):
            ours, true = await short.hour(name), await other.hour(name)
            assert all(mark in true.marks for mark in ours.marks)
            for field in ("listed", "calls_per_second", "error_ratio"):
                rows = (getattr(each.versions[0], field) for each in (ours, true))
                assert all(a in (b, None) for a, b in zip(*rows, strict=True)), field

    assert (await short.hour()).versions[0].calls_per_second[-3:-1] == [100, 100]
    assert short.traffic.of("shop") == other.traffic.of("shop")
    assert short.traffic.memory_bytes == other.traffic.memory_bytes


async def test_waiting_counts_go_except_for_the_versions_of_running_services():
    world = World(replicas="a")
    replica = world.a
    await world.start("a", "v1")
    replica.count("v1", 100)
    replica.count("v1", 7, name="ended")

    await starved(replica).look()
    await world.run(10)

    assert replica.rates() == {"v1": 10}
    assert replica.counter.counters() == {
        "registry_version_calls_dropped_total": 7,
        "registry_instance_calls_dropped_total": 107,
    }


async def test_caches_and_figures_make_room_for_a_snapshot():
    world, cache = World(replicas="a"), Cache(100)
    await world.start("a", "v1")
    await called(world, "shop")
    cache.put("key", "answer", 1)
    keeper = MemoryKeeper(
        world.a.context, 2**30, world.a.traffic, [world.a.versions.comparisons]
    )
    world.machine.make_room = keeper.make_room

    def chunks():
        assert (len(cache), keeper.budget.figures_bytes) == (0, 0)
        yield from world.machine.snapshot()

    list(world.machine.restore(chunks()))
