"""The judge of the test with five processes finds what it is meant to find."""

from pathlib import Path

import pytest

from tests.programs.locks import faults
from tests.programs.locks.judge import Evidence, Fault, violations
from tests.programs.locks.resource import Event

# Each event is "TIME VERB WORKER FENCE". A fault hits the fence 1 at 0 s, until 3 s.
FIRST = "0 write a 1, "
LATER = "2 write b 2, 2.1 end b 2, "
LAST = "4 write b 3"


def _judged(story: str, kind: str = "", terms: int = 0) -> str:
    words = [event.split() for event in story.strip(", ").split(",")]
    events = [Event(float(at), verb, who, int(fence)) for at, verb, who, fence in words]
    found = [Fault(kind, "a", 1, 0, 3, terms)] if kind else []
    return "; ".join(violations(Evidence(events, found)))


def test_one_refused_write_after_a_pause_is_no_violation() -> None:
    story = FIRST + LATER + "3 refused a 1, 3.02 end a 1, 3.03 lost a 1, " + LAST
    assert _judged(story, "pause holder") == ""


@pytest.mark.parametrize(
    ("story", "finding"),
    [
        (FIRST + "0.01 write b 2, 0.02 refused a 1", "overlap"),
        (FIRST + "0.01 write b 2, 0.02 end a 1", "overlap"),
        (FIRST + LATER + "3 refused a 1, 3.02 refused a 1", "overlap"),
        (FIRST + "1 write b 1", "granted twice"),
        (FIRST + "1 end a 1, 2 write a 1", "granted twice"),
        (LATER + "3 refused a 1", "the fence 1 after 2"),
    ],
)
def test_wrong_turns_are_found(story: str, finding: str) -> None:
    assert finding in _judged(story)


@pytest.mark.parametrize(
    ("story", "kind", "finding"),
    [
        (FIRST + LAST, "kill holder", "no turn began during"),
        (FIRST + LATER, "kill holder", "no turn began after"),
        (FIRST + "1 end a 1, " + LATER + LAST, "kill holder", "in order"),
        (FIRST + LATER + LAST, "pause leader", "no other replica"),
        (FIRST + LATER + "3 lost a 1, " + LAST, "pause holder", "not refused"),
        (FIRST + LATER + LAST, "cut off holder", "no LockLost"),
        (FIRST + LATER + "2.5 lost a 1, " + LAST, "cut off holder", "0.50 s after"),
    ],
)
def test_fault_without_its_effect_is_found(story: str, kind: str, finding: str) -> None:
    assert finding in _judged(story, kind)


def test_two_leaders_in_one_list_are_found() -> None:
    evidence = Evidence(leaders=[(), (1,), (1, 2)])
    assert violations(evidence) == ["two leaders: (1, 2)"]


@pytest.mark.e2e
@pytest.mark.before_release
def test_worker_that_ignores_its_loss_is_found(tmp_path: Path) -> None:
    evidence = faults.run(tmp_path, ["careless"] * 2, ["cut off holder"], seed=1)
    assert any(text.startswith("overlap") for text in violations(evidence))
