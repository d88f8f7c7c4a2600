"""Scripted histories on both sides of a judge's limit, which few seeds come near."""

from types import SimpleNamespace

import msgspec
import pytest

from bench.fakes.clock import FakeClock
from registry.model import (
    BreakerState,
    Check,
    CheckFinding,
    CheckState,
    NamedCheck,
    Status,
)
from registry.state.catalog import outcomes
from registry.state.catalog.commands import (
    SCHEMA,
    Counts,
    Deregister,
    Heard,
    Outcomes,
    PickReport,
    SetBreaker,
    SetStatus,
)
from registry.state.catalog.policies.policy import BreakerSettings, Policy
from tests.programs.simulation.call_judge import BY_HAND, CallJudge
from tests.programs.simulation.judge import Judge
from tests.programs.simulation.lease_judge import OPINION_S, LeaseJudge
from tests.programs.simulation.outage_judge import (
    CRASHES,
    HOPPER,
    OutageJudge,
    health_of,
)
from tests.programs.simulation.probe_judge import ProbeJudge
from tests.programs.simulation.services import Traits
from tests.programs.simulation.timeline import Timeline
from tests.support.catalog_driver import KEY, T0_MS, CatalogDriver


class JudgedLog(CatalogDriver):
    """A real catalog, and a judge that hears of each command."""

    def __init__(self, make_judge) -> None:
        super().__init__()
        self.clock = FakeClock()
        self._findings = Judge(Timeline(self.clock.now_s), stop=lambda: None)
        self.judge = make_judge(self._findings, self.clock.now_s)

    def apply(self, command):
        outcome = super().apply(command)
        assert outcome.code is outcomes.Code.OK
        signed = self.judge.sign("a", 1, msgspec.msgpack.encode(command))
        encoded = msgspec.msgpack.encode(outcome)
        self.judge.applied(self.machine, self.position, signed, encoded)
        return outcome

    def after(self, seconds: float) -> int:
        """Advance the clock, and return its new time in milliseconds."""
        self.clock.advance(seconds)
        return self.clock.wall_ms()

    def expect(self, violation: str | None) -> None:
        found = self._findings.violation
        assert found is None if violation is None else violation in str(found)


@pytest.mark.parametrize(("wait_s", "violation"), [(5.9, None), (6.1, "lease ends")])
def test_a_heartbeat_may_wait_beyond_its_ttl_if_a_check_lengthens_the_lease(
    wait_s, violation
):
    log = JudgedLog(LeaseJudge)
    check = Check(path="/", interval_seconds=1.0, timeout_seconds=0.5, failures=2)
    traits = Traits(*KEY, ttl_s=2.0, beats=True, check=check)
    log.judge.enter(SimpleNamespace(traits=traits))
    log.register("id", ttl_seconds=traits.ttl_s, check=check)

    log.judge.held("id", wait_s)

    log.expect(violation)


@pytest.mark.parametrize(("early_s", "violation"), [(0.016, None), (0.018, "TOO SOON")])
def test_a_check_may_begin_early_to_join_a_group(early_s, violation):
    log = JudgedLog(ProbeJudge)
    check = NamedCheck(id="ready", path="/", interval_seconds=1.5)

    for _ in range(3):
        log.judge.begins("a", 1, check, life=1)
        log.clock.advance(check.interval_seconds - early_s)

    log.expect(violation)


@pytest.mark.parametrize("overlap", [False, True])
def test_runs_that_overlap_in_the_log_are_not_crashes_in_a_row(overlap):
    """A paused replica gives a last heartbeat the time of the next registration."""
    log = JudgedLog(OutageJudge)
    after = log.after

    log.register("run-1", HOPPER, port=1, at_ms=after(0))
    for run in range(1, CRASHES + 1):
        log.renew(f"run-{run}", at_ms=after(3))
        gap_s = 0 if overlap and run == 1 else 1
        log.register(f"run-{run + 1}", HOPPER, port=run + 1, at_ms=after(gap_s))
        log.expire(f"run-{run}", at_ms=after(3), after_s=3.0)

    assert (health_of(log.catalog, HOPPER) == "down") != overlap
    log.expect(None)


def test_a_run_that_expires_again_after_a_revival_is_one_crash():
    log = JudgedLog(OutageJudge)
    after = log.after

    log.register("run-1", HOPPER, port=1, at_ms=after(0))
    for run in range(1, CRASHES + 1):
        if run == 2:  # Its heartbeats are held up for longer than its lease.
            log.renew("run-2", at_ms=after(1))
            log.expire("run-2", at_ms=after(3), after_s=3.0)
            log.renew("run-2", at_ms=after(1))
        log.renew(f"run-{run}", at_ms=after(3))
        log.register(f"run-{run + 1}", HOPPER, port=run + 1, at_ms=after(1))
        log.expire(f"run-{run}", at_ms=after(3), after_s=3.0)

        assert (health_of(log.catalog, HOPPER) == "down") == (run == CRASHES)
        log.expect(None)


def test_a_revived_instance_is_older_than_those_that_registered_beside_it():
    """So they count as its replacements if it crashes."""
    log = JudgedLog(OutageJudge)
    log.register("old", port=1, at_ms=T0_MS)
    log.expire("old", at_ms=T0_MS + 5_000, after_s=3.0)

    log.register("new-1", port=2, at_ms=T0_MS + 6_000)
    log.register("new-2", port=3, at_ms=T0_MS + 6_000)
    log.renew("old", at_ms=T0_MS + 6_000)
    log.apply(Deregister(service_id="old", at_ms=T0_MS + 6_100, crashed="exit code 3"))

    assert health_of(log.catalog, "web") == "healthy"
    log.expect(None)


@pytest.mark.parametrize(
    ("open_ms", "lasts_s", "violation"),
    [(0, 0.0, None), (9_000, 2.0, None), (9_000, 1.9, "it was open for")],
)
def test_a_passed_check_only_shortens_the_time_of_an_open_breaker(
    open_ms, lasts_s, violation
):
    log = JudgedLog(CallJudge)
    settings = BreakerSettings(open_ms=2_000, half_open_on_check=True, min_healthy=0)
    log.set_policy("web", Policy(breaker=settings))
    log.register("id")
    log.apply(
        SetBreaker(
            key=KEY,
            generation=log.generation("id"),
            epoch=0,
            state=BreakerState.OPEN,
            cause=BY_HAND,
            open_ms=open_ms,
            at_ms=T0_MS,
        )
    )
    log.judge.check_passed(KEY)
    log.clock.advance(lasts_s)

    log.set_breaker(
        KEY,
        BreakerState.HALF_OPEN,
        permits=(("a", settings.half_open_permits),),
        limit_ms=settings.half_open_timeout_ms,
    )

    log.expect(violation)


OK, SLOW = Counts(ok=1), Counts(ok=1, slow=1)
OTHER = ("web", "web-2", 8500)
QUIET_FROM_S = 4.0


def sent(replica, counts, *, also=None, picks=()):
    """Return a replica's counts for KEY, and perhaps ``also`` some for OTHER."""
    pairs = (KEY, counts), (OTHER, also)
    items = tuple(Heard(key, 0, "caller", one) for key, one in pairs if one)
    return Outcomes(replica=replica, items=items, picks=picks, at_ms=T0_MS)


# The commands after a slow call at the time 0, by their times, and the violation.
AFTER_A_SLOW_CALL = {
    "a late first success": ({5: sent("a", OK)}, None),
    "one of each replica": ({5: sent("a", OK), 6: sent("b", OK)}, None),
    "after one that may be older": ({0.9: sent("b", OK), 5: sent("b", OK)}, None),
    "after a new slow call": (
        {2: sent("a", OK), 3: sent("b", SLOW), 5: sent("a", OK)},
        None,
    ),
    "after one that is newer": ({1.1: sent("b", OK), 5: sent("b", OK)}, "NOT QUIET"),
    "a second success": ({5: sent("a", OK), 6: sent("a", OK)}, "NOT QUIET"),
    "a late slow call": ({5: sent("a", SLOW)}, "NOT QUIET"),
    "an instance that never failed": ({5: sent("a", OK, also=OK)}, "NOT QUIET"),
    "a forwarded report": (
        {5: sent("a", OK, picks=(PickReport("pick", "success"),))},
        "NOT QUIET",
    ),
}


@pytest.mark.parametrize("history", AFTER_A_SLOW_CALL)
def test_a_quiet_time_allows_only_the_first_success_of_each_replica(history):
    commands, violation = AFTER_A_SLOW_CALL[history]
    log = JudgedLog(CallJudge)
    began_s = log.clock.now_s()
    log.register("id")
    log.apply(sent("a", SLOW))
    for at_s, command in commands.items():
        log.clock.advance(began_s + at_s - log.clock.now_s())
        log.apply(command)

    log.judge.demand_quiet(began_s + QUIET_FROM_S)

    log.expect(violation)


PASSING, FAILING = CheckState.PASSING, CheckState.FAILING
NO_PROBE = "no probe that reached it"


@pytest.mark.parametrize(
    ("has_recovered", "states", "violation"),
    [
        pytest.param(False, [PASSING], None, id="one of two passes again"),
        pytest.param(False, [FAILING], NO_PROBE, id="one fails"),
        pytest.param(False, [PASSING, FAILING], NO_PROBE, id="one passes, one fails"),
        pytest.param(False, [], NO_PROBE, id="no result"),
        pytest.param(True, [PASSING], NO_PROBE, id="it was healthy"),
    ],
)
def test_only_the_recovery_of_a_check_may_say_unhealthy_without_a_failed_probe(
    has_recovered, states, violation
):
    log = JudgedLog(LeaseJudge)
    checks = [NamedCheck(id=id, path="/", interval_seconds=1.0) for id in "ab"]
    traits = Traits(*KEY, ttl_s=0.0, beats=False, check=checks[0])
    log.judge.enter(SimpleNamespace(traits=traits, label="web-1"))
    log.register("id", checks=tuple(checks))

    def store(status, *found):
        command = SetStatus(
            schema=SCHEMA,
            service_id="id",
            generation=log.generation("id"),
            status=status,
            cause=f"at position {log.position}",
            at_ms=T0_MS,
            by_check=True,
            findings=tuple(map(CheckFinding, "ab", found, strict=False)),
        )
        log.apply(command)

    log.judge.probed(KEY, passed=False, leads_term=1)
    store(Status.UNHEALTHY, FAILING, FAILING)
    log.clock.advance(traits.check_takes_s + OPINION_S + 1)
    if has_recovered:
        store(Status.HEALTHY, PASSING, PASSING)
    log.expect(None)

    store(Status.UNHEALTHY, *states)

    log.expect(violation)
