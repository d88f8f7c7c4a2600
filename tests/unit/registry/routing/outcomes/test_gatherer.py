"""Which outcomes are sent to the leader, also while the log takes none."""

import asyncio
from collections.abc import Callable

import pytest

from bench.fakes.clock import LoopClock
from registry.errors import (
    BodyTooLarge,
    NoLeader,
    Overloaded,
    RegistryError,
    UpgradePending,
)
from registry.model import BreakerState, ServiceId
from registry.routing.outcomes import pending
from registry.routing.outcomes.counting import ERROR, OK, SLOW, UNREPORTED
from registry.state.catalog.commands import (
    Counts,
    Deregister,
    Heard,
    Outcomes,
    PickReport,
)
from registry.state.catalog.policies.policy import BreakerMode, BreakerSettings, Window
from tests.support.simulation.loop import SimLoop, SimStuck
from tests.support.simulation.virtual import virtually
from tests.unit.registry.routing.outcomes.outcomes_world import (
    ANN,
    BOB,
    KEY,
    World,
    key_of,
)


@virtually
async def test_healthy_traffic_writes_nothing() -> None:
    world = World(LoopClock(), instances=1_000)
    async with world.running():
        for number in range(20_000):
            world.take(OK, key_of(80 + number % 1_000), reporter=f"r{number % 20}")
            if number % 100 == 0:
                await asyncio.sleep(0.05)
        await asyncio.sleep(60.0)

    assert world.sent == []
    assert world.gatherer.counters()["registry_outcomes_waiting"] == 0.0


def test_no_task_wakes_up_without_news() -> None:
    async def run():
        await World(LoopClock()).gatherer.run()

    loop = SimLoop()
    try:
        with pytest.raises(SimStuck, match="nothing is scheduled at 0"):
            loop.run_until_complete(run())
        for task in asyncio.all_tasks(loop):
            task.cancel()
        loop.run_until_complete(asyncio.sleep(0.01))
    finally:
        loop.close()


@virtually
async def test_a_failure_is_sent_at_once_with_the_earlier_successes() -> None:
    world = World(LoopClock())
    async with world.running():
        world.take(OK, times=7)
        world.take(OK, reporter=BOB, times=2)
        await asyncio.sleep(1.0)
        world.take(ERROR)
        await asyncio.sleep(0.001)

    assert world.items == [
        Heard(KEY, 0, BOB, Counts(ok=2)),
        Heard(KEY, 0, ANN, Counts(ok=7, errors=1, trailing=1)),
    ]
    (command,) = world.sent
    assert command.replica == "a"
    assert world.gatherer.counters()["registry_outcomes_told_total"] == 1.0


@virtually
async def test_each_call_is_sent_once() -> None:
    world = World(LoopClock())
    async with world.running():
        for _ in range(4):
            world.take(ERROR)
            await asyncio.sleep(0.3)

    assert [item.counts.errors for item in world.items] == [1, 1, 1, 1]


@virtually
async def test_at_most_four_commands_are_sent_in_a_second() -> None:
    world = World(LoopClock())
    async with world.running():
        for _ in range(1_000):
            world.take(ERROR)
            await asyncio.sleep(0.001)
        await asyncio.sleep(1.0)

    assert 4 <= len(world.sent) <= 6
    assert sum(item.counts.errors for item in world.items) == 1_000


@virtually
async def test_successes_after_a_failure_are_sent_together() -> None:
    world = World(LoopClock())
    async with world.running():
        world.take(ERROR)
        await asyncio.sleep(5.0)
        world.take(OK)
        await asyncio.sleep(0.9)
        assert len(world.sent) == 1
        await asyncio.sleep(0.2)
        assert world.items[1:] == [Heard(KEY, 0, ANN, Counts(ok=1))]
        await asyncio.sleep(30.0)
        world.take(OK)
        await asyncio.sleep(10.0)

    assert len(world.sent) == 2


@virtually
async def test_slow_calls_are_sent_at_once() -> None:
    world = World(LoopClock())
    async with world.running():
        world.take(OK)
        world.take(SLOW)
        await asyncio.sleep(0.001)

    assert [item.counts for item in world.items] == [Counts(ok=2, slow=1)]


@pytest.mark.parametrize("state", [BreakerState.HALF_OPEN, BreakerState.MONITOR])
def test_each_call_is_sent_while_the_breaker_is_on_trial(state: BreakerState) -> None:
    @virtually
    async def tell() -> None:
        world = World(LoopClock())
        epoch = world.move(state)
        async with world.running():
            world.take(OK)
            await asyncio.sleep(0.001)
        assert world.items == [Heard(KEY, epoch, ANN, Counts(ok=1))]

    tell()


@pytest.mark.parametrize(
    "state", [BreakerState.OPEN, BreakerState.FORCED_OPEN, BreakerState.DISABLED]
)
def test_calls_to_cut_off_instances_are_not_sent(state: BreakerState) -> None:
    @virtually
    async def tell() -> None:
        world = World(LoopClock())
        world.move(state)
        async with world.running():
            world.take(ERROR, times=10)
            await asyncio.sleep(5.0)
        assert world.sent == []

    tell()


@virtually
async def test_calls_of_another_epoch_are_not_sent() -> None:
    world = World(LoopClock())
    world.move(BreakerState.OPEN)
    epoch = world.move(BreakerState.CLOSED)
    async with world.running():
        for stale in (0, epoch - 256, epoch + 256):
            world.gatherer.add(KEY, epoch=stale, reporter=ANN, counts=ERROR)
        await asyncio.sleep(5.0)
        assert world.sent == []
        world.take(OK)
        world.move(BreakerState.HALF_OPEN)
        world.take(ERROR)
        await asyncio.sleep(1.0)

    assert [item.counts for item in world.items] == [Counts(errors=1, trailing=1)]


@virtually
async def test_nothing_is_sent_while_breakers_are_off() -> None:
    off = World(LoopClock(), is_enabled=False)
    disabled = World(LoopClock())
    disabled.set_policy(BreakerSettings(mode=BreakerMode.DISABLED))
    enforced = World(LoopClock(), is_enabled=False)
    enforced.set_policy(BreakerSettings(mode=BreakerMode.ENFORCE))
    for world in (off, disabled, enforced):
        async with world.running():
            world.take(ERROR)
            await asyncio.sleep(1.0)

    assert [len(world.sent) for world in (off, disabled, enforced)] == [0, 0, 1]


@virtually
async def test_pending_calls_end_with_their_instance() -> None:
    world = World(LoopClock())
    async with world.running():
        world.take(OK)
        world.take(OK, key_of(81))
        world.apply(Deregister(service_id=ServiceId("id-80"), at_ms=1))
        await asyncio.sleep(1.0)
        assert KEY not in world.gatherer._pending
        assert key_of(81) in world.gatherer._pending
        world.gatherer.add(KEY, epoch=0, reporter=ANN, counts=ERROR)
        await asyncio.sleep(1.0)

    assert world.sent == []


@virtually
async def test_a_changed_window_starts_empty() -> None:
    world = World(LoopClock())
    async with world.running():
        await asyncio.sleep(100.0)
        world.take(OK, times=5)
        world.set_policy(BreakerSettings(window=Window(size=60_000, buckets=2)))
        world.take(OK)
        world.take(ERROR)
        await asyncio.sleep(0.1)

    assert [item.counts for item in world.items] == [Counts(1, 1, trailing=1)]


@virtually
async def test_a_trial_call_without_a_report_is_sent_as_expired() -> None:
    world = World(LoopClock())
    epoch = world.move(BreakerState.HALF_OPEN)
    async with world.running():
        world.pick(is_permit=True, lease_s=5.0)
        world.pick(lease_s=5.0)
        await asyncio.sleep(4.9)
        assert world.leases.in_flight == 2
        await asyncio.sleep(0.2)

    assert world.leases.in_flight == 0
    assert world.items == [Heard(KEY, epoch, "", UNREPORTED)]
    assert world.gatherer.counters()["registry_picks_expired_total"] == 2.0


@virtually
async def test_a_permit_that_was_fetched_ahead_and_not_used_counts_as_nothing() -> None:
    """Otherwise its round would count as used, and the breaker might never close."""
    world = World(LoopClock())
    epoch, now_s = world.move(BreakerState.HALF_OPEN), world.clock.now_s()
    async with world.running():
        world.leases.begin(
            KEY, "id-80", epoch, is_permit=True, lease_s=5.0, now_s=now_s, is_ahead=True
        )
        await asyncio.sleep(5.1)

    assert (world.leases.in_flight, world.items) == (0, [])


def _errors(world: World) -> int:
    return sum(item.counts.errors for item in world.items)


@pytest.mark.parametrize("refusal", [NoLeader, Overloaded, UpgradePending])
def test_outcomes_that_the_log_has_not_taken_are_sent_again(
    refusal: Callable[[], RegistryError],
) -> None:
    @virtually
    async def tell() -> None:
        world = World(LoopClock())
        world.consensus.refuses = refusal
        async with world.running():
            world.take(ERROR, times=3)
            world.gatherer.forward(PickReport("b.1.1", "error"))
            await asyncio.sleep(5.0)
            refused = len(world.sent)
            world.take(ERROR)
            world.consensus.refuses = None
            await asyncio.sleep(2.0)
        assert 2 <= refused <= 6
        assert len(world.sent) == refused + 1
        last = world.sent[-1]
        assert [item.counts for item in last.items] == [Counts(errors=4, trailing=4)]
        assert last.picks == (PickReport("b.1.1", "error"),)
        assert world.gatherer.counters()["registry_outcomes_dropped_total"] == 0.0

    tell()


@virtually
async def test_outcomes_older_than_the_window_are_not_sent_again() -> None:
    world = World(LoopClock())
    world.consensus.refuses = NoLeader
    async with world.running():
        world.take(ERROR, times=3)
        await asyncio.sleep(60.0)
        refused = len(world.sent)
        world.consensus.refuses = None
        await asyncio.sleep(10.0)

    assert refused > 10
    assert len(world.sent) == refused


@virtually
async def test_outcomes_that_may_be_in_the_log_are_not_sent_again() -> None:
    world = World(LoopClock())
    world.consensus.loses_answers = True
    async with world.running():
        world.take(ERROR, times=3)
        await asyncio.sleep(1.0)
        world.consensus.loses_answers = False
        world.take(ERROR)
        await asyncio.sleep(1.0)

    assert [item.counts.errors for item in world.items] == [3, 1]
    counters = world.gatherer.counters()
    assert counters["registry_outcomes_dropped_total"] == 3.0


@virtually
async def test_a_proposal_that_hangs_is_given_up() -> None:
    world = World(LoopClock())
    world.consensus.hold()
    async with world.running():
        world.take(ERROR)
        await asyncio.sleep(6.0)
        counters = world.gatherer.counters()
        assert counters["registry_outcomes_dropped_total"] == 1.0
        world.consensus.release()
        world.take(ERROR)
        await asyncio.sleep(1.0)

    assert [item.counts.errors for item in world.items] == [1, 1]


@virtually
async def test_an_unexpected_refusal_does_not_stop_the_loop() -> None:
    world = World(LoopClock())
    world.consensus.refuses = BodyTooLarge
    async with world.running():
        world.take(ERROR)
        await asyncio.sleep(1.0)
        world.consensus.refuses = None
        world.take(ERROR)
        await asyncio.sleep(1.0)

    assert len(world.sent) == 2
    assert world.gatherer.counters()["registry_outcomes_dropped_total"] == 1.0


@virtually
async def test_leases_end_without_a_leader() -> None:
    world = World(LoopClock())
    world.consensus.hold()
    async with world.running():
        world.take(ERROR)
        await asyncio.sleep(0.1)
        world.pick(lease_s=1.0)
        await asyncio.sleep(1.1)
        in_flight = world.leases.in_flight
        world.consensus.release()

    assert in_flight == 0


@virtually
async def test_a_changed_breaker_drops_unsent_outcomes() -> None:
    world = World(LoopClock())
    world.consensus.hold()
    async with world.running():
        world.take(ERROR)
        await asyncio.sleep(0.1)
        world.move(BreakerState.HALF_OPEN)
        world.take(OK)
        world.consensus.refuses = NoLeader
        world.consensus.release()
        await asyncio.sleep(0.1)
        world.consensus.refuses = None
        await asyncio.sleep(3.0)

    assert [item.counts for item in world.sent[-1].items] == [Counts(ok=1)]
    assert _errors(world) == 1


@virtually
async def test_outcomes_of_a_removed_instance_are_not_put_back() -> None:
    world = World(LoopClock())
    world.consensus.hold()
    async with world.running():
        world.take(ERROR)
        await asyncio.sleep(0.1)
        world.apply(Deregister(service_id=ServiceId("id-80"), at_ms=1))
        await asyncio.sleep(0.1)
        world.consensus.refuses = NoLeader
        world.consensus.release()
        await asyncio.sleep(0.1)
        world.consensus.refuses = None
        world.take(ERROR, key_of(81))
        await asyncio.sleep(3.0)

    assert [item.key for item in world.items] == [KEY, key_of(81)]


@virtually
async def test_many_outcomes_are_sent_in_several_commands() -> None:
    world = World(LoopClock(), instances=1_200)
    async with world.running():
        for port in range(80, 1_280):
            world.take(ERROR, key_of(port))
        await asyncio.sleep(2.0)

    assert _errors(world) == 1_200
    assert max(len(command.items) for command in world.sent) == 500
    assert len(world.sent) == 3


@virtually
async def test_a_command_is_bounded_in_bytes() -> None:
    world = World(LoopClock(), instances=400)
    async with world.running():
        for port in range(80, 480):
            for reporter in range(9):
                world.take(ERROR, key_of(port), reporter=f"{'r' * 100}{reporter}")
        for number in range(1_000):
            world.gatherer.forward(PickReport(f"{'b' * 400}.1.{number}", "error"))
        await asyncio.sleep(20.0)

    sizes = [len(command) for command in world.consensus.proposed]
    assert max(sizes) < pending.BYTES_AT_ONCE + 1_000
    assert _errors(world) == 3_600
    assert sum(len(command.picks) for command in world.sent) == 1_000


@virtually
async def test_reports_for_other_replicas_are_bounded() -> None:
    world = World(LoopClock())
    for number in range(pending.MAX_PICKS + 5):
        world.gatherer.forward(PickReport(f"b.1.{number}", "error"))

    counters = world.gatherer.counters()
    assert counters["registry_outcomes_waiting"] == float(pending.MAX_PICKS)
    assert counters["registry_outcomes_dropped_total"] == 5.0


def _from_b(*picks: PickReport) -> Outcomes:
    return Outcomes(replica="b", picks=picks, at_ms=1)


@virtually
async def test_a_report_to_another_replica_ends_the_lease_and_counts() -> None:
    world = World(LoopClock())
    async with world.running():
        lease, other = world.pick(), world.pick()
        world.apply(
            _from_b(
                PickReport(lease.pick, "success", status=503),
                PickReport(lease.pick, "error"),
                PickReport("a.0.1", "error"),
                PickReport("c.1.1", "error"),
            )
        )
        assert world.leases.in_flight == 2, "apply makes a note and nothing else"
        assert len(world.gatherer._ended_elsewhere) == 2, "of our own picks alone"
        await asyncio.sleep(0.1)

    assert world.leases.in_flight == 1
    assert world.leases.holds(other.pick)
    (item,) = world.items
    assert item.counts == Counts(errors=1, trailing=1)
    assert item.reporter == "replica b"
    assert world.report_of(lease.pick).duplicates == 1


@virtually
async def test_a_cancelled_trial_call_counts_as_used() -> None:
    world = World(LoopClock())
    world.move(BreakerState.HALF_OPEN)
    async with world.running():
        lease = world.pick(is_permit=True)
        world.apply(_from_b(PickReport(lease.pick, "cancelled")))
        await asyncio.sleep(0.1)

    assert [item.counts for item in world.items] == [UNREPORTED]


@virtually
async def test_outcomes_from_before_a_restart_end_no_lease() -> None:
    world = World(LoopClock())
    lease = world.pick()
    async with world.running():
        world.apply(_from_b(PickReport("a.0.1", "error")))
        await asyncio.sleep(0.1)

    assert world.leases.holds(lease.pick)
    assert world.sent == []
