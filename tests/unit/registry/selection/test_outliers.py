"""When an instance is sick, compared with its peers."""

from math import comb

import pytest

from registry.routing.outcomes.counting import CONNECT_ERROR
from registry.selection.outliers import (
    REPORTED_S,
    Lead,
    Peer,
    excuses_trial,
    peer_of,
    reason_to_eject,
)
from registry.selection.results import ERROR, OK, SLOW
from registry.selection.sliding_window import SlidingWindow
from registry.state.catalog.commands import Counts
from registry.state.catalog.policies.policy import BreakerSettings, Window

USUAL = BreakerSettings()
CALLS = {".": OK, "x": ERROR, "s": SLOW, "c": CONNECT_ERROR}
WELL = 100 * "."


def window_of(calls):
    window = SlidingWindow(Window())
    for call in calls:
        window.add("a", CALLS[call], 0.0)
    return window


def peers_of(*calls):
    return [peer_of(window_of(one), 0.0) for one in calls]


def is_sick(own, *peers, settings=USUAL):
    return bool(reason_to_eject(settings, window_of(own), 0, lambda: peers_of(*peers)))


SICK = {
    "it has no peers": ("xxxxx",),
    "its peers are silent": ("xxxxx", "", ""),
    "its peers work": (WELL + "xxxxx", WELL, WELL),
    "one peer works": (8 * "x", 8 * "x", 8 * "x", WELL),
    "it stops beside a bad path": (25 * "x..." + 20 * "x", 25 * "x..."),
    "it is slow alone": (20 * "s", WELL),
    "most are slow": (20 * "s", 20 * "s", 20 * "s", WELL),
    "most fail often": (9 * "xx.", 9 * "xx.", 9 * "xx.", WELL),
    "it takes no connections": ("ccc", "xxxxx"),
}
SOUND = {
    "it is no suspect": ("xxxx", WELL),
    "a dependency has just failed": (WELL + "xxxxx", WELL + "xxxx", WELL + "xxx"),
    "a path fails everywhere": (50 * ".x", 50 * "x."),
    "its successes are late": (WELL + 10 * "x." + 7 * "x", WELL + 10 * "x." + "....."),
    "all are slow": (20 * "s", WELL + "sssss"),
    "the caller reaches none": ("ccc", "c", "cc"),
}


@pytest.mark.parametrize("situation", SICK | SOUND)
def test_a_suspect_is_sick_only_if_it_stands_out(situation):
    assert is_sick(*(SICK | SOUND)[situation]) == (situation in SICK)


@pytest.mark.parametrize(
    "fields", [{"compare": False}, {"max_ejection_pct": 100, "min_healthy": 0}]
)
def test_a_policy_can_let_thresholds_alone_decide(fields):
    settings = BreakerSettings(**fields)
    assert is_sick("xxxxx", "xxxxx", settings=settings)
    assert not excuses_trial(settings, peers_of("xxxxx"), is_slow=False)


@pytest.mark.parametrize("calls", [20, 50, 200])
@pytest.mark.parametrize("usual", [0.1, 0.25, 0.4, 0.6])
def test_rates_agree_with_the_exact_binomial_test(calls, usual):
    peers = [Peer((usual, usual))]
    chances = [
        comb(calls, n) * usual**n * (1 - usual) ** (calls - n) for n in range(calls + 1)
    ]
    for failed in range(calls):
        window = SlidingWindow(Window())
        window.add("a", Counts(ok=calls - failed, errors=failed), 0.0)
        is_high, chance = failed / calls >= max(0.5, 2 * usual), sum(chances[failed:])
        if reason_to_eject(USUAL, window, 0.0, lambda: peers):
            assert is_high
            assert chance <= 1e-4
        else:
            assert not is_high or chance > 1e-6


def test_a_row_needs_a_second_source_while_others_succeed():
    window = window_of(WELL)
    window.add("broken", Counts(errors=500, trailing=500), 0.0)
    assert not reason_to_eject(USUAL, window, 0.0)
    window.add("a", ERROR, 0.0)
    assert reason_to_eject(USUAL, window, 0.0) == "501 errors in a row"


def test_an_elected_leader_is_judged_only_when_its_successes_are_known():
    failing, bursty = window_of("xxxxx"), window_of(WELL + "xxxxx")
    assert not reason_to_eject(USUAL, failing, 1.0, lead=Lead.OWN)
    assert reason_to_eject(USUAL, failing, REPORTED_S, lead=Lead.OWN)
    assert not reason_to_eject(USUAL, bursty, REPORTED_S, lead=Lead.OWN)


@pytest.mark.parametrize(
    ("peers", "is_excused"),
    [((), False), ((WELL,), False), (("xxx", WELL), False), ((50 * "x.",), True)],
)
def test_a_failed_trial_is_excused_only_if_all_peers_fail_often(peers, is_excused):
    assert excuses_trial(USUAL, peers_of(*peers), is_slow=False) == is_excused


def test_an_idle_peer_does_not_protect_it_for_long():
    window, found = window_of(""), []
    for now_s in range(1, 21):
        window.add("a", ERROR, now_s)
        found.append(bool(reason_to_eject(USUAL, window, now_s, lambda: peers_of("x"))))
    assert found == [*19 * [False], True]


def test_the_next_leader_stays_while_any_call_succeeds():
    mostly, always = window_of(50 * "xxx."), window_of("xxxxx")
    assert reason_to_eject(USUAL, mostly, REPORTED_S, lead=Lead.OWN)
    assert not reason_to_eject(USUAL, mostly, REPORTED_S, lead=Lead.INHERITED)
    assert reason_to_eject(USUAL, always, REPORTED_S, lead=Lead.INHERITED)
