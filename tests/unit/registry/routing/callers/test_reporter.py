"""What the replicas write about their callers, and what they leave out."""

from functools import partial

import pytest

from registry.diagnosis.service_states.dependencies import Dependencies
from registry.errors import NoLeader
from registry.routing.callers.lookups import BY_CONSUL, DNS, READ, WATCH
from registry.routing.callers.protocols import PERIOD_MS
from registry.routing.callers.reporter import COMMAND_BYTES, RESTS_S
from registry.routing.callers.spreading import STEP
from registry.routing.canaries.versions import Versions
from registry.state.catalog.commands import Forget, ReportSync, SyncReport, decode
from registry.state.catalog.rules import SchemaOf
from tests.unit.registry.routing.callers.world import World


async def with_web(**limits):
    world = World(**limits)
    await world.start()
    return world


def are_pulses(commands):
    return not any(c.dependencies or c.missed for c in map(decode, commands))


async def test_nothing_is_written_once_the_callers_have_stopped():
    world = await with_web()
    assert await world.run(60) == []

    await world.run(45, partial(world.a.ask, "shop"))
    await world.run(30)

    assert await world.run(60) == []
    assert world.ages_s() == {"shop": 90}


async def test_a_name_that_may_hold_a_password_is_written_only_if_it_has_a_link():
    world = await with_web()
    report = SyncReport(kind="datacenter", holder="link", ttl_seconds=3_600)
    link = ReportSync(name="@west", report=report, expected=0, at_ms=1)
    await world.a.context.propose(link)
    names = ["orders:eu", "orders:eu@west", "shop@east"]
    for name in (*names, "user:password@shop"):
        world.a.ask("cart", name=name)

    written = await world.run(20)

    assert sorted(world.catalog.callers.of_service) == names
    assert b"password" not in b"".join(written)


async def test_nothing_is_written_before_the_upgrade_is_finalized():
    world = await with_web()
    world.machine.agreed(SchemaOf.outages - 1)

    assert await world.run(20, partial(world.a.ask, "shop")) == []


@pytest.mark.slow
async def test_5000_steady_callers_show_within_a_round_and_then_cost_only_the_pulse():
    world = await with_web(callers=5_000)
    ask = partial(world.a.ask, *(f"caller-{number}" for number in range(5_000)))
    await world.run(10, ask, step_s=10)
    assert len(world.ages_s()) == 5_000
    await world.run(10, ask, step_s=10)

    written = await world.run(60, ask, step_s=10)

    assert are_pulses(written)
    assert sum(map(len, written)) < 1_000
    assert max(world.ages_s().values()) == 0


def many(count):
    return [f"caller-{number}" for number in range(count)]


async def test_a_round_rests_between_its_steps_and_between_small_commands():
    world, events = await with_web(callers=2_000), []
    entries = world.catalog.callers.entries
    await world.run(10, partial(world.a.ask, *many(2_000)), step_s=10)
    world.a.on_rest = lambda _: events.append(len(world.consensus.proposed))
    before = len(world.consensus.proposed)

    written = await world.run(10, partial(world.a.ask, *many(2_000)), step_s=10)

    assert sum(len(decode(one).dependencies) for one in written) == len(entries)
    assert max(map(len, written)) < COMMAND_BYTES + 200
    assert len(written) <= sum(map(len, written)) // COMMAND_BYTES + 1
    # Once to take the look-ups, and once to compare them with the catalog.
    assert events.count(before) >= 2 * 2_000 // STEP
    assert set(events) >= set(range(before, before + len(written)))


@pytest.mark.slow
async def test_rests_delay_no_report_by_more_than_their_allowance():
    world, rests_s = await with_web(callers=20_000), []
    world.a.on_rest = rests_s.append

    await world.run(10, partial(world.a.ask, *many(20_000)), step_s=10)

    assert RESTS_S / 2 < sum(rests_s) < RESTS_S
    assert min(rests_s) > 0


async def test_a_caller_that_the_catalog_shows_as_recent_waits_for_the_next_round():
    world, written = await with_web(), []
    for replica in world.replicas:
        replica.ask("shop")
        written += await world.run(3)

    written += await world.run(10)
    assert (len(written), world.ages_s()) == (1, {"shop": 18})
    await world.run(1)
    assert world.ages_s() == {"shop": 13}


async def test_what_another_replica_has_written_meanwhile_is_not_written_again():
    world = await with_web(callers=2_000)
    for replica in world.replicas:
        replica.ask(*many(2_000))

    written = await world.run(9)

    assert sum(len(decode(one).dependencies) for one in written) == 2_000


async def test_a_look_up_is_written_although_the_clock_was_set_back_after_it():
    world = await with_web()
    await world.run(3, partial(world.a.ask, "shop"))
    world.a.clock.ahead_s = -3_600

    await world.run(20)

    assert world.ages_s() == {"shop": 20}


async def test_a_caller_that_polls_seldom_is_written_once_for_each_poll():
    world, written = await with_web(), []
    for _ in range(4):
        world.a.ask("shop")
        written += await world.run(30)

    assert (len(written), world.ages_s()) == (4, {"shop": 29})


@pytest.mark.parametrize("ahead_s", [0, 3_600, -3_600])
async def test_replicas_with_the_same_caller_do_not_rewrite_it_or_its_miss(ahead_s):
    world = await with_web()
    world.b.clock.ahead_s = ahead_s
    await world.end()

    def ask():
        for replica in world.replicas:
            replica.ask("shop")

    await world.run(30, ask)
    written = await world.run(60, ask)

    assert world.catalog.state_of("web") == "down"
    assert (len(written), are_pulses(written)) == (6, True)


async def test_another_replica_takes_over_the_callers_of_one_that_has_stopped():
    world = await with_web()
    await world.run(30, partial(world.a.ask, "moves", "stops"))
    world.replicas.remove(world.a)

    await world.run(30, partial(world.b.ask, "moves"))

    assert world.ages_s() == {"moves": 0, "stops": 30}


async def test_the_pulse_after_a_restart_does_not_cover_former_callers():
    world = await with_web()
    await world.run(30, partial(world.a.ask, "stays", "stops"))
    world.a.restart()

    await world.run(40, partial(world.a.ask, "stays"))

    assert world.ages_s() == {"stays": 0, "stops": 40}


async def test_a_restarted_replica_does_not_bring_back_a_forgotten_caller():
    world = await with_web()
    await world.run(30, partial(world.a.ask, "shop"))
    world.a.restart()
    world.consensus.silent_leader(60.0)
    await world.run(10)
    await world.consensus.elect()
    await world.b.context.propose(Forget(before=world.catalog.index << 8, at_ms=1))

    await world.run(20)

    assert (await world.run(20), world.ages_s()) == ([], {})


async def test_a_burst_of_look_ups_at_all_replicas_is_no_outage():
    world = await with_web()
    await world.end()

    await world.run(4, lambda: [each.ask("curl") for each in world.replicas])
    await world.run(60)

    assert world.catalog.state_of("web") == "idle"
    assert world.catalog.setbacks.looks.get("web").count == 1


@pytest.mark.parametrize(("each_s", "within_s"), [(1, 20), (30, 120), (900, 3_600)])
async def test_a_caller_that_keeps_asking_any_replica_is_an_outage(each_s, within_s):
    world = await with_web()
    await world.end()

    for turn in range(within_s // each_s):
        world.replicas[turn % 3].ask("shop")
        await world.run(each_s, step_s=max(1, each_s // 10))

    assert world.catalog.state_of("web") == "down"


async def test_a_lost_command_is_repeated():
    world = await with_web()
    await world.end()
    await world.run(30, lambda: world.a.ask("shop"), step_s=10)
    await world.run(10)
    world.consensus.refuses = partial(NoLeader, "lost")
    world.a.ask("shop")
    await world.run(40)

    world.consensus.refuses = None
    await world.run(10)

    assert (world.ages_s(), world.catalog.state_of("web")) == ({"shop": 49}, "down")


@pytest.mark.parametrize("ahead_s", [0, 3_600, -3_600])
async def test_a_watch_is_a_miss_only_after_ten_seconds(ahead_s):
    world = await with_web()
    world.a.clock.ahead_s = ahead_s
    world.a.lookups.add_watches(lambda: [(("web", WATCH, "shop", ""), "")])
    await world.run(20)
    await world.end()

    await world.run(10, partial(world.a.ask, "shop", way=WATCH))
    assert world.catalog.state_of("web") == "idle"
    await world.run(5)
    assert world.catalog.state_of("web") == "down"


@pytest.mark.parametrize(
    ("limit", "name"),
    [("callers", "web"), ("dependencies", "web"), ("unknown_dependencies", "wbe")],
)
async def test_at_a_limit_only_a_silent_caller_makes_room(limit, name):
    world = await with_web(**{limit: 2})
    await world.run(1, partial(world.a.ask, "stays", "stops", name=name))
    ask = partial(world.a.ask, "stays", "new", "newer", name=name)
    further = {""} if limit == "callers" else set()
    await world.run(40, ask)

    assert are_pulses(await world.run(500, ask, step_s=10))
    assert world.ages_s(name).keys() == {"stays", "stops"} | further
    await world.run(120, ask, step_s=10)
    assert world.ages_s(name).keys() == {"stays", "new"} | further


async def test_a_full_catalog_finds_a_silent_caller_behind_many_steady_ones():
    world = await with_web(callers=2_000, dependencies=1_101)
    steady = [f"caller-{number}" for number in range(1_100)]
    await world.run(20, partial(world.a.ask, *steady), step_s=10)
    world.a.ask("stops")

    await world.run(1_200, partial(world.a.ask, *steady, "new"), step_s=300)

    assert world.ages_s().keys() == {*steady, "new"}


async def test_a_name_that_a_service_gets_no_longer_counts_as_unknown():
    world = World(unknown_dependencies=1)
    await world.run(30, partial(world.a.ask, "shop"))
    await world.start()
    await world.run(10, partial(world.a.ask, "shop"))

    await world.run(1, partial(world.a.ask, "shop", name="wbe"))

    assert world.ages_s("wbe") == {"shop": 0}


@pytest.mark.parametrize(
    ("lookup", "address", "expected"),
    [
        ((READ, "cart", "team"), "10.0.0.1", ("itself", "cart")),
        ((READ, "", "team"), "10.0.0.1", ("token", "team")),
        ((READ, "", ""), "10.0.0.1", ("service", "shop")),
        ((DNS, "", ""), "10.0.0.1", ("address", "10.0.0.1")),
        ((READ, "", ""), "10.0.0.2", ("address", "10.0.0.2")),
    ],
)
async def test_a_caller_gets_the_best_name_that_is_known(lookup, address, expected):
    world = await with_web()
    for name, host in (("shop", "10.0.0.1"), ("db", "10.0.0.2"), ("mail", "10.0.0.2")):
        await world.start(name, host)

    await world.run(1, partial(world.a.lookups.note, ("web", *lookup), address))

    assert list(world.catalog.callers.entries) == [("web", *expected)]


async def test_a_caller_ignores_policies_until_it_stops_or_moves_to_our_api():
    world = World()
    await world.start()

    def ask(moved_asks_by):
        world.a.ask("stays", way=READ + BY_CONSUL)
        world.b.ask("stays", way=READ + BY_CONSUL)
        world.a.ask("moves", way=moved_asks_by)

    async def ignoring():
        versions = Versions(world.a.context, world.a.traffic, "round_robin")
        found = Dependencies(world.a.context, versions, lambda _: True)
        return [one.name for one in (await found.without_policies("web"))[0]]

    world.c.ask("stops", way=READ + BY_CONSUL)
    await world.run(60, lambda: ask(READ + BY_CONSUL), step_s=10)
    assert await ignoring() == ["moves", "stays", "stops"]

    written = await world.run(2 * PERIOD_MS // 1000, lambda: ask(READ), step_s=10)

    assert await ignoring() == ["stays"]
    assert sum(len(decode(command).dependencies) for command in written) <= 6
    assert {len(one.ways) for one in world.catalog.callers.entries.values()} == {2}
