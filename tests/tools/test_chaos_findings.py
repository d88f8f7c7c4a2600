"""Which findings of chaos count as missed deadlines."""

import pytest

from bench.launchers.deadlines import take_missed_deadlines
from tests.programs.chaos.checkers.answers import check_answers
from tests.programs.chaos.checkers.availability import check_availability
from tests.programs.chaos.checkers.lifetimes import Lifetime
from tests.programs.chaos.checkers.lives import _lingering
from tests.programs.chaos.episodes import FEEDER_STOPS
from tests.programs.chaos.evidence import DONE, UNKNOWN, Call, Evidence, Fault, Run
from tests.programs.chaos.findings import Finding, Late, gathered
from tests.programs.chaos.run import Outcome

pytestmark = pytest.mark.gate

RUN = Run("processes", 7, ("a",), ttl_s=3.0, began_s=0.0)


@pytest.mark.parametrize("op", ["register", "list"])
@pytest.mark.parametrize(
    ("code", "kind"),
    [
        ("TimeoutError", Late),
        ("outcome_unknown", Late),
        ("internal_error", Finding),
        ("ServerDisconnectedError", Finding),
    ],
)
def test_only_a_call_that_timed_out_is_late(op, code, kind):
    evidence = Evidence([RUN, Call("client", "a", op, "kept-0", 1, 9, UNKNOWN, code)])

    found = check_answers(evidence) + check_availability(evidence)

    assert set(map(type, found)) == {kind}


@pytest.mark.parametrize(
    ("episode", "found"), [("a feeder: kill", 0), (FEEDER_STOPS, 1)]
)
def test_the_graceful_stop_of_a_feeder_excuses_no_failed_write(episode, found):
    fault = Fault(episode.split()[-1], ("a",), 1, 2, episode)
    write = Call("client", "r", "register", "kept-0", 1, 2, UNKNOWN, "outcome_unknown")

    assert len(check_availability(Evidence([RUN, fault, write]))) == found


def test_wrong_result_is_not_merged_into_a_late_one():
    findings = [Late("lives", 1.0, "text"), Finding("lives", 2.0, "text")]

    assert gathered(findings) == findings


def test_run_that_was_only_late_has_missed_a_deadline():
    Outcome(Evidence([RUN]), [Late("lives", 1.0, "text")], []).expect_no_findings()

    assert take_missed_deadlines() == ["seed 7, lives: text"]


def test_dead_instance_that_comes_back_is_not_just_late():
    life = Lifetime("web", "web-1", dead=[(5.0, 100.0)])
    shown = (("web-1", "h:1"),)
    lists = [
        Call("client", "a", "list", "web", at_s, at_s + 1, DONE, listed=listed)
        for at_s, listed in ((6, shown), (8, ()), (10, shown))
    ]

    assert list(map(type, _lingering([life], lists))) == [Late, Finding]
