"""What a release by steps decides, given what the registry answers."""

from dataclasses import replace

import pytest

from registry.commands.change.canary.rollout import (
    MAX_SILENCE_S,
    ROLLBACK_S,
    End,
    Rollout,
    RolloutAction,
    Schedule,
    default_timeout_s,
    duration,
)
from registry.wire.traffic import Canary, Traffic
from tests.unit.registry.commands.change.canary.answers import CALLED, shop, version

SCHEDULE = Schedule("v2", (5.0, 25.0), every_s=60.0, timeout_s=120.0)
CUT_OFF = {"listed": 0, "cut_off": 1}
FEW = {"verdict": "too_few_calls", "reason": "it has 12 of the 100 calls"}


def seen(pct=None, age_s=0.0, phase="running", *, since="then", **own):
    usual = {"listed": 1, "instances": 1, "traffic": CALLED, "verdict": "good"}
    canary = None if pct is None else Canary("v2", phase, pct, since, age_s)
    versions = version("v1", **usual), version("v2", **usual | own)
    return shop(versions, canary)


class Run:
    def __init__(self, first, schedule=SCHEDULE):
        self.now_s = 0.0
        self.rollout = Rollout(schedule, first, 0.0)
        self.first = self.rollout.decide(first, 0.0)

    def look(self, traffic, after_s=2.0):
        self.now_s += after_s
        return self.rollout.decide(traffic, self.now_s)

    def waits(self, traffic):
        """Return the first decision that is not to wait, and how long it took."""
        began_s = self.now_s
        while (decision := self.look(traffic)).what is RolloutAction.WAIT:
            assert self.now_s < 1_000
        return decision, self.now_s - began_s


def test_a_step_needs_its_time_and_a_good_verdict():
    run = Run(seen())
    assert (run.first.what, run.first.pct) == (RolloutAction.SHARE, 5)
    assert run.look(seen(5, 59)).what is RolloutAction.WAIT
    assert run.look(seen(5, 61, **FEW)).what is RolloutAction.WAIT
    assert run.look(seen(5, 63)).pct == 25
    assert run.look(seen(25, 0)).what is RolloutAction.WAIT
    assert run.look(seen(25, 60)).what is RolloutAction.PROMOTE
    assert run.look(seen(100, 0, "promoted")) == (End.PROMOTED, "", 0)


@pytest.mark.parametrize(
    "own", [{"verdict": "worse"}, {"listed": 0}, {"listed": 0, "instances": 0}]
)
def test_a_worse_or_unlisted_canary_is_rolled_back_at_once_and_for_good(own):
    run = Run(seen(5))
    decision = run.look(seen(5, 2, **own))
    assert decision.what is RolloutAction.ROLL_BACK
    assert run.look(seen(5, 100)) == decision
    assert run.look(seen(0, 0, "rolled_back"))[:2] == (End.ROLLED_BACK, decision.reason)


@pytest.mark.parametrize(
    ("own", "words"),
    [
        (FEW, "12 of the 100 calls); use larger steps, or a longer --timeout"),
        ({"verdict": "alone"}, "alone"),
        ({"verdict": "failing", "calls": 200, "errors": 150}, "so many calls fail"),
        ({"verdict": "of_a_later_version"}, "of a later version"),
        ({"traffic": None}, "no call in the last minute"),
        ({"listed": 0}, "none of its instances is listed yet"),
    ],
)
def test_a_canary_that_cannot_be_judged_in_time_is_rolled_back(own, words):
    # However old the step is, a command that goes on gives it the whole time.
    traffic = seen(5, 3_000, **own)
    decision, took_s = Run(traffic).waits(traffic)
    assert (decision.what, took_s) == (RolloutAction.ROLL_BACK, 120)
    assert words in decision.reason


def old_has(calls, errors, ratio=0.0, age_s=30, **own):
    """The first arguments are the figures of the old version."""
    traffic = seen(5, age_s, **own)
    old = traffic.of("v1")
    old.calls, old.errors = calls, errors
    old.traffic = Traffic(10.0, ratio, None, None, None)
    return traffic


def running():
    run = Run(old_has(1_000, 10))
    run.look(old_has(1_000, 10))
    return run


def test_a_canary_that_is_cut_off_alone_is_rolled_back_within_seconds():
    decision, took_s = running().waits(old_has(2_000, 22, **CUT_OFF | FEW))
    assert (decision.what, took_s) == (RolloutAction.ROLL_BACK, 8)
    assert "while the others do fine" in decision.reason


@pytest.mark.parametrize(
    "traffic",
    [
        old_has(2_000, 40, age_s=70, **CUT_OFF),
        old_has(2_000, 20, 0.3, age_s=70, **CUT_OFF),
        old_has(2_000, 20, age_s=70, on_trial=1, **CUT_OFF),
    ],
    ids=["the others fail now", "the others failed before", "no trial has failed"],
)
def test_a_cut_off_canary_that_may_be_innocent_has_until_the_time_out(traffic):
    decision, took_s = running().waits(traffic)
    assert (decision.what, took_s) == (RolloutAction.ROLL_BACK, 118)
    assert "breakers have cut off" in decision.reason


def test_a_canary_passes_although_its_back_off_outlasts_a_shared_fault():
    run = running()
    run.look(old_has(2_000, 20, 0.3, **CUT_OFF))
    for _ in range(40):
        assert run.look(old_has(2_000, 20, **CUT_OFF)).what is RolloutAction.WAIT
    assert run.look(old_has(2_000, 20, age_s=70)).pct == 25


def test_an_earlier_shared_fault_does_not_excuse_a_cut_off():
    run = running()
    run.look(old_has(2_000, 500, **CUT_OFF))
    for _ in range(30):
        run.look(old_has(3_000, 510))
    assert run.waits(old_has(4_000, 520, **CUT_OFF))[1] == 8


def test_a_cut_off_canary_is_rolled_back_at_once_in_a_failover():
    traffic = old_has(2_000, 500, **CUT_OFF)
    traffic.of("v1").listed = 0
    assert running().look(traffic).what is RolloutAction.ROLL_BACK


def test_a_time_out_says_that_the_old_version_is_cut_off():
    traffic = seen(5, **FEW)
    traffic.versions[0] = version("v1", 0, 1, cut_off=1)
    assert "cut off the old version" in Run(traffic).waits(traffic)[0].reason


def test_the_first_step_begins_when_the_canary_has_come_up():
    run = Run(seen(listed=0))
    for age_s in range(0, 102, 2):
        assert run.look(seen(5, age_s, listed=0)).what is RolloutAction.WAIT
    for age_s in range(102, 160, 2):
        assert run.look(seen(5, age_s, **FEW)).what is RolloutAction.WAIT
    assert run.look(seen(5, 159)).what is RolloutAction.WAIT
    assert run.look(seen(5, 160)).pct == 25


def test_time_without_an_answer_does_not_count():
    run = Run(seen(5, **FEW))
    assert {run.look(None).what for _ in range(100)} == {RolloutAction.WAIT}
    assert run.waits(seen(5, 200, **FEW))[1] > 120


def test_the_first_figures_after_an_interruption_promote_nothing():
    run = Run(seen(25, 30))
    assert run.look(seen(25, 90), after_s=60).what is RolloutAction.WAIT
    assert run.look(seen(25, 92)).what is RolloutAction.WAIT
    assert run.waits(seen(25, 94))[0].what is RolloutAction.PROMOTE


@pytest.mark.parametrize("traffic", [None, seen(5, 100)], ids=["reads", "writes"])
def test_a_release_ends_if_the_registry_keeps_failing(traffic):
    run = Run(seen(5))
    while run.look(traffic).what is not RolloutAction.ROLL_BACK:
        assert run.now_s <= MAX_SILENCE_S
    while run.look(traffic).what is not End.NOT_ROLLED_BACK:
        assert run.now_s <= MAX_SILENCE_S + ROLLBACK_S + 2
    assert run.now_s > MAX_SILENCE_S + ROLLBACK_S


@pytest.mark.parametrize(
    ("first", "what", "pct"),
    [
        (seen(25, 10), RolloutAction.WAIT, 0),
        (seen(5, 70), RolloutAction.SHARE, 25),
        (seen(10, 70), RolloutAction.SHARE, 25),
        (seen(1, 0, **FEW), RolloutAction.SHARE, 5),
        (seen(80, 70), RolloutAction.PROMOTE, 100),
        (seen(25, 10, listed=0), RolloutAction.ROLL_BACK, 0),
        (seen(100, 10, "promoted"), End.PROMOTED, 0),
        (seen(0, 10, "rolled_back", verdict="worse"), RolloutAction.SHARE, 5),
        (seen(30, None, since=None), RolloutAction.SHARE, 5),
    ],
)
def test_a_second_run_goes_on_from_what_it_finds(first, what, pct):
    decision = Run(first).first
    assert (decision.what, decision.pct) == (what, pct)


@pytest.mark.parametrize(
    ("others", "what"), [(0, End.PROMOTED), (1, RolloutAction.SHARE)]
)
def test_the_only_version_is_promoted_already(others, what):
    versions = version("v1", 0, others), version("v2", 1, 1, share_pct=100.0)
    assert Run(shop(versions)).first.what is what


@pytest.mark.parametrize(
    ("traffic", "end"),
    [
        (seen(100, 0, "promoted"), End.PROMOTED),
        (seen(0, 0, "rolled_back"), End.ROLLED_BACK),
        (seen(25), End.TAKEN_OVER),
        (seen(5, None, since=None), End.TAKEN_OVER),
        (seen(), End.TAKEN_OVER),
    ],
)
@pytest.mark.parametrize("is_stopped", [False, True])
def test_a_change_by_a_person_ends_the_run(traffic, end, is_stopped):
    run = Run(seen(5))
    if is_stopped:
        run.rollout.give_up("ctrl-C", 0.0)
    assert run.look(traffic).what is end


def test_a_stop_takes_back_a_first_step_that_may_still_arrive():
    assert Run(seen()).rollout.give_up("ctrl-C", 0).what is RolloutAction.ROLL_BACK
    assert Rollout(SCHEDULE, seen(), 0).give_up("ctrl-C", 0).what is End.NOT_BEGUN


def test_times():
    assert [default_timeout_s(s) for s in (5, 300)] == [60, 600]
    assert [duration(s) for s in (0.2, 59.6, 90, 7_200)] == ["1s", "1m", "1m30s", "2h"]


WAITING = replace(SCHEDULE, wait_s=600.0)


def beside(old, pct=None, **own):
    """A step that is old enough, beside so many old instances and 50 retired ones."""
    traffic = seen(pct, 100, **own)
    traffic.versions[0] = version("v1", old, old + 3, share_pct=50.0, traffic=CALLED)
    traffic.versions.append(version("v0", 50, 50))
    return traffic


def test_each_share_waits_for_its_instances_while_the_old_ones_are_stopped():
    run = Run(beside(20, 5), WAITING)
    for pct, old, needed, then in ((5, 19, 5, 25), (25, 15, 20, 100)):
        for _ in range(250):
            waiting = run.look(beside(old, pct, listed=needed - 1, instances=20))
            assert waiting.reason.startswith(f"waiting for {needed} instances")
        assert (
            run.look(beside(old, pct, listed=needed, **FEW)).what is RolloutAction.WAIT
        )
        assert run.look(beside(old, pct, listed=needed)).pct == then


@pytest.mark.parametrize(
    ("traffic", "end"),
    [
        (beside(20, 5), RolloutAction.ROLL_BACK),
        (beside(20, listed=0, instances=0), End.NOT_BEGUN),
    ],
)
def test_the_wait_for_instances_has_its_own_time_out(traffic, end):
    decision, took_s = Run(traffic, WAITING).waits(traffic)
    assert (decision.what, took_s) == (end, 600)
    assert "it waited 10m for" in decision.reason


@pytest.mark.parametrize("pct", [0.1, 5])
def test_a_worse_canary_is_rolled_back_while_it_waits_for_instances(pct):
    run = Run(beside(100, pct), WAITING)
    assert run.first.what is RolloutAction.WAIT
    assert run.look(beside(100, pct, verdict="worse")).what is RolloutAction.ROLL_BACK


def test_the_first_instances_get_the_least_share_until_they_are_enough():
    run = Run(beside(100, listed=0), WAITING)
    assert run.first.pct == 0.1
    assert run.look(beside(100, 0.1, listed=0)).what is RolloutAction.WAIT
    assert run.look(beside(100, 0.1, listed=5, **FEW)).pct == 5


@pytest.mark.parametrize(
    ("verdict", "timeout_s", "advice"),
    [("unstable", 300, "`registry why shop`"), ("alone", 120, "keep the old version")],
)
def test_the_time_out_and_its_advice_follow_the_verdict(verdict, timeout_s, advice):
    traffic = seen(5, verdict=verdict)
    decision, took_s = Run(traffic).waits(traffic)
    assert (advice in decision.reason, took_s) == (True, timeout_s)


def test_the_only_instance_has_some_time_to_restart_after_a_crash():
    gone = old_has(1_000, 10, listed=0, instances=0, verdict="unstable")
    decision, took_s = running().waits(gone)
    assert (decision.what, took_s) == (RolloutAction.ROLL_BACK, 30)


def unhealthy(*names):
    traffic = old_has(1_000, 10, age_s=70)
    for one in map(traffic.of, names):
        one.listed, one.unhealthy = 0, 1
    return traffic


def test_a_canary_outlasts_a_fault_that_fails_the_checks_of_all_versions():
    run = running()
    for names, looks in (("v2", 10), ("v1 v2", 10), ("v2", 20), ("v1", 10)):
        for _ in range(looks):
            assert run.look(unhealthy(*names.split())).what is RolloutAction.WAIT
    assert run.look(unhealthy()).pct == 25


@pytest.mark.parametrize(("names", "after_s"), [(["v2"], 30), (["v1", "v2"], 118)])
def test_a_canary_that_stays_unhealthy_is_rolled_back(names, after_s):
    decision, took_s = running().waits(unhealthy(*names))
    assert (decision.what, took_s) == (RolloutAction.ROLL_BACK, after_s)
    assert "health checks have cut off its instances" in decision.reason
