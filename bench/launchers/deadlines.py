"""A result that is right but late: the only failure that gets a second try.

A test notes a missed deadline and goes on, so its other assertions still judge the same
run. If they all hold, the test fails with `MissedDeadline` at its end. What never comes
is not late but wrong: a lost write looks the same to a test that waits for it.
"""

# A machine that stands still for a moment causes this, too.
ELECTION = "the leader's heartbeats came too late, so there was an election"

_missed: list[str] = []


class MissedDeadline(Exception):
    """All results were right, but some came too late."""


def note_missed_deadline(text: str) -> None:
    _missed.append(text)


def expect_within(limit_s: float, took_s: float, what: str) -> None:
    """Note a missed deadline if ``what`` took longer than the limit."""
    if not took_s <= limit_s:
        note_missed_deadline(f"{what} took {took_s:.3f} s; the limit is {limit_s:g} s")


def take_missed_deadlines() -> list[str]:
    """Return and forget all that was noted."""
    missed = _missed.copy()
    _missed.clear()
    return missed
