"""The circuit breaker of one instance, as the leader runs it. No I/O.

The breaker's state is stored in the catalog. A ``CircuitBreaker`` tracks that record
(``follow``), and decides from the reported calls and the elapsed time which transition
to propose (``next_step``). It may return the same transition again until the catalog
changes. `transitions.py` has the table of all transitions.

The record's *epoch* is the log position of its last transition. Each report names the
epoch in which its calls were picked, and calls of another epoch are ignored. While the
breaker is half open, trial calls are made in *rounds* of ``half_open_timeout_ms``.

1. **A state's timer starts when this leader first sees the record,** on its monotonic
   clock. So a new leader, or a leader that applies a transition late, acts too late
   rather than too early: no breaker is open for less than its ``open_ms``.
2. **In each round, the replicas get one permit for each trial call.** A trial call may
   begin in the first half of the round, and must end in the second half. A replica may
   start the round later than the leader, and the last report takes time to arrive. So
   the leader waits ``LATE_S`` longer before it begins the next round.
3. **Successful trial calls still count in the next round.** Otherwise a single
   unreported call would make the round's successes worthless.
4. **After a failed trial call,** the round's other calls may still be running. The next
   round waits until they have ended, however short ``open_ms`` is.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass

from msgspec.structs import replace

from registry.model import Breaker, BreakerState
from registry.routing.breakers.back_off import ejections_left, open_time_ms
from registry.routing.breakers.transitions import AFTER, Event, Step
from registry.routing.outcomes.counting import fails
from registry.selection.outliers import (
    REPORTED_S,
    Lead,
    Peers,
    excuses_trial,
    reason_to_eject,
)
from registry.selection.sliding_window import SlidingWindow
from registry.state.catalog.causes.cause_texts import BreakerCause, with_first
from registry.state.catalog.commands import Counts
from registry.state.catalog.limits import MAX_CAUSE_LENGTH
from registry.state.catalog.policies.policy import BreakerMode, BreakerSettings

# The leader waits this much beyond the nominal end of a round of trial calls. A replica
# may be late in applying the log entry that begins the round, and the report of the
# round's last call takes time too.
LATE_S = 1.0
# A half-open breaker waits for trial calls in rounds of ``half_open_timeout_ms``. If no
# trial call is made in this many rounds in a row, the breaker closes anyway. The
# callers then apparently do not ask the registry for picks, and so will never make a
# trial call. After an instance's first ejection, one round without a trial call is
# enough, because most faults are short.
UNUSED_ROUNDS = 3
# If a breaker closes although no trial call has tested its instance, the instance is
# *on probation* for this long. Its first call in that time is treated like a trial
# call: a success ends the probation, and a single failure can open the breaker again.
PROBATION_S = 120.0
# Replicas send an instance's successes to the leader only after they have learned that
# one of its calls failed. Those successes arrive within this time of the first failure.
SUCCESSES_S = 0.3

CLOSED, OPEN, HALF_OPEN = BreakerState.CLOSED, BreakerState.OPEN, BreakerState.HALF_OPEN
MONITOR = BreakerState.MONITOR

# For each mode of a policy, the states that a breaker must leave in that mode.
FORBIDDEN = {
    # A breaker in the state MONITOR ignores failures, so it could not eject its
    # instance.
    BreakerMode.ENFORCE: (MONITOR,),
    BreakerMode.MONITOR: (OPEN, HALF_OPEN),
    BreakerMode.DISABLED: (OPEN, HALF_OPEN, MONITOR),
}


@dataclass(slots=True)
class _Trial:
    """The calls that were reported while the breaker is half open."""

    ok: int = 0
    slow: int = 0
    failed: int = 0
    # True if any trial call was made in this round, whatever its result.
    is_used: bool = False


class CircuitBreaker:
    """The circuit breaker of one instance, as the current leader tracks it.

    ``_window`` counts the recent calls, and ``_trial`` counts the trial calls.

    Invariant: both hold only calls that were picked since the breaker's last
    transition, with two exceptions:

    - Trial calls that succeeded in earlier rounds stay in ``_trial``.
    - If a trial call failed, but the breaker closed anyway because the other instances
      did no better, that failure stays in ``_window``.

    While the breaker is half open, ``_window`` holds only the trial calls that failed
    or were slow. The leader uses it to see which callers made those calls, and then
    checks how the same callers do at other instances.
    """

    __slots__ = (
        "_check_passed_s",
        "_first_epoch",
        "_probation_ends_s",
        "_record",
        "_settings",
        "_since_s",
        "_trial",
        "_trials_end_s",
        "_unused_rounds",
        "_window",
    )

    def __init__(
        self, settings: BreakerSettings, record: Breaker | None, now_s: float
    ) -> None:
        """Start with the catalog's record. If no mode is set, ``enforce`` applies."""
        self._settings = settings
        self._record = record
        self._restart(now_s)
        # The breaker's epoch (the log position of its last transition) when this object
        # was created. An earlier leader may have received reports for this epoch that
        # this object never saw.
        self._first_epoch = self.epoch
        # The number of consecutive rounds of trial calls in which no call was made, not
        # counting the current round.
        self._unused_rounds = 0
        # The time by which all trial calls that may be in flight will have ended.
        self._trials_end_s = -math.inf
        if record is not None and record.state is OPEN and record.limit_ms:
            # The breaker reopened after a failed trial call under an earlier leader.
            # Other trial calls of that round may still be running.
            self._trials_end_s = now_s + self._round_s

    def _restart(self, now_s: float) -> None:
        self._since_s = now_s
        self._window = SlidingWindow(self._settings.window)
        self._trial = _Trial()
        self._probation_ends_s = -math.inf
        # The time at which a health check passed while the breaker was open. Such a
        # check ends the back-off early. None if no check has passed.
        self._check_passed_s: float | None = None

    @property
    def state(self) -> BreakerState:
        return CLOSED if self._record is None else self._record.state

    @property
    def epoch(self) -> int:
        """The log position of the breaker's last transition; 0 if it has had none."""
        return 0 if self._record is None else self._record.epoch

    @property
    def is_blank(self) -> bool:
        """Whether this object can be dropped without losing anything."""
        if self.state is not CLOSED or not self._window.is_empty:
            return False
        return self._record is None or self._record.ejections == 0

    @property
    def settings(self) -> BreakerSettings:
        return self._settings

    @property
    def window(self) -> SlidingWindow:
        return self._window

    def follow(self, record: Breaker | None, now_s: float) -> bool:
        """Adopt the catalog's breaker record. Return True if it is a new transition."""
        if self.epoch == (0 if record is None else record.epoch):
            return False
        before, trial, window = self.state, self._trial, self._window
        if before is HALF_OPEN:
            self._trials_end_s = self._since_s + self._round_s
        self._record = record
        self._restart(now_s)
        if before is HALF_OPEN and self.state is HALF_OPEN:
            self._unused_rounds = 0 if trial.is_used else self._unused_rounds + 1
            self._trial.ok, self._trial.slow = trial.ok, trial.slow
        else:
            self._unused_rounds = 0
        is_untried = before is HALF_OPEN and not (trial.ok or trial.failed)
        if is_untried and record and record.state is CLOSED and record.ejections:
            self._probation_ends_s = now_s + PROBATION_S
        if trial.failed and self.state is CLOSED and self._mode is BreakerMode.ENFORCE:
            # A trial call failed, but the breaker closed because the other instances do
            # no better. Keep the failure: with an empty window, this instance would
            # look healthy when the others are compared with it.
            self._window = window
        return True

    def change_settings(self, settings: BreakerSettings) -> None:
        """Apply changed settings. If the window's settings differ, empty the window."""
        # Also empty the window when the breaker is disabled, as its old calls would
        # otherwise stay in it.
        is_off = settings.mode is BreakerMode.DISABLED
        if is_off or settings.window != self._settings.window:
            self._window = SlidingWindow(settings.window)
        self._settings = settings

    def hear(self, reporter: str, epoch: int, counts: Counts, now_s: float) -> bool:
        """Count reported calls. Return False if the breaker ignores them.

        ``epoch`` identifies the breaker's last transition at the time of the pick. The
        calls are ignored if the breaker has had another transition since.
        """
        if epoch != self.epoch:
            return False
        if self.state is CLOSED and self._mode is not BreakerMode.DISABLED:
            if self._is_older(counts, now_s):
                counts = replace(counts, are_old=True)
            self._window.add(reporter, counts, now_s)
            if counts.ok:
                self._probation_ends_s = -math.inf
            return True
        if self.state is HALF_OPEN:
            trial = self._trial
            trial.is_used = True
            trial.ok += counts.ok
            trial.slow += counts.slow
            trial.failed += counts.errors + counts.connect_errors
            if fails(counts):
                self._window.add(reporter, counts, now_s)
            return True
        return False

    def _is_older(self, counts: Counts, now_s: float) -> bool:
        """True if these successes probably happened before the current failures.

        A replica holds back its successes until it learns that a call to the instance
        has failed. So old successes can reach the leader just after a streak of
        failures, and would seem to end that streak. They are treated as old if all of
        this holds:

        - They arrive within SUCCESSES_S of the first failure.
        - The streak is long enough to open the breaker.
        - The failures in the streak come from at least two callers.
        """
        window, settings = self._window, self._settings
        if fails(counts) or window.row_source or now_s > window.first_s + SUCCESSES_S:
            return False
        return (
            0 < settings.consecutive_errors <= window.consecutive
            or 0 < settings.consecutive_connect_errors <= window.consecutive_connect
        )

    def check_passed(self, now_s: float) -> None:
        """End the back-off of an open breaker early, as a health check has passed.

        The breaker still stays open for at least the policy's ``open_ms``.
        """
        if self.state is not OPEN or not self._settings.half_open_on_check:
            return
        if self._check_passed_s is None and now_s >= self._shortest_end_s:
            self._check_passed_s = now_s

    def due_s(self) -> float | None:
        """Return when ``next_step`` must be called again if no reports arrive."""
        if self._is_forbidden or self._trial_result() is not None:
            return self._since_s
        if self.state is CLOSED:
            # Check again when the window becomes empty, as this object can then be
            # dropped.
            return self._window.ends_s()
        if self._check_passed_s is not None:
            return self._check_passed_s
        return self._end_s

    def next_step(
        self,
        now_s: float,
        random: Callable[[], float],
        *,
        needs_trial: bool = False,
        peers: Peers = tuple,
        lead: Lead | None = None,
    ) -> Step | None:
        """Return the transition to propose now, if any.

        ``random`` returns a uniform number in [0, 1). If ``needs_trial`` is True, a
        round in which no trial call was made leads to another round, instead of closing
        the breaker. ``peers`` returns the other instances to compare with. ``lead`` is
        set only if the instance is its service's elected leader; see
        ``selection.outliers``.
        """
        if self.state is CLOSED:
            found = self._tripped(now_s, peers, lead)
        else:
            found = self._event(now_s)
        if found is None:
            return None
        event, cause = found
        if event is Event.UNUSED and needs_trial:
            event, cause = Event.OVER, BreakerCause.UNTRIED.value
        elif event is Event.FAILED and self._is_excused(peers):
            event, cause = Event.CLEARED, BreakerCause.CLEARED.value
        before, after = self.state, AFTER[self.state, event]
        record, settings = self._record, self._settings
        ejections = 0 if record is None else record.ejections
        open_ms = 0 if record is None else record.open_ms
        if after in (OPEN, MONITOR):
            if before is CLOSED and now_s >= self._probation_ends_s:
                # The longer the breaker has stayed closed, the more of its earlier
                # ejections are forgiven. Count the closed time only up to the start of
                # the current failures, because the instance has not worked since then.
                window = self._window
                began_s = window.row_began_s if window.consecutive else now_s
                closed_s = max(began_s, now_s - REPORTED_S) - self._since_s
                ejections = ejections_left(ejections, open_ms, closed_s)
            open_ms = open_time_ms(settings, ejections, random)
            ejections += 1
        permits = limit_ms = 0
        if after is HALF_OPEN:
            permits = settings.half_open_permits
            limit_ms = settings.half_open_timeout_ms
        elif before is HALF_OPEN and after is OPEN and record is not None:
            limit_ms = record.limit_ms
        if record is not None and before is not CLOSED and after is not CLOSED:
            cause = with_first(cause, record.cause)
        cause = cause[:MAX_CAUSE_LENGTH]
        return Step(event, before, after, cause, ejections, open_ms, permits, limit_ms)

    @property
    def _round_s(self) -> float:
        """The time that a round of trial calls takes, including its last reports.

        The length comes from the catalog's record, as the policy may have changed since
        the round began.
        """
        return (0 if self._record is None else self._record.limit_ms) / 1_000 + LATE_S

    @property
    def _mode(self) -> BreakerMode:
        return self._settings.mode or BreakerMode.ENFORCE

    @property
    def _is_forbidden(self) -> bool:
        """Whether the breaker's present state is forbidden in the policy's mode."""
        return self.state in FORBIDDEN[self._mode]

    @property
    def _end_s(self) -> float | None:
        """When the breaker's current state times out; None if it has no time limit."""
        record = self._record
        if record is None or record.state is CLOSED:
            return None
        if record.state is HALF_OPEN:
            return self._since_s + self._round_s
        if record.state is MONITOR:
            return self._since_s + record.open_ms / 1_000
        if record.state is OPEN:
            return max(self._since_s + record.open_ms / 1_000, self._trials_end_s)
        return self._since_s + record.limit_ms / 1_000 if record.limit_ms else None

    @property
    def _shortest_end_s(self) -> float:
        """The earliest time at which an open breaker may become half open."""
        open_s = self._settings.open_ms / 1_000
        return max(self._since_s + open_s, self._trials_end_s)

    def _event(self, now_s: float) -> tuple[Event, str] | None:
        """Return the event that ends the current state, and its cause; else None."""
        if self._is_forbidden:
            return Event.SWITCHED_OFF, BreakerCause.MODE.format(mode=self._mode.value)
        result = self._trial_result()
        if result is not None:
            return result
        end_s = self._end_s
        after_s = now_s - self._since_s
        if end_s is not None and now_s >= end_s:
            return self._over(after_s)
        if self._check_passed_s is not None and now_s >= self._check_passed_s:
            return Event.CHECKED, BreakerCause.CHECK_PASSED.format(after_s=after_s)
        return None

    def _is_excused(self, peers: Peers) -> bool:
        return excuses_trial(
            self._settings,
            peers(),
            is_slow=not self._trial.failed,
            is_unreachable=self._window.consecutive_connect > 0,
        )

    def _tripped(
        self, now_s: float, peers: Peers, lead: Lead | None
    ) -> tuple[Event, str] | None:
        if self._mode is BreakerMode.DISABLED:
            return None
        # If the breaker has recently closed without a trial call, the instance is on
        # probation (see PROBATION_S). A single failure should then reach the threshold
        # for an ejection. So add ``consecutive_errors`` failures to the real ones.
        is_failing = self._window.consecutive and now_s < self._probation_ends_s
        before = self._settings.consecutive_errors if is_failing else 0
        cause = reason_to_eject(
            self._settings, self._window, now_s, peers, overdue=before, lead=lead
        )
        if cause is None:
            return None
        only_monitors = self._mode is BreakerMode.MONITOR
        return Event.WATCHED if only_monitors else Event.TRIPPED, cause

    def _trial_result(self) -> tuple[Event, str] | None:
        """Return the event and cause if the trial calls have passed or failed.

        Returns None while the result is undecided.
        """
        trial, settings = self._trial, self._settings
        if self.state is not HALF_OPEN:
            return None
        if trial.failed:
            calls = trial.failed + trial.ok
            cause = BreakerCause.TRIALS_FAILED.format(count=trial.failed, calls=calls)
            return Event.FAILED, cause
        if trial.ok < max(1, settings.half_open_successes):
            return None
        limit = settings.slow_rate_pct
        if limit and trial.slow * 100 >= limit * trial.ok:
            share = trial.slow * 100 // trial.ok
            cause = BreakerCause.TRIALS_SLOW.format(
                rate=share, calls=trial.ok, limit=limit
            )
            return Event.FAILED, cause
        return Event.PASSED, BreakerCause.TRIALS_PASSED.format(count=trial.ok)

    def _over(self, after_s: float) -> tuple[Event, str]:
        if self.state is not HALF_OPEN:
            is_limited = self.state not in (OPEN, MONITOR)
            template = BreakerCause.TIME_LIMIT if is_limited else BreakerCause.WAITED
            return Event.OVER, template.format(after_s=after_s)
        trial, needed = self._trial, self._settings.half_open_successes
        if not trial.is_used and self._unused_rounds + 1 >= UNUSED_ROUNDS:
            return Event.UNUSED, BreakerCause.NEVER_TRIED.format(rounds=UNUSED_ROUNDS)
        is_first = self._record and self._record.ejections == 1
        if is_first and not trial.is_used and self.epoch != self._first_epoch:
            return Event.UNUSED, BreakerCause.NOT_TRIED.value
        if not trial.is_used:
            return Event.OVER, BreakerCause.UNTRIED.value
        cause = BreakerCause.TOO_FEW_TRIALS.format(count=trial.ok, needed=needed)
        return Event.OVER, cause
