"""The other replicas are asked before an instance turns unhealthy."""

import asyncio

import pytest

from registry.errors import NoLeader
from registry.health.leases.check_plan import CheckSettings
from registry.health.thresholds import ASKED_AGAIN_S
from registry.model import Check, ServiceId, Status
from registry.ports import MemberView, ProbeResult
from registry.state.catalog.commands import Opinion, ProbeOpinion, Suspect, Suspicion
from tests.support.catalog_driver import unlisten
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import HOST, PASSED, REFUSED, World

HEALTHY, UNHEALTHY = Status.HEALTHY, Status.UNHEALTHY
DOWN = (UNHEALTHY, "check_failed: connect refused (3 of 3)")


def _world(*others: str, settings: CheckSettings | None = None) -> World:
    return World(others=others, settings=settings)


def _refused_by(world: World, *names: str, port: int = 80) -> None:
    for name in names:
        prober = world.prober if name == "a" else world.probers[name]
        prober.answers[port] = REFUSED


@virtually
async def test_instance_that_no_replica_reaches_turns_unhealthy_at_once() -> None:
    world = _world("b", "c")
    await world.register()
    _refused_by(world, "a", "b", "c")
    async with world.leading():
        await asyncio.sleep(2.5)

    assert world.shown() == DOWN
    assert world.observer.opinions["agreed"] >= 1
    assert world.prober.times(80) == [0.0, 1.0, 2.0]


@virtually
async def test_absent_joining_replica_does_not_delay_a_verdict() -> None:
    world = _world()
    world.absent = (MemberView("b", "", False, None, None, votes=False),)
    await world.register()
    _refused_by(world, "a")
    async with world.leading():
        await asyncio.sleep(2.5)

    assert world.shown() == DOWN


@virtually
async def test_instance_that_only_the_leader_cannot_reach_stays_healthy() -> None:
    world = _world("b", "c")
    await world.register()
    _refused_by(world, "a")
    async with world.leading():
        await asyncio.sleep(2.5)
        assert world.shown() == (HEALTHY, "unreachable from a only: connect refused")
        transitions = world.commands("set_status")
        await asyncio.sleep(600.0)
        assert world.commands("set_status") == transitions
        assert world.shown() == (HEALTHY, "unreachable from a only: connect refused")
        world.prober.answers[80] = PASSED
        await asyncio.sleep(60.0)

    assert world.shown() == (HEALTHY, "check_passed")
    assert world.commands("set_status") == transitions + 1
    assert world.observer.opinions["disagreed"] >= 2


@virtually
async def test_starting_instance_turns_healthy_if_the_others_reach_it() -> None:
    world = _world("b", "c")
    _refused_by(world, "a")
    async with world.leading():
        await world.register(status=Status.STARTING)
        await asyncio.sleep(4.0)

    assert world.shown() == (HEALTHY, "unreachable from a only: connect refused")


@virtually
async def test_partly_reachable_instance_is_reported_until_the_leader_reaches_it() -> (
    None
):
    world = _world("b", "c")
    await world.register()
    _refused_by(world, "a")
    async with world.leading():
        await asyncio.sleep(2.5)
        (told,) = world.monitor.partly_reachable(10)
        assert (told.name, told.host, told.port) == ("web", HOST, 80)
        assert told.cause == "unreachable from a only: connect refused"
        assert world.monitor.counters()["registry_partly_reachable"] == 1.0
        world.prober.answers[80] = PASSED
        await asyncio.sleep(60.0)

        assert world.monitor.partly_reachable(10) == ()


@virtually
async def test_passing_probe_of_another_replica_is_a_proof_of_life() -> None:
    world = _world("b", "c")
    await world.register(ttl_seconds=10.0)
    _refused_by(world, "a")
    async with world.leading():
        await asyncio.sleep(600.0)
        heartbeat_ms = world.instance().last_heartbeat_ms

        assert heartbeat_ms > world.clock.wall_ms() - 65_000


@virtually
async def test_cause_names_the_replicas_that_cannot_reach_it() -> None:
    world = _world("b", "c", "d", "e")
    await world.register()
    _refused_by(world, "a", "d")
    world.probers["b"].delays_s[80] = 0.1
    world.probers["c"].delays_s[80] = 0.1
    world.probers["e"].delays_s[80] = 0.1
    async with world.leading():
        await asyncio.sleep(3.0)

    assert world.shown() == (HEALTHY, "unreachable from a, d: connect refused")


@virtually
async def test_split_vote_keeps_the_instance_healthy() -> None:
    world = _world("b")
    await world.register()
    _refused_by(world, "a")
    async with world.leading():
        await asyncio.sleep(3.0)

    assert world.shown()[0] is HEALTHY


@virtually
async def test_replica_that_does_not_answer_in_time_has_no_vote() -> None:
    world = _world("b", "c")
    await world.register()
    _refused_by(world, "a", "c")
    unlisten(world.machine, world.givers["b"])
    async with world.leading():
        await asyncio.sleep(2.0 + 0.5)

        assert world.shown() == DOWN


@virtually
async def test_leader_without_any_answer_changes_no_status() -> None:
    world = _world("b")
    await world.register()
    _refused_by(world, "a", "b")
    unlisten(world.machine, world.givers["b"])
    async with world.leading():
        await asyncio.sleep(30.0)

        assert world.shown()[0] is HEALTHY


OURS = ProbeResult(passed=False, cause="no descriptor left", is_inconclusive=True)


@virtually
async def test_leader_that_cannot_probe_has_no_vote() -> None:
    for failing, status in ((("b",), HEALTHY), (("b", "c"), UNHEALTHY)):
        world = _world("b", "c", settings=CheckSettings(interval_s=5.0, timeout_s=1.0))
        await world.register(ttl_seconds=10.0)
        async with world.leading():
            await asyncio.sleep(6.0)
            world.prober.answers[80] = OURS
            _refused_by(world, *failing)
            await asyncio.sleep(60.0)

        assert world.shown()[0] is status
        assert not world.shown()[1].startswith("unreachable from")


@virtually
async def test_lease_is_renewed_by_the_others_if_the_leader_cannot_probe() -> None:
    world = _world("b", "c", settings=CheckSettings(interval_s=5.0, timeout_s=1.0))
    await world.register(ttl_seconds=10.0)
    world.prober.answers[80] = OURS
    async with world.leading():
        renewed_s = []
        for _ in range(60):
            await asyncio.sleep(1.0)
            lease = world.machine.catalog.lease("id-80")
            assert lease is not None
            renewed_s.append(lease.renewed_at)

    lasts_s = 3 * 5.0 + 2 * 1.0 + 3.0
    assert len(set(renewed_s)) >= 60 / lasts_s
    assert world.shown()[0] is HEALTHY


@virtually
async def test_passing_check_withdraws_the_question() -> None:
    world = _world("b")
    await world.register(check=Check(path="/", failures=1, interval_seconds=3.0))
    _refused_by(world, "a", "b")
    world.probers["b"].delays_s[80] = 3.5
    async with world.leading():
        await asyncio.sleep(1.0)
        world.prober.answers[80] = PASSED
        await asyncio.sleep(10.0)

    assert world.shown() == (HEALTHY, "registered")


@virtually
async def test_question_is_repeated_if_it_was_not_committed() -> None:
    world = _world("b")
    await world.register()
    _refused_by(world, "a", "b")
    async with world.leading():
        world.consensus.refuses = NoLeader
        await asyncio.sleep(10.0)
        assert world.shown()[0] is HEALTHY
        world.consensus.refuses = None
        await asyncio.sleep(2.0)

    assert world.shown() == DOWN


@virtually
async def test_many_questions_and_answers_share_commands() -> None:
    world = _world("b", "c")
    async with world.leading():
        for port in range(300):
            _refused_by(world, "a", "b", "c", port=port)
            await world.register(port)
        await asyncio.sleep(10.0)

    assert {world.shown(port) for port in range(300)} == {DOWN}
    assert world.commands("suspect") <= 8
    assert world.commands("opinion") <= 16


@virtually
async def test_answers_to_one_question_command_share_a_command() -> None:
    world = _world("b")
    items = []
    for port in range(256):
        await world.register(port)
        service_id = ServiceId(f"id-{port}")
        items.append(Suspicion(service_id, world.consensus.index << 8))
        world.probers["b"].delays_s[port] = port % 64 / 10_000
    async with world.leading():
        for first in range(0, 256, 64):
            asked = tuple(items[first : first + 64])
            await world.propose(Suspect(items=asked, replica="a", at_ms=0))
        await asyncio.sleep(1.0)

    assert world.observer.opinions["given"] == 256
    assert world.commands("opinion") == 4


@virtually
async def test_only_the_first_answer_of_each_member_counts() -> None:
    world = _world("b", "c")
    await world.register()
    _refused_by(world, "a")
    for giver in world.givers.values():
        unlisten(world.machine, giver)
    async with world.leading():
        await asyncio.sleep(2.1)
        position = world.consensus.index << 8
        for replica in ("b", "b", "x", "x"):
            await world.propose(
                Opinion(
                    items=(ProbeOpinion(ServiceId("id-80"), 1 << 8, True, "200"),),
                    replica=replica,
                    suspect=position,
                    at_ms=0,
                )
            )
        await asyncio.sleep(8.0)

    assert world.observer.opinions == {"disagreed": 1}
    assert world.shown() == (HEALTHY, "unreachable from a only: connect refused")


async def _suspect(world: World, *, replica: str = "a", generation: int) -> None:
    item = Suspicion(ServiceId("id-80"), generation)
    await world.propose(Suspect(items=(item,), replica=replica, at_ms=0))


HEALTHY, UNHEALTHY = Status.HEALTHY, Status.UNHEALTHY


@virtually
async def test_replica_that_cannot_probe_has_no_vote() -> None:
    world = _world("b", "c")
    await world.register()
    _refused_by(world, "a")
    world.probers["b"].answers[80] = OURS
    async with world.leading():
        await asyncio.sleep(12.0)

    assert world.shown() == (HEALTHY, "unreachable from a only: connect refused")
    assert world.observer.opinions["agreed"] == 0


@virtually
async def test_only_the_current_leader_gets_answers() -> None:
    world = _world("b")
    await world.register()
    generation = world.consensus.index << 8
    async with world.leading():
        await _suspect(world, replica="z", generation=generation)
        await asyncio.sleep(1.0)
        assert world.probers["b"].asked == []
        await _suspect(world, generation=generation)
        await asyncio.sleep(1.0)

    assert len(world.probers["b"].asked) == 1
    assert world.observer.opinions["given"] == 1


@virtually
async def test_question_about_a_former_registration_is_ignored() -> None:
    world = _world("b")
    await world.register()
    async with world.leading():
        await _suspect(world, generation=12345)
        await asyncio.sleep(1.0)

    assert world.probers["b"].asked == []


@virtually
async def test_hanging_target_does_not_delay_other_answers() -> None:
    world = _world("b", "c")
    for prober in world.probers.values():
        prober.delays_s[81] = 5.0
    async with world.leading():
        for port in (80, 81):
            _refused_by(world, "a", "b", "c", port=port)
            await world.register(port)
        await asyncio.sleep(2.5)
        assert world.shown(80) == DOWN
        assert world.shown(81)[0] is HEALTHY
        await asyncio.sleep(5.0)

    assert world.shown(81) == DOWN


@virtually
@pytest.mark.slow
async def test_answering_restarts_after_an_unexpected_exception() -> None:
    world = _world("b")
    await world.register()
    generation = world.consensus.index << 8
    async with world.leading():
        await _suspect(world, generation=generation)
        world.consensus.breaks = ValueError("a defect")
        await asyncio.sleep(2.0)
        world.consensus.breaks = None
        await _suspect(world, generation=generation)
        await asyncio.sleep(1.0)

    assert world.observer.opinions["given"] == 1


@virtually
async def test_answering_continues_after_an_opinion_was_not_committed() -> None:
    world = _world("b")
    await world.register()
    generation = world.consensus.index << 8
    async with world.leading():
        await _suspect(world, generation=generation)
        world.consensus.refuses = NoLeader
        await asyncio.sleep(1.0)
        world.consensus.refuses = None
        await _suspect(world, generation=generation)
        await asyncio.sleep(1.0)

    assert world.observer.opinions["given"] == 1


SPLIT = (Status.HEALTHY, "unreachable from a only: connect refused")


async def _down_for_all(world: World, ports: range) -> None:
    for prober in (world.prober, *world.probers.values()):
        prober.answers.update(dict.fromkeys(ports, REFUSED))
    for port in ports:
        await world.register(port)


def _let_pass(world: World, port: int) -> None:
    for prober in world.probers.values():
        prober.answers[port] = PASSED


@virtually
async def test_unhealthy_instance_comes_back_if_only_the_others_reach_it() -> None:
    world = World(others=("b", "c"))
    await _down_for_all(world, range(80, 81))
    async with world.leading():
        await asyncio.sleep(10.0)
        assert world.shown()[0] is Status.UNHEALTHY
        _let_pass(world, 80)
        await asyncio.sleep(ASKED_AGAIN_S + 40.0)

    assert world.shown() == SPLIT


@virtually
async def test_expired_instance_comes_back_if_only_the_others_reach_it() -> None:
    world = World(others=("b", "c"))
    await _down_for_all(world, range(80, 81))
    async with world.leading():
        await asyncio.sleep(10.0)
        await world.expire()
        _let_pass(world, 80)
        await asyncio.sleep(3 * ASKED_AGAIN_S)

    assert world.shown() == SPLIT


@virtually
async def test_new_leader_asks_soon_about_an_unhealthy_instance() -> None:
    world = World(others=("b", "c"))
    await _down_for_all(world, range(80, 81))
    async with world.leading():
        await asyncio.sleep(10.0)
    _let_pass(world, 80)
    async with world.leading():
        await asyncio.sleep(31.0)

    assert world.shown() == SPLIT


@virtually
async def test_dead_instances_cause_few_questions() -> None:
    world = World(others=("b", "c"))
    await _down_for_all(world, range(80, 90))
    async with world.leading():
        await asyncio.sleep(10.0)
        before = world.commands("suspect")
        await asyncio.sleep(10 * ASKED_AGAIN_S)

    assert {world.shown(port)[0] for port in range(80, 90)} == {Status.UNHEALTHY}
    assert world.commands("suspect") - before <= 10 * 10


@virtually
@pytest.mark.slow
async def test_questions_about_dead_instances_do_not_delay_others() -> None:
    world = World(others=("b", "c"))
    await _down_for_all(world, range(1_000, 2_000))
    await world.register(80)
    async with world.leading():
        await asyncio.sleep(60.0)
    for prober in (world.prober, *world.probers.values()):
        prober.delays_s.update(dict.fromkeys(range(1_000, 2_000), 5.0))
    world.prober.answers[80] = REFUSED
    async with world.leading():
        while world.shown(80) != SPLIT:
            await asyncio.sleep(0.5)
        waited_s = world.clock.now_s() - world.prober.times(80)[-1]

    assert waited_s < 2.0
