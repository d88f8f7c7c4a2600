"""The judgement of one instance: thresholds, pace, flapping."""

import itertools

import msgspec

from registry.health.leases.check_plan import Plan
from registry.health.thresholds import Judgement, ProbeAction
from registry.model import Status
from registry.ports import ProbeResult
from tests.unit.registry.health.world import BROKEN, PASSED, REFUSED

OURS = ProbeResult(passed=False, cause="no descriptor left", is_inconclusive=True)
HEALTHY, UNHEALTHY, STARTING = Status.HEALTHY, Status.UNHEALTHY, Status.STARTING


def _plan(*, failures: int = 3, successes: int = 1, lease_s: float = 300.0) -> Plan:
    return Plan("http", "h", 80, "/", 30.0, 5.0, failures, successes, 0, lease_s)


def _delays(
    judgement: Judgement, result: ProbeResult, count: int, at_s: float = 1e6
) -> list[float]:
    delays = []
    for _ in range(count):
        step = judgement.observe(result, at_s)
        at_s += step.delay_s
        delays.append(step.delay_s)
    return delays


def test_suspect_after_enough_failures_in_a_row() -> None:
    judgement = Judgement(_plan(), HEALTHY)

    steps = [judgement.observe(BROKEN, 30.0 * n) for n in range(3)]

    assert [s.action for s in steps] == [
        ProbeAction.NOTHING,
        ProbeAction.NOTHING,
        ProbeAction.SUSPECT,
    ]
    assert steps[-1].cause == "check_failed: 503 (3 of 3)"


def test_one_success_resets_the_count_of_failures() -> None:
    judgement = Judgement(_plan(), HEALTHY)
    results = [BROKEN, BROKEN, PASSED, BROKEN, BROKEN]

    actions = {judgement.observe(r, 0.0).action for r in results}

    assert actions == {ProbeAction.NOTHING}


def test_each_failure_suspects_again_until_the_others_were_asked() -> None:
    judgement = Judgement(_plan(), HEALTHY)
    for n in range(3):
        judgement.observe(BROKEN, 30.0 * n)

    assert judgement.observe(BROKEN, 90.0).action is ProbeAction.SUSPECT
    judgement.others_disagreed(90.0)
    assert judgement.observe(BROKEN, 120.0).action is ProbeAction.NOTHING
    assert judgement.observe(BROKEN, 150.0).action is ProbeAction.NOTHING
    assert judgement.observe(BROKEN, 180.0).action is ProbeAction.SUSPECT


def test_others_are_asked_more_often_about_a_short_lease() -> None:
    judgement = Judgement(_plan(lease_s=65.0), HEALTHY)
    for n in range(3):
        judgement.observe(BROKEN, 30.0 * n)
    judgement.others_disagreed(60.0)

    assert judgement.observe(BROKEN, 90.0).action is ProbeAction.SUSPECT


def test_late_failure_suspects_early_if_the_lease_would_end() -> None:
    """With thousands that hang, probes come late: failures in a row would take longer
    than the lease, and the others' answers are its only proof of life.
    """
    judgement = Judgement(_plan(lease_s=113.0), HEALTHY)
    judgement.observe(PASSED, 0.0)

    step = judgement.observe(BROKEN, 55.0)

    assert step.action is ProbeAction.SUSPECT
    assert step.cause == "check_failed: 503 (1 of 3)"


def test_no_early_suspicion_while_probes_are_on_time() -> None:
    judgement = Judgement(_plan(lease_s=103.0), HEALTHY)
    judgement.observe(PASSED, 0.0)

    steps = [judgement.observe(BROKEN, 30.0 * n + 5.0) for n in (1, 2, 3)]

    assert [s.action for s in steps] == [
        ProbeAction.NOTHING,
        ProbeAction.NOTHING,
        ProbeAction.SUSPECT,
    ]


def test_no_early_suspicion_of_a_permanent_registration() -> None:
    judgement = Judgement(_plan(lease_s=0.0), HEALTHY)

    assert judgement.observe(BROKEN, 1e6).action is ProbeAction.NOTHING


def test_failures_of_the_registry_itself_do_not_count() -> None:
    judgement = Judgement(_plan(), HEALTHY)
    results = [BROKEN, BROKEN, OURS, OURS, BROKEN]

    steps = [judgement.observe(r, 10.0 * n) for n, r in enumerate(results)]

    actions = [s.action for s in steps]
    assert actions == [ProbeAction.NOTHING] * 4 + [ProbeAction.SUSPECT]
    assert steps[2].delay_s == 10.0


def test_others_are_asked_if_the_leader_cannot_probe() -> None:
    judgement = Judgement(_plan(lease_s=103.0), HEALTHY)
    judgement.observe(PASSED, 0.0)
    actions = [judgement.observe(OURS, 10.0 * n).action for n in range(1, 8)]

    assert actions == [ProbeAction.NOTHING] * 6 + [ProbeAction.SUSPECT]


def test_enough_successes_in_a_row_turn_it_healthy() -> None:
    judgement = Judgement(_plan(successes=2), UNHEALTHY)

    first = judgement.observe(PASSED, 0.0)
    second = judgement.observe(PASSED, 1.0)

    assert (first.action, first.delay_s) == (ProbeAction.NOTHING, 1.0)
    assert (second.action, second.cause) == (ProbeAction.PASS, "check_passed")


def test_starting_instance_passes_or_becomes_suspect() -> None:
    assert Judgement(_plan(), STARTING).observe(PASSED, 0.0).action is ProbeAction.PASS
    failing = Judgement(_plan(failures=1), STARTING)
    assert failing.observe(BROKEN, 0.0).action is ProbeAction.SUSPECT


def test_expired_instance_passes_whatever_its_status() -> None:
    judgement = Judgement(_plan(), HEALTHY)
    judgement.is_expired = True

    assert judgement.observe(PASSED, 0.0).action is ProbeAction.PASS


def test_refused_connection_is_probed_each_second_until_the_last_failure() -> None:
    judgement = Judgement(_plan(), HEALTHY)

    assert _delays(judgement, REFUSED, 5) == [1.0, 1.0, 30.0, 30.0, 30.0]


def test_bad_http_status_is_probed_at_the_interval() -> None:
    judgement = Judgement(_plan(), HEALTHY)

    assert _delays(judgement, BROKEN, 4) == [30.0] * 4


def test_unhealthy_instance_is_probed_with_back_off_up_to_the_interval() -> None:
    judgement = Judgement(_plan(), HEALTHY)
    assert judgement.follow(UNHEALTHY, is_expired=False, now_s=0.0)

    assert judgement.soon_s == 1.0
    assert _delays(judgement, REFUSED, 6) == [2.0, 4.0, 8.0, 16.0, 30.0, 30.0]


def test_expired_instance_is_still_probed_at_its_interval() -> None:
    judgement = Judgement(_plan(), HEALTHY)
    judgement.follow(UNHEALTHY, is_expired=True, now_s=0.0)

    assert _delays(judgement, REFUSED, 10)[-3:] == [30.0, 30.0, 30.0]


def test_new_leader_probes_an_unhealthy_instance_at_the_interval() -> None:
    judgement = Judgement(_plan(), UNHEALTHY)

    assert _delays(judgement, REFUSED, 2) == [30.0, 30.0]


def test_new_registration_is_probed_each_second_until_its_first_success() -> None:
    judgement = Judgement.of_new(_plan(), HEALTHY, now_s=0.0)
    delays = [judgement.observe(BROKEN, float(n)).delay_s for n in range(31)]

    assert delays == [1.0] * 30 + [30.0]
    fresh = Judgement.of_new(_plan(), HEALTHY, now_s=0.0)
    assert fresh.observe(PASSED, 1.0).is_first
    assert not fresh.observe(PASSED, 20.0).is_first
    assert fresh.observe(BROKEN, 21.0).delay_s == 30.0


def test_quick_pace_ends_after_a_minute_even_with_a_long_interval() -> None:
    plan = msgspec.structs.replace(_plan(), interval_s=86_400.0)
    judgement = Judgement.of_new(plan, HEALTHY, now_s=0.0)
    judgement.follow(UNHEALTHY, is_expired=False, now_s=3.0)
    delays = _delays(judgement, BROKEN, 65, at_s=3.0)

    assert delays == [1.0] * 57 + [2.0**n for n in range(1, 9)]


def test_counts_restart_when_another_source_changes_the_status() -> None:
    judgement = Judgement(_plan(), UNHEALTHY)
    judgement.observe(BROKEN, 0.0)
    judgement.follow(HEALTHY, is_expired=False, now_s=1.0)

    assert judgement.failures == 0


def _flapping() -> Judgement:
    judgement = Judgement(_plan(), HEALTHY)
    turns = itertools.cycle((UNHEALTHY, HEALTHY))
    for n in range(5):
        judgement.follow(next(turns), is_expired=False, now_s=10.0 * n)
    return judgement


def test_flapping_instance_must_pass_for_a_whole_interval() -> None:
    judgement = _flapping()

    step = judgement.observe(PASSED, 50.0)
    assert step.action is ProbeAction.HOLD
    assert step.cause == "flapping: 5 changes in 150 s; must pass for 30 s"
    assert 80.0 <= _passed_s(judgement, 50.0 + step.delay_s) <= 81.0


def _passed_s(judgement: Judgement, at_s: float) -> float:
    while (step := judgement.observe(PASSED, at_s)).action is not ProbeAction.PASS:
        at_s += step.delay_s
    return at_s


def test_failure_restarts_the_interval_of_a_flapping_instance() -> None:
    judgement = _flapping()
    judgement.observe(PASSED, 50.0)
    judgement.observe(BROKEN, 60.0)

    judgement.observe(PASSED, 70.0)

    assert judgement.observe(PASSED, 90.0).action is ProbeAction.HOLD
    assert judgement.observe(PASSED, 100.0).action is ProbeAction.PASS


def test_old_changes_do_not_count_as_flapping() -> None:
    assert _flapping().observe(PASSED, 500.0).action is ProbeAction.PASS


def test_new_registrations_do_not_reset_the_flapping() -> None:
    judgement = Judgement(_plan(), HEALTHY)
    for n in range(3):
        judgement.follow(UNHEALTHY, is_expired=False, now_s=20.0 * n)
        judgement = Judgement.of_new(
            _plan(), HEALTHY, now_s=20.0 * n + 10, former=judgement
        )
    judgement.follow(UNHEALTHY, is_expired=False, now_s=60.0)

    step = judgement.observe(PASSED, 61.0)

    assert step.action is ProbeAction.HOLD
    assert step.cause.startswith("flapping: 7 changes")
