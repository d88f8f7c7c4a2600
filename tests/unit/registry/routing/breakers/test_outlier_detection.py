"""The leader's outlier detection: from reported calls to breakers."""

import asyncio
from collections import Counter
from dataclasses import replace
from random import Random

import pytest
import structlog
from hypothesis import given
from hypothesis import strategies as st

from bench.fakes.consensus import LEADING
from registry.errors import NoLeader
from registry.model import Breaker, BreakerState
from registry.ports import MemberView
from registry.routing.breakers.circuit_breaker import CircuitBreaker
from registry.routing.breakers.outlier_detection import (
    IN_FLIGHT,
    SUCCESSES_S,
    Judged,
    JudgedInstances,
    present,
    shared_out,
)
from registry.selection.outliers import REPORTED_S
from registry.state.catalog.commands import Counts, SetPolicy
from registry.state.catalog.policies.policy import BreakerMode, BreakerSettings, Policy
from tests.support.simulation.virtual import virtually
from tests.unit.registry.routing.breakers.outlier_world import (
    FAILED,
    World,
    judged,
    key_of,
    settle,
)

CLOSED, OPEN, HALF_OPEN = BreakerState.CLOSED, BreakerState.OPEN, BreakerState.HALF_OPEN
FORCED_OPEN, DISABLED = BreakerState.FORCED_OPEN, BreakerState.DISABLED
PORTS = (1, 2, 3, 4)
ONE_MORE = Counts(errors=1, trailing=1)


@virtually
async def test_a_failing_instance_is_ejected_if_its_peers_are_silent() -> None:
    world = World()
    world.register(*PORTS)
    async with world.leading():
        await world.fail()

        record = world.breaker()
        assert record is not None
        assert (record.state, record.cause) == (OPEN, "5 errors in a row")
        assert (record.ejections, record.open_ms) == (1, 5_000)
        assert world.state(2) is CLOSED
        assert world.observer.transitions == [("closed", "open")]


@virtually
async def test_reports_from_just_before_the_leadership_count() -> None:
    world = World()
    world.register(*PORTS)
    await world.tell(FAILED, 1)
    await asyncio.sleep(2.0)
    await world.tell(FAILED, 2)
    await asyncio.sleep(0.5)
    async with world.leading():
        await judged()
        assert (world.state(1), world.state(2)) == (CLOSED, OPEN)


@virtually
async def test_it_closes_when_its_trial_calls_pass() -> None:
    world = World()
    world.register(*PORTS)
    async with world.leading():
        await world.fail()
        await asyncio.sleep(4.9)
        assert world.state() is OPEN
        await asyncio.sleep(0.2)
        record = world.breaker()
        assert record is not None
        assert record.state is HALF_OPEN
        assert record.permits == (("a", 1), ("b", 1), ("c", 1))
        await world.tell(Counts(ok=3))

        assert world.state() is CLOSED
    assert world.observer.transitions[1:] == [
        ("open", "half_open"),
        ("half_open", "closed"),
    ]


@pytest.mark.parametrize(("other", "state"), [("spare", HALF_OPEN), ("none", CLOSED)])
@virtually
async def test_during_a_failover_it_waits_longer_for_a_trial_call(
    other: str, state: BreakerState
) -> None:
    world = World()
    world.register(1, 2)
    world.register(3, name="spare")
    settings = BreakerSettings(max_ejection_pct=100, min_healthy=0)
    policy = Policy(breaker=settings, failover=(other,))
    world.apply(SetPolicy(name=key_of()[0], policy=policy, at_ms=0))
    async with world.leading():
        await world.tell_of([key_of(1), key_of(2)])
        await asyncio.sleep(200)
        await world.tell(ONE_MORE, 2)
        await asyncio.sleep(290)
        assert (world.state(1), world.state(2)) == (state, state)
        await asyncio.sleep(25)
        assert (world.state(1), world.state(2)) == (CLOSED, CLOSED)


@virtually
async def test_a_single_permit_goes_to_the_replicas_in_turn() -> None:
    world = World()
    world.register(*PORTS)
    world.connected = ["a", "c"]
    world.set_policy(BreakerSettings(half_open_permits=1, half_open_successes=1))
    async with world.leading():
        await world.fail()
        await asyncio.sleep(5.1)
        dealt = []
        for _ in range(4):
            record = world.breaker()
            assert record is not None
            dealt.append(record.permits)
            await world.tell(Counts(expired=1))
            await asyncio.sleep(11.0)

    assert dealt == [(("a", 1),), (("c", 1),), (("a", 1),), (("c", 1),)]


@virtually
async def test_passing_calls_cause_no_writes() -> None:
    world = World()
    world.register(*PORTS)
    async with world.leading():
        for _ in range(100):
            await world.tell(Counts(ok=1_000))

    assert world.proposed == []


@virtually
async def test_a_forced_breaker_is_left_alone() -> None:
    world = World()
    world.register(*PORTS)
    async with world.leading():
        await world.fail(1, Counts(errors=4, trailing=4))
        world.set_breaker(FORCED_OPEN)
        await settle()
        await world.tell(FAILED)
        assert world.state() is FORCED_OPEN
        world.set_breaker(CLOSED)
        await settle()
        await world.fail(1, Counts(errors=4, trailing=4))
        assert world.state() is CLOSED
        await world.tell(Counts(errors=1, trailing=1))

        assert world.state() is OPEN


@virtually
async def test_a_changed_policy_applies_to_earlier_reports() -> None:
    world = World()
    world.register(*PORTS)
    async with world.leading():
        await world.tell(Counts(errors=4, trailing=4))
        world.set_policy(BreakerSettings(consecutive_errors=4))
        await settle()
        assert world.state() is OPEN
        world.set_policy(BreakerSettings(mode=BreakerMode.DISABLED))
        await settle()

        assert world.state() is CLOSED


@pytest.mark.parametrize(
    ("mode", "after"),
    [
        (None, CLOSED),
        (BreakerMode.ENFORCE, OPEN),
        (BreakerMode.MONITOR, BreakerState.MONITOR),
    ],
)
def test_a_policy_can_switch_breakers_on_where_they_are_off(
    mode: BreakerMode | None, after: BreakerState
) -> None:
    @virtually
    async def run() -> None:
        world = World(is_enabled=False)
        world.register(*PORTS)
        world.set_policy(BreakerSettings(mode=mode))
        async with world.leading():
            await world.fail()

            assert world.state() is after

    run()


@virtually
async def test_a_passed_health_check_leads_to_trial_calls() -> None:
    world = World()
    world.register(*PORTS)
    world.set_breaker(OPEN, open_ms=60_000)
    async with world.leading():
        world.detection.passed(key_of(1))
        world.detection.passed(key_of(2))
        await asyncio.sleep(6.0)
        assert world.state() is OPEN
        world.detection.passed(key_of(1))
        await settle()

        assert world.state() is HALF_OPEN


@virtually
async def test_a_connect_error_brings_the_health_check_forward() -> None:
    world = World()
    world.register(*PORTS)
    async with world.leading():
        await world.tell(Counts(errors=1, trailing=1))
        await asyncio.sleep(0.5)
        for _ in range(10):
            refused = Counts(ok=1, connect_errors=1, trailing=1, trailing_connect=1)
            await world.tell(refused)
            await asyncio.sleep(0.25)

    assert world.checked_soon == [(at_s, key_of()) for at_s in (0.5, 1.5, 2.5)]


@virtually
async def test_the_ejection_limit_keeps_a_breaker_closed() -> None:
    world = World()
    world.register(1, 2, 3, 4)
    async with world.leading():
        for port in (1, 2, 3):
            await world.fail(port)

        assert [world.state(port) for port in (1, 2, 3)] == [OPEN, OPEN, CLOSED]
        counters = world.detection.counters()
        assert counters["registry_breaker_limit_refusals_total"] == 1.0
        assert world.observer.transitions == [("closed", "open")] * 2


@virtually
async def test_after_a_refusal_it_waits_for_new_failures() -> None:
    world = World()
    world.register(1)
    async with world.leading():
        await world.tell(FAILED)
        await asyncio.sleep(60.0)
        assert len(world.proposed) == 1
        asked_s = []
        for _ in range(200):
            before = len(world.proposed)
            await world.tell(ONE_MORE)
            await asyncio.sleep(0.1)
            if len(world.proposed) > before:
                asked_s.append(round(world.clock.now_s() - 60.0))

    assert asked_s == [0, 2, 6, 14]


@virtually
async def test_another_instance_can_be_cut_off_when_one_returns() -> None:
    world = World()
    world.register(1, 2)
    async with world.leading():
        await world.fail(1)
        await world.fail(2)
        assert world.state(2) is CLOSED
        world.set_breaker(CLOSED, 1)
        await asyncio.sleep(1.1)
        await world.tell(ONE_MORE, 2)

        assert world.state(2) is OPEN


@virtually
async def test_a_higher_ejection_limit_applies_at_once() -> None:
    world = World()
    world.register(1)
    async with world.leading():
        await world.fail()
        assert world.state() is CLOSED
        world.set_policy(BreakerSettings(max_ejection_pct=100, min_healthy=0))
        await settle()

        assert world.state() is OPEN


@virtually
async def test_nothing_is_proposed_if_the_catalog_has_changed_meanwhile() -> None:
    def random() -> float:
        # Asked as the step is made, before it is on its way.
        if is_armed:
            world.set_breaker(BreakerState.DISABLED)
        return 0.0

    is_armed = False
    world = World(random=random)
    world.register(1, 2)
    async with world.leading():
        await world.tell(ONE_MORE)
        is_armed = True
        await world.fail()

        assert world.state() is BreakerState.DISABLED
        assert world.proposed == []


@virtually
async def test_an_instance_has_one_proposal_in_flight() -> None:
    world = World()
    world.register(1, 2)
    async with world.leading():
        world.consensus.hold()
        for _ in range(5):
            await world.fail()
        assert len(world.proposed) == 1
        world.consensus.release()
        await settle()

        assert world.state() is OPEN
        assert len(world.proposed) == 1


@virtually
async def test_proposals_in_flight_are_bounded() -> None:
    world = World()
    names = [f"s{n}" for n in range(IN_FLIGHT + 50)]
    for name in names:
        world.register(1, 2, name=name)
    async with world.leading():
        world.consensus.hold()
        for name in names:
            await world.tell(FAILED, name=name)
        await judged()
        assert len(world.proposed) == IN_FLIGHT
        world.consensus.release()
        await asyncio.sleep(0.1)

        assert all(world.state(1, name) is OPEN for name in names)


@virtually
async def test_a_transition_that_waits_for_room_is_decided_when_it_is_proposed() -> (
    None
):
    world = World()
    names = [f"s{n}" for n in range(IN_FLIGHT + 1)]
    for name in names:
        world.register(1, 2, name=name)
    async with world.leading():
        world.consensus.hold()
        for name in names:
            await world.tell(FAILED, name=name)
        await judged()
        world.set_policy(BreakerSettings(mode=BreakerMode.DISABLED), name=names[-1])
        await settle()
        world.consensus.release()
        await asyncio.sleep(5.0)

        assert world.state(1, names[-2]) is not CLOSED
        assert names[-1] not in {command.key[0] for command in world.proposed}


@virtually
async def test_a_failed_proposal_is_repeated_after_a_second() -> None:
    world = World()
    world.register(1, 2)
    async with world.leading():
        world.consensus.refuses = lambda: NoLeader("no leader")
        await world.tell(FAILED)
        await asyncio.sleep(3.5)
        assert len(world.proposed) == 4
        world.consensus.refuses = None
        await asyncio.sleep(1.0)

        assert world.state() is OPEN
        assert len(world.proposed) == 5


@virtually
async def test_a_lost_answer_causes_no_second_transition() -> None:
    world = World()
    world.register(1, 2)
    async with world.leading():
        world.consensus.loses_answers = True
        await world.fail()
        world.consensus.loses_answers = False
        await asyncio.sleep(4.0)

        assert world.state() is OPEN
        assert len(world.proposed) == 1


@virtually
async def test_a_late_transition_is_refused() -> None:
    world = World()
    world.register(1, 2)
    async with world.leading():
        world.consensus.hold()
        await world.fail()
        world.set_breaker(BreakerState.DISABLED)
        world.consensus.release()
        await asyncio.sleep(5.0)

        assert world.state() is BreakerState.DISABLED
        assert len(world.proposed) == 1
        assert world.observer.transitions == []


@virtually
async def test_a_transition_is_repeated_for_a_new_registration() -> None:
    world = World()
    world.register(1, 2)
    async with world.leading():
        world.consensus.hold()
        await world.fail()
        world.register(1)
        world.consensus.release()
        await settle()

        assert world.state() is OPEN
        assert len(world.proposed) == 2


@virtually
async def test_outlier_detection_restarts_after_a_defect() -> None:
    world = World()
    world.register(1, 2)
    world.set_breaker(OPEN, open_ms=5_000)
    with structlog.testing.capture_logs() as logs:
        async with world.leading():
            world.consensus.breaks = ZeroDivisionError("ours")
            await world.tell(FAILED, 2)
            await asyncio.sleep(5.5)
            world.consensus.breaks = None
            await asyncio.sleep(20.0)

            assert world.state() is HALF_OPEN
    assert {log["duty"] for log in logs if "duty" in log} == {"outlier detection"}


def _tried(port: int, state: BreakerState = CLOSED) -> Judged:
    machine = CircuitBreaker(BreakerSettings(), None, 0.0)
    if state is not CLOSED:
        machine.follow(Breaker(state, "", 0, 256), 0.0)
    return Judged(key_of(port), machine, 0)


def test_beyond_the_bound_only_closed_breakers_are_dropped() -> None:
    tried = JudgedInstances(max_closed=2)
    tried.put(_tried(9, OPEN))
    first = _tried(1)
    tried.put(first)
    tried.put(_tried(2))
    tried.put(first)

    assert tried.put(_tried(3)) == key_of(2)
    assert [tried.get(key_of(port)) is not None for port in (9, 1, 2, 3)] == [
        True,
        True,
        False,
        True,
    ]
    assert len(tried) == 3


@virtually
async def test_nothing_is_polled() -> None:
    """An hour of an open breaker is its own few moments; of a closed one, the end of
    its window.
    """
    world = World()
    world.register(*PORTS)
    async with world.leading():
        await world.tell(Counts(ok=10, errors=1, trailing=1))
        await asyncio.sleep(REPORTED_S + 1)
        asked = world.clock.asked
        await asyncio.sleep(3_600.0)
        assert world.clock.asked <= asked + 5
        world.set_breaker(OPEN, open_ms=3_600_000)
        await settle()
        asked = world.clock.asked
        await asyncio.sleep(3_599.0)

        assert world.state() is OPEN
        assert world.clock.asked == asked
        await asyncio.sleep(1.1)
        assert world.state() is HALF_OPEN


@virtually
async def test_disabled_breakers_are_not_polled() -> None:
    world = World()
    world.register(*PORTS)
    async with world.leading():
        await world.tell(Counts(ok=10, errors=1, trailing=1))
        world.set_policy(BreakerSettings(mode=BreakerMode.DISABLED))
        await settle()
        asked = world.clock.asked
        await asyncio.sleep(600.0)

        assert world.clock.asked <= asked + 5


@virtually
async def test_a_new_leader_starts_from_the_records() -> None:
    world = World()
    world.register(*PORTS)
    async with world.leading():
        await world.fail()
        await world.tell(Counts(errors=4, trailing=4), 2)
        await asyncio.sleep(4.0)
    async with world.leading():
        await world.tell(Counts(errors=1, trailing=1), 2)
        await asyncio.sleep(4.0)
        assert (world.state(1), world.state(2)) == (OPEN, CLOSED)
        await asyncio.sleep(1.1)

        assert world.state() is HALF_OPEN


@virtually
async def test_a_new_leader_deals_only_when_replicas_can_take_permits() -> None:
    world = World()
    world.register(*PORTS)
    world.set_breaker(OPEN, 1, open_ms=100)
    async with world.leading():
        await asyncio.sleep(1.1)
        assert world.state() is OPEN
        await asyncio.sleep(0.5)

        assert world.state() is HALF_OPEN


@virtually
async def test_trial_calls_from_before_the_leadership_count() -> None:
    world = World()
    world.register(*PORTS)
    world.set_breaker(HALF_OPEN, 1)
    await world.tell(Counts(ok=2))
    await asyncio.sleep(3.0)
    async with world.leading():
        await world.tell(Counts(ok=1))

        assert world.state() is CLOSED


@virtually
async def test_changes_of_the_leader_close_no_breaker() -> None:
    world = World()
    world.register(*PORTS)
    world.set_breaker(OPEN, 1, open_ms=5_000)
    world.set_breaker(HALF_OPEN, 2)
    for _ in range(20):
        async with world.leading():
            await asyncio.sleep(4.0)

    assert (world.state(1), world.state(2)) == (OPEN, HALF_OPEN)
    assert world.proposed == []


@virtually
async def test_a_follower_proposes_nothing() -> None:
    world = World()
    world.register(*PORTS)
    await world.tell(FAILED)
    world.detection.passed(key_of())
    await asyncio.sleep(2.0)
    assert world.proposed == []
    async with world.leading():
        await asyncio.sleep(1.0)

    assert world.proposed == []
    assert world.detection.counters()["registry_outcomes_heard_total"] == 0.0


@virtually
async def test_a_leader_with_breakers_switched_off_closes_them() -> None:
    world = World(is_enabled=False)
    world.register(*PORTS)
    world.set_breaker(OPEN, open_ms=5_000)
    async with world.leading():
        await settle()

        assert world.state() is CLOSED


@virtually
async def test_the_counts_end_with_the_instance() -> None:
    world = World()
    world.register(*PORTS)
    async with world.leading():
        await world.tell(Counts(errors=4, trailing=4))
        assert world.detection.counters()["registry_breaker_watched"] == 1.0
        world.deregister(1)
        await settle()
        assert world.detection.counters()["registry_breaker_watched"] == 0.0
        await world.tell(FAILED)
        world.register(1)
        await world.fail(1, ONE_MORE)

        assert world.state() is CLOSED


@virtually
async def test_an_instance_is_dropped_when_its_window_is_empty() -> None:
    world = World()
    world.register(*PORTS)
    async with world.leading():
        await world.tell(Counts(ok=9, errors=1))
        await asyncio.sleep(26.0)
        assert world.detection.counters()["registry_breaker_watched"] == 1.0
        await asyncio.sleep(5.0)

        assert world.detection.counters()["registry_breaker_watched"] == 0.0


@virtually
async def test_only_instances_with_calls_or_changed_breakers_are_watched() -> None:
    world = World()
    world.register(*PORTS)
    world.set_breaker(CLOSED, 1)
    world.set_breaker(DISABLED, 2)
    async with world.leading():
        await world.tell(Counts(ok=1), 3)
        counters = world.detection.counters()

    assert counters == {
        "registry_breaker_watched": 2.0,
        "registry_breaker_limit_refusals_total": 0.0,
        "registry_outcomes_heard_total": 1.0,
        "registry_propagation_seconds": 0.0,
    }
    assert world.detection.counters()["registry_breaker_watched"] == 0.0


@pytest.mark.slow
@virtually
async def test_many_outcomes_do_not_block_the_loop() -> None:
    world = World(random=Random(5).random)
    names = [f"s{n}" for n in range(700)]
    for name in names:
        world.register(1, 2, name=name)
    async with world.leading():
        await world.tell_of([key_of(1, name) for name in names])
        await asyncio.sleep(SUCCESSES_S)
        counts = []
        for _ in range(20):
            counts.append(len(world.observer.transitions))
            await asyncio.sleep(0)
        assert any(0 < count < 700 for count in counts)
        await asyncio.sleep(0.1)

        assert all(world.state(1, name) is OPEN for name in names)
        assert len(world.observer.transitions) == 700


@given(st.integers(1, 7), st.integers(0, 50), st.integers(0, 10_000))
def test_permits_are_shared_out_exactly_and_fairly(
    replicas: int, permits: int, turn: int
) -> None:
    names = [f"r{n}" for n in range(replicas)]

    dealt = shared_out(permits, names, turn)

    counts = [count for _name, count in dealt]
    assert sum(counts) == permits
    assert all(count > 0 for count in counts)
    if permits >= replicas:
        assert max(counts) - min(counts) <= 1


@given(st.integers(1, 7), st.integers(1, 10), st.integers(0, 1_000))
def test_over_several_rounds_all_replicas_get_as_many_permits(
    replicas: int, permits: int, turn: int
) -> None:
    names = [f"r{n}" for n in range(replicas)]
    total: Counter[str] = Counter()
    for number in range(replicas):
        total.update(dict(shared_out(permits, names, turn + number * permits)))

    assert set(total.values()) == {permits}


def test_only_connected_replicas_and_the_leader_get_permits() -> None:
    members = (
        MemberView("c", "", True, None, None),
        MemberView("a", "", False, 0, 0.0),
        MemberView("b", "", False, None, None),
        MemberView("d", "", True, None, None, votes=False),  # it has no clients yet
    )

    assert present(replace(LEADING, members=members)) == ["a", "c"]
    assert present(replace(LEADING, members=())) == ["a"]
