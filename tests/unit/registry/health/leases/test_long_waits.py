"""Proofs of life of a busy replica share entries, unless waiting could do harm."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress

import pytest

from registry.discovery.registration.registrar import (
    CheckRules,
    Registrar,
    RegistrationDefaults,
    StatusReport,
)
from registry.errors import RegistryError
from registry.health.leases.apply_times import ApplyTimes
from registry.health.leases.batch_delay import BUSY_PROOFS, IN_A_ROW, Pace, Sender
from registry.health.leases.check_plan import CheckSettings
from registry.health.leases.clock import LeaseClock
from registry.health.leases.expiry import LeaseExpiry
from registry.health.leases.heartbeats import HeartbeatBatcher
from registry.model import (
    REPORTED_KIND,
    Check,
    CheckFinding,
    CheckState,
    NamedCheck,
    ServiceId,
    Status,
)
from registry.replication.proposals import encode
from registry.state.catalog.commands import Renew, ReportCheck
from tests.support.registrations import register_command
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.leases.world import HOST, KEY_80, World

ID = ServiceId("id-80")
PASS = CheckFinding("ttl", CheckState.PASSING)
FAIL = CheckFinding("ttl", CheckState.FAILING)
SHORT_S, LONG_S = pytest.approx(0.02, abs=0.002), pytest.approx(0.25, abs=0.002)


def _checks(ttl_s: float = 60.0) -> tuple[NamedCheck, ...]:
    state = CheckState.PASSING
    return (
        NamedCheck(REPORTED_KIND, id="ttl", ttl_seconds=ttl_s, initial_state=state),
    )


class Busy(World):
    """A replica with many clients, each of which has paused for long."""

    def __init__(self) -> None:
        super().__init__()
        self.batcher = HeartbeatBatcher(self.context, self.expiry.spare_s)
        self.registrar = Registrar(
            self.context,
            renewer=self.batcher,
            new_id=str,
            settings=RegistrationDefaults(ttl_seconds=30.0),
            checks=CheckRules({}, str),
        )

    def _arguments(self, within_s: float = 5.0) -> dict:
        now_s = self.clock.now_s()
        for _ in range(BUSY_PROOFS):  # These are never answered: the address is shared.
            self.batcher.wait_s(ID, Sender("nat", Pace()), now_s)
        sender = Sender("nat", Pace(answered_s=now_s - 30.0))
        return {"sender": sender, "deadline_s": now_s + within_s}

    def beat(self, port: int = 80, within_s: float = 5.0, **more) -> Awaitable[int]:
        service_id, usual = ServiceId(f"id-{port}"), self._arguments(within_s)
        return self.registrar.heartbeat(service_id, **usual, **more)

    def report(self, finding: CheckFinding = PASS) -> Awaitable[int]:
        return self.registrar.report_check(ID, finding, **self._arguments())

    async def took_s(self, proof: Awaitable[object]) -> float:
        began_s = self.clock.now_s()
        with suppress(RegistryError):
            await proof
        return self.clock.now_s() - began_s


@asynccontextmanager
async def busy(**registered: object) -> AsyncIterator[Busy]:
    world = Busy()
    async with world.leading():
        await world.register(80, **({"checks": _checks()} | registered))
        await asyncio.sleep(0.2)
        yield world


async def _begun(proof: Awaitable[object]) -> asyncio.Future:
    future = asyncio.ensure_future(proof)
    await asyncio.sleep(0.01)
    return future


Proof = Callable[[Busy], Awaitable[int]]
ROUTINE: dict[str, Proof] = {
    "heartbeat": Busy.beat,
    "same status": lambda w: w.beat(report=StatusReport(Status.HEALTHY)),
    "same check": lambda w: w.beat(report=StatusReport(Status.HEALTHY, check="ttl")),
    "pass": Busy.report,
}
URGENT: dict[str, Proof] = {
    "unknown id": lambda w: w.beat(81),
    "unknown id in a row": lambda w: w.registrar.heartbeat(
        "id-81", deadline_s=99.0, sender=IN_A_ROW
    ),
    "not routine": lambda w: w.beat(is_routine=lambda: False),
    "new status": lambda w: w.beat(report=StatusReport(Status.UNHEALTHY)),
    "new state": lambda w: w.beat(report=StatusReport(Status.UNHEALTHY, check="ttl")),
    "failure": lambda w: w.report(FAIL),
    "unknown check": lambda w: w.report(CheckFinding("other", CheckState.PASSING)),
}


@pytest.mark.parametrize("kind", ROUTINE)
@virtually
async def test_proofs_of_a_quarter_second_share_a_proposal(kind: str) -> None:
    async with busy() as world:
        before = world.consensus.index
        proofs = [await _begun(ROUTINE[kind](world)) for _ in range(20)]
        assert not any(proof.done() for proof in proofs)
        assert set(await asyncio.gather(*proofs)) == {before + 1}
        assert world.consensus.index == before + 1


@pytest.mark.parametrize("kind", URGENT)
@virtually
async def test_urgent_proof_does_not_wait_and_takes_the_others_along(kind: str) -> None:
    async with busy() as world:
        held = await _begun(world.beat())
        assert await world.took_s(URGENT[kind](world)) == 0.0
        assert await world.took_s(held) == 0.0


@virtually
async def test_revival_does_not_wait() -> None:
    async with busy(ttl_s=1.0) as world:
        await asyncio.sleep(2.0)
        assert not world.lives()
        assert await world.took_s(world.beat()) == 0.0
        assert world.lives()


@virtually
async def test_short_wait_counts_from_the_first_waiting_heartbeat() -> None:
    async with busy() as world:
        await _begun(world.beat())
        hurried = world.batcher.renew(ID, deadline_s=5.0)
        assert await world.took_s(hurried) == pytest.approx(0.01, abs=0.002)


@virtually
async def test_wait_is_a_small_share_of_the_ttl_and_of_the_deadline() -> None:
    async with busy(ttl_s=2.0) as world:
        assert await world.took_s(world.beat()) == pytest.approx(0.1, abs=0.002)
    async with busy(checks=_checks(2.0)) as world:
        assert await world.took_s(world.report()) == pytest.approx(0.1, abs=0.002)
    async with busy() as world:
        took_s = await world.took_s(world.beat(within_s=1.0))
        assert took_s == pytest.approx(0.1, abs=0.002)


@virtually
async def test_no_long_wait_near_the_end_of_the_lease() -> None:
    async with busy(ttl_s=10.0) as world:
        assert await world.took_s(world.beat()) == LONG_S
        await asyncio.sleep(9.5)
        assert await world.took_s(world.beat()) == SHORT_S


@virtually
async def test_replica_that_has_missed_time_does_not_overrate_a_lease() -> None:
    async with busy(ttl_s=10.0) as world:
        world.runs = False
        await asyncio.sleep(9.0)
        assert await world.took_s(world.report()) == 0.0  # It might be refused.
        await world.register(80, ttl_s=10.0)
        await asyncio.sleep(9.0)
        world.runs = True
        await asyncio.sleep(0.5)
        assert await world.took_s(world.beat()) == SHORT_S


@virtually
async def test_wrong_wall_clock_is_not_trusted_after_a_break() -> None:
    async with busy(ttl_s=10.0) as world:
        await world.propose(
            Renew(service_ids=(ID,), at_ms=world.clock.wall_ms() + 10**6)
        )
        world.runs = False
        await asyncio.sleep(9.0)
        world.runs = True
        await asyncio.sleep(0.5)
        assert await world.took_s(world.beat()) == SHORT_S


@virtually
async def test_no_long_wait_if_a_heartbeat_overrules_a_lenient_check() -> None:
    lenient = Check("tcp", is_lenient=True)
    async with busy(checks=(), check=lenient) as world:
        assert await world.took_s(world.beat()) == LONG_S
        await world.beat(report=StatusReport(Status.UNHEALTHY))
        assert await world.took_s(world.beat()) == SHORT_S


@virtually
async def test_held_pass_does_not_undo_a_later_failure() -> None:
    async with busy() as world:
        held = await _begun(world.report())
        await asyncio.gather(world.report(FAIL), held)
        assert world.catalog.results.of(ID)[0].state is CheckState.FAILING


@virtually
async def test_pass_does_not_get_ahead_of_a_failure_of_the_same_turn() -> None:
    async with busy() as world:
        await asyncio.gather(world.report(FAIL), world.report())
        assert world.catalog.results.of(ID)[0].state is CheckState.PASSING


@pytest.mark.parametrize("kind", ROUTINE)
@virtually
async def test_held_proof_goes_before_a_deregistration(kind: str) -> None:
    async with busy() as world:
        held = await _begun(ROUTINE[kind](world))
        await world.deregister(80)
        with suppress(RegistryError):  # A report of a status may find it gone.
            await held
        assert b"deregister" in world.consensus.proposed[-1]


@virtually
async def test_held_status_does_not_reach_a_new_registration() -> None:
    async with busy(checks=()) as world:
        held = await _begun(ROUTINE["same status"](world))
        world.consensus.hold()
        again = await _begun(world.register(80, initial_status=Status.UNHEALTHY))
        world.consensus.release()
        await asyncio.gather(held, again)
        assert world.catalog.instance(ID).status is Status.UNHEALTHY


@virtually
async def test_wait_ends_when_another_replica_changes_the_instance() -> None:
    async with busy() as world:
        held = await _begun(world.report())
        failure = ReportCheck(service_id=ID, finding=FAIL, at_ms=0)
        await world.consensus.propose(encode(failure), deadline_s=5.0)
        assert await world.took_s(held) == 0.0


@virtually
async def test_stopping_replica_lets_nothing_wait() -> None:
    async with busy() as world:
        held = await _begun(world.beat())
        world.batcher.stop_waiting()
        assert await world.took_s(held) == 0.0
        assert await world.took_s(world.beat()) == 0.0


@virtually
async def test_renewals_after_checks_leave_with_the_heartbeats() -> None:
    async with busy() as world:
        held = await _begun(world.beat())
        await asyncio.sleep(0.1)
        checked = world.batcher.renew_checked(ID)
        await held
        assert await world.took_s(checked) == 0.0


@virtually
async def test_held_status_does_not_reach_a_successor_at_its_address() -> None:
    async with busy(checks=()) as world:
        ill = StatusReport(Status.UNHEALTHY)
        await world.beat(report=ill)
        held = await _begun(world.beat(report=ill))
        world.consensus.hold()
        command = register_command("new", KEY_80[0], HOST, 80, ttl_seconds=30.0)
        registered = await _begun(world.propose(command))
        world.consensus.release()
        await asyncio.gather(held, registered)

        assert world.catalog.instance("new").status is Status.HEALTHY


@virtually
async def test_held_status_succeeds_although_a_deregistration_follows() -> None:
    async with busy(checks=()) as world:
        held = await _begun(world.beat(report=StatusReport(Status.HEALTHY)))
        world.consensus.hold()
        ended = await _begun(world.registrar.deregister(ID, deadline_s=99.0))
        world.consensus.release()

        assert await held <= await ended


@virtually
async def test_no_long_wait_if_any_check_is_older_than_the_last_break() -> None:
    state = CheckState.PASSING
    quick = NamedCheck(REPORTED_KIND, id="quick", ttl_seconds=10.0, initial_state=state)
    async with busy(checks=(quick, *_checks()), ttl_s=0.0) as world:
        await asyncio.sleep(5.0)
        # A follower has just restarted, so both checks seem to be young to it.
        clock, times = LeaseClock(), ApplyTimes()
        times.restart(world.consensus.index, 0.0)
        follower = LeaseExpiry(world.context, clock, times, CheckSettings())
        for _ in range(2):
            clock.observe(world.clock.now_s(), able=True)
            await asyncio.sleep(0.05)
        await world.report(CheckFinding("quick", state))

        assert follower.spare_s(world.catalog.lease(ID)) == 0.0


@pytest.mark.parametrize("is_kept", [True, False])
@virtually
async def test_script_does_not_wait_for_others_that_never_come(is_kept: bool) -> None:
    async with busy() as world:
        kept, took_s = Pace(), []
        for _ in range(3 * BUSY_PROOFS):
            sender = Sender("host", kept if is_kept else Pace())
            beat = world.registrar.heartbeat(ID, deadline_s=99.0, sender=sender)
            took_s.append(await world.took_s(beat))

        assert max(took_s) < 0.002
