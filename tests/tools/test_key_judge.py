"""The judge of keys reaches a verdict on a lock that is tried all through an outage."""

import pytest

from tests.programs.keys.calls import KeyCall
from tests.programs.keys.judge import judge

TRIES = 20
# The contenders' sessions end after the outage.
OVER_S = 50.0


def call(op, at_s, *, result=True, **fields):
    key = "" if op in ("open", "destroy") else "lock"
    return KeyCall("a", op, at_s, at_s + 0.1, result, key, **fields)


def outage(*sessions):
    """Return the calls of contenders whose locks are never answered."""
    calls = []
    for session in sessions:
        calls.append(call("open", 0.0, session=session, ttl_s=3600.0))
        calls += [
            call("lock", at_s, result=None, session=session, value=f"{session}{at_s}")
            for at_s in range(1, TRIES + 1)
        ]
        calls.append(call("destroy", OVER_S, session=session))
    return calls


def verdicts(calls):
    return [violation.text.partition(":")[0] for violation in judge(calls)]


@pytest.mark.parametrize("value", ["", "x1", f"y{TRIES}"])
def test_any_unanswered_lock_may_have_taken_effect_or_none(value):
    read = call("get", OVER_S + 1, value=value)
    assert verdicts([*outage("x", "y", "z"), read]) == []


def test_a_value_that_nobody_wrote_is_found():
    read = call("get", OVER_S + 1, value="other")
    assert verdicts([*outage("x", "y", "z"), read]) == ["NOT LINEARIZABLE"]


def test_an_unanswered_lock_may_come_after_the_unlock():
    calls = [
        call("unlock", 30.0, session="x", value="free"),
        call("open", 0.0, session="y", ttl_s=3600.0),
        call("lock", 40.0, result=False, session="y", value="refused"),
    ]
    assert verdicts([*outage("x"), *calls]) == []
