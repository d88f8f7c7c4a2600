"""Judges one check: what a probe's result means, and when the next probe is due.

This module does no I/O. The catalog is the source of truth for the status (``follow``).
A judgement only says what should be proposed, and repeats that advice after each probe
until the catalog shows the new status. So a lost proposal needs no special handling.

    starting, healthy --`failures` failed in a row--> SUSPECT (second opinion)
    unhealthy --failed, every 300 s--> SUSPECT: the other replicas may reach it
    starting, unhealthy, expired --`successes` passed--> PASS
    unhealthy and flapping --passed--> HOLD, until passed for a whole interval --> PASS

Time from the start of one probe to the start of the next:

    new registration             1 s until the first success, for at most a minute
    new container                1 s while it may still start
    healthy, but unreachable     1 s until `failures` is reached: such probes end fast
    any other failure or pass    the interval
    unhealthy                    1, 2, 4 ... s up to the interval
    fewer than `successes`       1 s after each pass
    passed, held as flapping     1, 1, 2, 4 ... s

A strict check (``Plan.is_strict``) gets none of these shorter delays, and is never held
as flapping, because its client has asked for an exact interval and thresholds. Such a
check is probed sooner only when a status change failed to commit.

`failures` and `successes` are the check's thresholds. Once `failures` is reached, the
normal interval applies again. Otherwise an instance that only the leader cannot reach
would be probed every second.

If the lease would end before the next probe, the other replicas are asked before
`failures` is reached, because their passed probes may be the only way to renew the
lease. This happens when thousands of targets hang at once.

An inconclusive probe does not count, and is repeated after at most 10 s. If the
registry was merely stalled, the probe is repeated after only 1 s. That matters while
thousands of targets hang, since every short stall then spoils some of their probes.
"""

import math
from enum import Enum
from typing import Protocol

import msgspec

from registry.health.leases.check_plan import Plan
from registry.model import Status
from registry.state.catalog.causes import cause_texts

SOON_S = 1.0
# A new registration is probed every SOON_S for at most this long.
WARM_S = 60.0
INCONCLUSIVE_RETRY_S = 10.0
# How long the other replicas usually take to give a second opinion, not counting the
# timeout of their probes. ``check_plan.OPINIONS_S`` is a separate allowance for the
# same step, which is used to calculate the length of a lease.
ANSWERED_S = 2.0
# How often the other replicas are asked about an unhealthy instance. The instance may
# have recovered, with only the leader unable to reach it.
ASKED_AGAIN_S = 300.0
# How often the other replicas are asked about a container that may still be starting.
ASKED_AT_START_S = 30.0
FLAPPING_CHANGES = 5
FLAPPING_INTERVALS = 5
_REMEMBERED_CHANGES = 16


class Result(Protocol):
    """The fields of ``ports.ProbeResult`` that a judgement needs."""

    @property
    def passed(self) -> bool: ...

    @property
    def cause(self) -> str: ...

    @property
    def is_unreachable(self) -> bool: ...

    @property
    def is_inconclusive(self) -> bool: ...

    @property
    def stood_still(self) -> bool: ...


class ProbeAction(Enum):
    """What to do after a probe."""

    NOTHING = "nothing"
    # Too many failures in a row. Mark the instance unhealthy if the other replicas
    # agree.
    SUSPECT = "suspect"
    # Mark the instance healthy.
    PASS = "pass"
    # Keep the instance unhealthy, with flapping as the cause.
    HOLD = "hold"


class Step(msgspec.Struct, frozen=True, gc=False):
    """The action to take after a probe, and the delay until the next probe."""

    action: ProbeAction
    # The cause to store with the new status; empty if the action is NOTHING.
    cause: str
    # The time from the start of this probe to the start of the next.
    delay_s: float
    # True for a new registration's first success. The calling code then randomizes the
    # delay, to spread the probes in time.
    is_first: bool = False


class Judgement(msgspec.Struct, gc=False, eq=False):
    """The current leader's state for judging one check.

    ``failures`` and ``passes`` count consecutive results, so at least one of them is 0.
    """

    _plan: Plan
    status: Status
    # When this leader took over the check from a former leader. Such a check is probed
    # at its normal interval from the start. The value is infinity for a check that was
    # registered under this leader.
    begun_s: float = math.inf
    is_expired: bool = False
    # Until this time, failed probes do not make a starting instance unhealthy.
    starts_until_s: float = 0.0
    failures: int = 0
    passes: int = 0
    _ask_after: int = 0
    _asked_s: float = -math.inf
    # When the last probe ended.
    _seen_s: float | None = None
    # When the instance was last known to be alive, because a probe passed here or on
    # the other replicas. Initially this is the time at which the former leader last
    # renewed the lease.
    _life_s: float = 0.0
    _changes_s: tuple[float, ...] = ()
    _passing_since_s: float | None = None
    # Until this time, a new registration is probed every ``soon_s``.
    _warm_until_s: float = -math.inf
    # The number of failed probes since the check turned unhealthy. This is the exponent
    # of the back-off.
    _backoff: int = 0

    def __post_init__(self) -> None:
        plan = self._plan
        self._ask_after = plan.failures
        # The instance was alive when the former leader last renewed its lease, so
        # estimate that time. The estimate is cautious: the real renewal was usually at
        # this time or later.
        self._life_s = self.begun_s - max(plan.lease_s / 3, plan.interval_s)
        self._backoff = math.ceil(math.log2(plan.interval_s / self.soon_s))

    @classmethod
    def of_new(
        cls,
        plan: Plan,
        status: Status,
        *,
        now_s: float,
        former: Judgement | None = None,
    ) -> Judgement:
        """Start judging a new registration.

        From the ``former`` judgement, it inherits only the history of flapping.
        """
        judgement = cls(plan, status)
        judgement._warm_until_s = now_s + min(plan.interval_s, WARM_S)
        judgement._backoff = 0
        judgement._life_s = now_s
        if former is not None:
            judgement._changes_s = former._changes_s
            if former.status is not status:
                judgement._note_change(now_s)
            if judgement._recent_changes(now_s) >= FLAPPING_CHANGES:
                # The instance is flapping, so one failure is enough to suspect it.
                judgement.failures = plan.failures - 1
        return judgement

    def follow(self, status: Status, *, is_expired: bool, now_s: float) -> bool:
        """Adopt the catalog's status. Return True if it has just become unhealthy."""
        self.is_expired = is_expired
        if status is self.status:
            return False
        self.status = status
        self.failures = self.passes = self._backoff = 0
        self._ask_after = self._plan.failures
        self._passing_since_s = None
        self._note_change(now_s)
        if status is Status.UNHEALTHY:
            self._asked_s = now_s
        return status is Status.UNHEALTHY

    def observe(self, result: Result, now_s: float) -> Step:
        """Count a result. Return what to do, and when to probe again."""
        plan = self._plan
        gap_s = now_s - self._seen_s if self._seen_s is not None else 0.0
        self._seen_s = now_s
        if result.passed:
            self._life_s = now_s
            return self._passed(now_s)
        ends_s = self._life_s + plan.lease_s
        answered_s = now_s + max(gap_s, plan.interval_s) + plan.timeout_s + ANSWERED_S
        is_ending = plan.lease_s > 0 and answered_s > ends_s
        if result.is_inconclusive:
            return self._unknown(result, is_ending=is_ending)
        return self._failed(result, now_s, is_ending=is_ending)

    def passed_again(self, at_s: float) -> None:
        """Like ``observe``, for one more pass of a healthy check."""
        self._seen_s = self._life_s = at_s
        self.passes += 1

    def last_renewed(self, at_s: float) -> None:
        """Correct our guess of when the lease was last renewed, if ``at_s`` is earlier.

        The guess can be too recent if the check was already failing under the former
        leader, whose probes then did not renew the lease.
        """
        self._life_s = min(self._life_s, at_s)

    def others_disagreed(self, now_s: float) -> None:
        """Record that the other replicas reached the instance.

        They are asked again after another full series of failed probes. If the lease
        would end before that, they are asked earlier, since their answer is what renews
        the lease.
        """
        self._ask_after = self.failures + self._plan.failures
        self._asked_s = self._life_s = now_s

    def may_still_start(self, now_s: float) -> bool:
        """True if the check has never passed, and is still in its startup period."""
        return self.status is Status.STARTING and now_s < self.starts_until_s

    def silence_s(self, now_s: float) -> float:
        """Return the time since the instance was last known to be alive."""
        return max(0.0, now_s - self._life_s)

    @property
    def is_ailing(self) -> bool:
        """True if the next probe is likely to take its whole timeout."""
        is_untried = self._warm_until_s > -math.inf
        return self.status is Status.UNHEALTHY or self.failures > 0 or is_untried

    @property
    def must_wait(self) -> bool:
        """True if a strict check needs more results before its status may change.

        A strict check has an exact interval and thresholds: see ``Plan.is_strict``.
        """
        plan, status = self._plan, self.status
        if not plan.is_strict:
            return False
        if self.failures:
            return self.failures < plan.failures or status is Status.UNHEALTHY
        is_listed = status is Status.HEALTHY and not self.is_expired
        return self.passes < plan.successes or is_listed

    @property
    def soon_s(self) -> float:
        """The short delay for quick retries. A strict check keeps its interval."""
        plan = self._plan
        return plan.interval_s if plan.is_strict else min(SOON_S, plan.interval_s)

    def _passed(self, now_s: float) -> Step:
        interval_s = self._plan.interval_s
        self.failures = self._backoff = 0
        self.passes += 1
        self._ask_after = self._plan.failures
        is_first = self._warm_until_s > -math.inf
        self._warm_until_s = -math.inf
        if self._passing_since_s is None:
            self._passing_since_s = now_s
        if self.status is Status.HEALTHY and not self.is_expired:
            return Step(ProbeAction.NOTHING, "", interval_s, is_first)
        if self.passes < self._plan.successes:
            return Step(ProbeAction.NOTHING, "", self.soon_s)
        passing_s = now_s - self._passing_since_s
        changes = self._recent_changes(now_s)
        if (
            self.status is not Status.UNHEALTHY
            or changes < FLAPPING_CHANGES
            or passing_s >= interval_s
        ):
            cause = cause_texts.CHECK_PASSED
            return Step(ProbeAction.PASS, cause, interval_s, is_first)
        cause = cause_texts.flapping(
            changes, FLAPPING_INTERVALS * interval_s, interval_s
        )
        delay_s = max(self.soon_s, min(passing_s, interval_s - passing_s))
        return Step(ProbeAction.HOLD, cause, delay_s)

    def _unknown(self, result: Result, *, is_ending: bool) -> Step:
        delay_s = min(INCONCLUSIVE_RETRY_S, self._plan.interval_s)
        if result.stood_still and self.status is not Status.UNHEALTHY:
            delay_s = min(delay_s, self.soon_s)
        if self.status is Status.UNHEALTHY or not is_ending:
            return Step(ProbeAction.NOTHING, "", delay_s)
        cause = cause_texts.check_failed_elsewhere(result.cause)
        return Step(ProbeAction.SUSPECT, cause, delay_s)

    def _failed(self, result: Result, now_s: float, *, is_ending: bool) -> Step:
        plan = self._plan
        self.passes = 0
        self._passing_since_s = None
        self.failures += 1
        is_warm = now_s < self._warm_until_s
        if self.status is Status.UNHEALTHY:
            self._backoff = min(self._backoff + (not is_warm), 20)
            delay_s = min(plan.interval_s, self.soon_s * 2**self._backoff)
            if now_s < self._asked_s + ASKED_AGAIN_S:
                return Step(ProbeAction.NOTHING, "", delay_s)
            self._asked_s = now_s
            cause = cause_texts.check_failed(result.cause)
            return Step(ProbeAction.SUSPECT, cause, delay_s)
        is_enough = self.failures >= plan.failures
        is_quick = is_warm or (result.is_unreachable and not is_enough)
        if self.may_still_start(now_s):
            if not is_enough or now_s < self._asked_s + ASKED_AT_START_S:
                return Step(ProbeAction.NOTHING, "", self.soon_s)
            self._asked_s, is_quick = now_s, True
        delay_s = self.soon_s if is_quick else plan.interval_s
        if not is_ending and not (is_enough and self._should_ask_others(now_s)):
            return Step(ProbeAction.NOTHING, "", delay_s)
        failures = min(self.failures, plan.failures)
        cause = cause_texts.check_failed_often(result.cause, failures, plan.failures)
        return Step(ProbeAction.SUSPECT, cause, delay_s)

    def _should_ask_others(self, now_s: float) -> bool:
        plan = self._plan
        if self.failures >= self._ask_after:
            return True
        next_s = now_s + plan.interval_s
        return plan.lease_s > 0 and next_s > self._asked_s + plan.lease_s / 3

    def _note_change(self, now_s: float) -> None:
        self._changes_s = (*self._changes_s, now_s)[-_REMEMBERED_CHANGES:]

    def _recent_changes(self, now_s: float) -> int:
        if self._plan.is_strict:
            return 0
        since_s = now_s - FLAPPING_INTERVALS * self._plan.interval_s
        return sum(1 for change_s in self._changes_s if change_s >= since_s)
