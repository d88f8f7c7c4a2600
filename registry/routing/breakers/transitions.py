"""The transitions of a circuit breaker, as a table.

The leader's outlier detection causes all transitions except for the three that an
operator requests. docs/reference/routing.md#all-states-of-a-breaker shows the table.
"""

from dataclasses import dataclass
from enum import StrEnum

from registry.model import BreakerState


class Event(StrEnum):
    TRIPPED = "tripped"
    WATCHED = "watched"
    OVER = "over"
    CHECKED = "checked"
    PASSED = "passed"
    FAILED = "failed"
    CLEARED = "cleared"
    UNUSED = "unused"
    SWITCHED_OFF = "switched_off"
    FORCED_OPEN = "forced_open"
    DISABLED = "disabled"
    RESET = "reset"


@dataclass(frozen=True, slots=True)
class BreakerTransition:
    """One row of the table ``TRANSITIONS``."""

    # The state before the transition; None matches any state.
    before: BreakerState | None
    event: Event
    after: BreakerState
    # When the transition happens, in the words of the manual.
    meaning: str


@dataclass(frozen=True, slots=True)
class Step:
    """A transition of one breaker that should be proposed."""

    event: Event
    before: BreakerState
    after: BreakerState
    # The reason as text for operators, of at most MAX_CAUSE_LENGTH characters.
    cause: str
    ejections: int
    open_ms: int
    # Trial calls to share out among all replicas.
    permits: int = 0
    # For a transition to half open: the length of the new round of trial calls. For a
    # transition back to open: the length of the round that failed, as its other trial
    # calls may still be running.
    limit_ms: int = 0


_S = BreakerState
TRANSITIONS = (
    BreakerTransition(_S.CLOSED, Event.TRIPPED, _S.OPEN, "calls fail or are slow"),
    BreakerTransition(
        _S.CLOSED,
        Event.WATCHED,
        _S.MONITOR,
        "calls fail or are slow, in mode `monitor`",
    ),
    BreakerTransition(_S.MONITOR, Event.OVER, _S.CLOSED, "the ejection time is over"),
    BreakerTransition(_S.OPEN, Event.OVER, _S.HALF_OPEN, "the ejection time is over"),
    BreakerTransition(
        _S.OPEN, Event.CHECKED, _S.HALF_OPEN, "a check passed after `open_ms`"
    ),
    BreakerTransition(
        _S.HALF_OPEN, Event.PASSED, _S.CLOSED, "enough trial calls passed"
    ),
    BreakerTransition(
        _S.HALF_OPEN, Event.FAILED, _S.OPEN, "a trial call failed, or too many are slow"
    ),
    BreakerTransition(
        _S.HALF_OPEN,
        Event.CLEARED,
        _S.CLOSED,
        "trial calls failed, but the peers do no better",
    ),
    BreakerTransition(
        _S.HALF_OPEN,
        Event.OVER,
        _S.HALF_OPEN,
        "a round of trial calls ends without a result",
    ),
    BreakerTransition(
        _S.HALF_OPEN,
        Event.UNUSED,
        _S.CLOSED,
        "no trial call for 3 rounds; after a first ejection, for 1 round",
    ),
    BreakerTransition(
        _S.OPEN, Event.SWITCHED_OFF, _S.CLOSED, "the mode forbids this state"
    ),
    BreakerTransition(
        _S.HALF_OPEN, Event.SWITCHED_OFF, _S.CLOSED, "the mode forbids this state"
    ),
    BreakerTransition(
        _S.MONITOR, Event.SWITCHED_OFF, _S.CLOSED, "the mode forbids this state"
    ),
    BreakerTransition(_S.FORCED_OPEN, Event.OVER, _S.CLOSED, "the time limit is over"),
    BreakerTransition(_S.DISABLED, Event.OVER, _S.CLOSED, "the time limit is over"),
    BreakerTransition(None, Event.FORCED_OPEN, _S.FORCED_OPEN, "`force-open`"),
    BreakerTransition(None, Event.DISABLED, _S.DISABLED, "`force-closed`"),
    BreakerTransition(None, Event.RESET, _S.CLOSED, "`reset`"),
)

# The state after an event, for the transitions that the leader decides.
AFTER: dict[tuple[BreakerState, Event], BreakerState] = {
    (transition.before, transition.event): transition.after
    for transition in TRANSITIONS
    if transition.before is not None
}
