"""Decides the next action of a stepwise release. Does no I/O.

1. The state of the release is in the registry. Each decision follows from the latest
   response, so a lost response or a killed command needs no repair.
2. This command controls the release as long as the canary has the share that we saw
   last, or the share that we requested. Any other share must have been set by a person,
   and makes the command exit.
3. A step passes once it has lasted ``every_s`` and the canary's verdict is good.
4. Only time in which the registry responds counts toward the canary's timeouts.
5. A decision to roll back is final.
6. With ``wait_s``, a share is raised only once the canary has enough instances for it.
   Until it has enough instances for the first step, the canary gets the minimum share.
   We must set this share instead of just waiting, for two reasons. Without a traffic
   split, each canary instance would get as many calls as any other instance. Also, if
   an earlier rollback has unlisted the version, it would stay unlisted.
"""

import shlex
from dataclasses import dataclass
from enum import Enum, auto
from math import ceil
from typing import NamedTuple

from registry.commands.change.canary.ejections import EjectionWatch, unlisted_by
from registry.state.catalog.policies.policy_history import ReleasePhase
from registry.wire.traffic import (
    MAX_CRASH_WAIT_S,
    MIN_PCT,
    Canary,
    ServiceTraffic,
    VersionTraffic,
    VersionVerdict,
)

# The poll interval. Polling faster would not help, as the replicas write a release's
# call counts only this often.
LOOK_S = 2.0
# If more than GAP_S passes between two responses, we assume that the registry was
# interrupted. During an interruption, the replicas cannot write their call counts. So
# we treat the traffic metrics as incomplete for SETTLE_S after the interruption.
GAP_S, SETTLE_S = 5.0, 5.0
# A release is rolled back if we cannot watch or advance it for this long.
MAX_SILENCE_S = 300.0
# How long a failing rollback is retried.
ROLLBACK_S = 60.0
MIN_TIMEOUT_S = 60.0
# How many calls the manual recommends for a verdict on a version. If a version has had
# this many calls and still has no verdict, we print "undecided", because "too few
# calls" would be misleading.
ENOUGH_CALLS = 300
HOW_TO_REPORT = (
    "callers must use `registry proxy`, Envoy with a file from `registry envoy-config`"
    " or the Python library, or send POST /report"
)


class RolloutAction(Enum):
    """What the loop that runs the release must do next."""

    WAIT = auto()
    SHARE = auto()
    PROMOTE = auto()
    ROLL_BACK = auto()


class End(Enum):
    """How a release has ended. The JSON output uses the lower-case names as codes."""

    PROMOTED = auto()
    ROLLED_BACK = auto()
    # Somebody else has changed the split.
    TAKEN_OVER = auto()
    NOT_BEGUN = auto()
    NOT_ROLLED_BACK = auto()


class Decision(NamedTuple):
    """What to do next, and why.

    ``pct`` is the share to set. For WAIT, it is the share that will be set once the
    version has enough instances.
    """

    what: RolloutAction | End
    reason: str = ""
    pct: float = 0.0


@dataclass(frozen=True, slots=True)
class Schedule:
    """The steps of a release: its rising shares, and each step's time limits."""

    version: str
    steps: tuple[float, ...]
    every_s: float
    timeout_s: float
    # How long each step waits until the new version has enough instances for the step's
    # share of the calls (--wait-for-instances). With 0, steps do not wait.
    wait_s: float = 0.0

    @property
    def poll_s(self) -> float:
        """The time between two polls."""
        return min(LOOK_S, self.every_s / 4)


def default_timeout_s(every_s: float) -> float:
    """Return a step's timeout if --timeout is not given."""
    return max(2 * every_s, MIN_TIMEOUT_S)


def instances_needed(version: str, pct: float, *answers: ServiceTraffic) -> int:
    """Return how many instances a version needs to take ``pct`` percent of the calls.

    Each new instance should get no more load than an old instance had. We use the
    highest number of old instances that any response in ``answers`` shows, because old
    instances may be stopped during a release.
    """
    counts = []
    for traffic in answers:
        old = (v for v in traffic.versions if v.share_pct and v.version != version)
        counts.append(sum(one.listed for one in old))
        if traffic.canary and traffic.canary.version == version:
            counts.append(traffic.canary.old_instances)
    return ceil(round(max(counts) * pct / 100, 6))


class Rollout:
    """The state of one run of `canary --steps`. Times are from a monotonic clock."""

    def __init__(self, schedule: Schedule, first: ServiceTraffic, now_s: float) -> None:
        """Start from ``first``, the registry's first response about the service.

        The calling code must also pass ``first`` to ``decide``.
        """
        self._schedule, self._first = schedule, first
        canary = self._own(first)
        # The share of the present step; 0 until the release has begun.
        self.pct = canary.pct if canary and _is_running(canary) else 0.0
        # The share that we last requested. The request may or may not have taken
        # effect. 100 means promotion.
        self.asked_pct = 0.0
        self._step_before = canary.step if canary else None
        self._has_come_up = self.pct > schedule.steps[0]
        # Two durations within the current step:
        #
        # - ``_up_at_s``: from the start of the step until the canary was first listed.
        # - ``_watched_s``: how long we have watched the canary since it was first
        #   listed. Time in which the registry did not respond is not counted.
        self._up_at_s = self._watched_s = 0.0
        # How long the next step has waited for instances, not counting the time in
        # which the registry did not respond. None if the step is not waiting.
        self._waited_s: float | None = None
        self._answered_s = self._settled_s = self._in_control_s = now_s
        self._rollback: Decision | None = None
        self._rollback_until_s = 0.0
        self._cut_off = EjectionWatch()

    @property
    def has_given_up(self) -> bool:
        """True once the release is to be rolled back."""
        return self._rollback is not None

    def needed(self, pct: float, traffic: ServiceTraffic) -> int:
        """Return how many instances the version needs for this share of the calls."""
        return instances_needed(self._schedule.version, pct, self._first, traffic)

    def give_up(self, reason: str, now_s: float) -> Decision:
        """Decide to roll back. If this is called again, the first reason is kept."""
        if self._rollback is None:
            is_touched = self.pct or self.asked_pct
            what = RolloutAction.ROLL_BACK if is_touched else End.NOT_BEGUN
            self._rollback = Decision(what, reason)
            self._rollback_until_s = now_s + ROLLBACK_S
        return self._rollback

    def decide(self, traffic: ServiceTraffic | None, now_s: float) -> Decision:
        """Decide the next action.

        ``traffic`` is the result of a consistent read, or None if the read failed.
        """
        if traffic is not None:
            self._count_time(now_s)
            if (end := self._follow(traffic, now_s)) is not None:
                return end
        if now_s - self._in_control_s > MAX_SILENCE_S:
            silence = duration(MAX_SILENCE_S)
            self.give_up(f"the registry has not answered properly for {silence}", now_s)
        if self._rollback is not None:
            if now_s > self._rollback_until_s:
                return Decision(End.NOT_ROLLED_BACK, self._rollback.reason)
            return self._rollback
        if traffic is None:
            return Decision(RolloutAction.WAIT)
        return self._judge(traffic, now_s)

    def _own(self, traffic: ServiceTraffic) -> Canary | None:
        canary = traffic.canary
        return canary if canary and canary.version == self._schedule.version else None

    def _count_time(self, now_s: float) -> None:
        pause_s, self._answered_s = now_s - self._answered_s, now_s
        if pause_s > GAP_S:
            self._settled_s = now_s + SETTLE_S
        else:
            self._watched_s += pause_s
            if self._waited_s is not None:
                self._waited_s += pause_s

    def _follow(self, traffic: ServiceTraffic, now_s: float) -> Decision | None:
        """Track the current step. Return a final decision if the release is over."""
        canary = self._own(traffic)
        if canary is None:
            if self.pct:
                return Decision(End.TAKEN_OVER, "somebody has replaced the split")
            # There is no canary, but the version may have been promoted already: the
            # leader removes the split some time after a promotion.
            own = traffic.of(self._schedule.version)
            others = (one for one in traffic.versions if one is not own)
            if own.listed and own.share_pct and not any(v.instances for v in others):
                return Decision(End.PROMOTED, "no other version has an instance")
            return None
        if canary.phase == ReleasePhase.PROMOTED:
            if self.asked_pct == 100:
                return Decision(End.PROMOTED)
            is_earlier = canary.step == self._step_before
            reason = "this was done earlier" if is_earlier else "somebody else did this"
            return Decision(End.PROMOTED, reason)
        if canary.phase == ReleasePhase.ROLLED_BACK and self._rollback is not None:
            return Decision(End.ROLLED_BACK, self._rollback.reason)
        if not self.pct and canary.step == self._step_before:
            return None
        if canary.phase == ReleasePhase.ROLLED_BACK:
            return Decision(End.ROLLED_BACK, "somebody else did this")
        if not _is_running(canary) or canary.pct not in (self.pct, self.asked_pct):
            reason = f"somebody has set its share to {canary.pct:g} %"
            return Decision(End.TAKEN_OVER, reason)
        if canary.pct != self.pct:
            self.pct, self._in_control_s = canary.pct, now_s
            self._up_at_s = self._watched_s = 0.0
            if self.pct >= self._schedule.steps[0]:
                self._waited_s = None
        return None

    def _judge(self, traffic: ServiceTraffic, now_s: float) -> Decision:
        schedule, own = self._schedule, traffic.of(self._schedule.version)
        if not self.pct:
            return self._advance(traffic, now_s)
        if own.verdict == VersionVerdict.WORSE:
            reason = f"it does worse than the others: {own.reason}"
            return self.give_up(reason, now_s)
        if self._has_come_up and self._cut_off.is_to_blame(traffic, own, now_s):
            reason = f"{_blocker(traffic, own)}, while the others do fine"
            return self.give_up(f"{reason}; {_advice(traffic, own)}", now_s)
        is_missing = not (own.listed or unlisted_by(traffic, own))
        if is_missing and (self._has_come_up or own.instances == own.remote):
            reason = "none of its instances is listed any more, perhaps after a crash"
            return self.give_up(f"{reason}; {_advice(traffic, own)}", now_s)
        if self.pct < schedule.steps[0]:
            return self._advance(traffic, now_s)
        assert traffic.canary is not None
        age_s = traffic.canary.step_age_seconds or 0.0
        if not (own.listed or self._has_come_up):
            self._up_at_s = age_s
        elif not self._has_come_up:
            self._has_come_up, self._watched_s = True, 0.0
        if now_s < self._settled_s:
            return Decision(RolloutAction.WAIT, "waiting for the latest figures")
        left_s = schedule.every_s - (age_s - self._up_at_s)
        blocker = _blocker(traffic, own)
        if not blocker and left_s <= 0:
            return self._advance(traffic, now_s)
        timeout_s = schedule.timeout_s
        # After a crash the verdict stays "unstable" for a while. Extend the timeout, so
        # that one crash does not fail a good version.
        if own.listed and own.verdict == VersionVerdict.UNSTABLE:
            timeout_s += MAX_CRASH_WAIT_S
        if blocker and self._watched_s >= timeout_s:
            within = f"it could not be judged within {duration(timeout_s)}"
            return self.give_up(f"{within}: {blocker}; {_advice(traffic, own)}", now_s)
        self._in_control_s = now_s
        return Decision(
            RolloutAction.WAIT, blocker or f"good, {duration(left_s)} to go"
        )

    def _advance(self, traffic: ServiceTraffic, now_s: float) -> Decision:
        schedule, own = self._schedule, traffic.of(self._schedule.version)
        pct = next((one for one in schedule.steps if one > self.pct), 100.0)
        if schedule.wait_s and own.listed < (needed := self.needed(pct, traffic)):
            if self.pct or own.instances == own.remote:
                return self._wait_for(shortage(needed, pct, own), pct, now_s)
            pct = MIN_PCT
        self.asked_pct = pct
        what = RolloutAction.PROMOTE if self.asked_pct == 100 else RolloutAction.SHARE
        return Decision(what, pct=self.asked_pct)

    def _wait_for(self, instances: str, pct: float, now_s: float) -> Decision:
        self._waited_s, wait_s = self._waited_s or 0.0, self._schedule.wait_s
        if self._waited_s >= wait_s:
            advice = "start them sooner, or use a longer --wait-for-instances"
            waited = f"it waited {duration(wait_s)} for {instances}"
            return self.give_up(f"{waited}; {advice}", now_s)
        # New instances may change the verdict, so restart the step's timeout.
        self._watched_s, self._in_control_s = 0.0, now_s
        # CI pipelines parse the number after "waiting for", so keep this wording.
        return Decision(RolloutAction.WAIT, f"waiting for {instances}", pct)


def too_little_traffic(schedule: Schedule, pct: float, traffic: ServiceTraffic) -> str:
    """Return a warning if a step may time out for lack of calls, or else ""."""
    rates = (one.traffic.calls_per_second for one in traffic.versions if one.traffic)
    per_s = sum(rates) * pct / 100
    if not 0 < (calls := per_s * schedule.timeout_s) < ENOUGH_CALLS:
        return ""
    return (
        f"a good version may be rolled back: at the last minute's rate, {pct:g} % is"
        f" about {calls:.0f} calls within --timeout. Use larger steps, or --timeout"
        f" {duration(2 * ENOUGH_CALLS / per_s)}"
    )


def shortage(needed: int, pct: float, own: VersionTraffic) -> str:
    """Format a text like "5 instances to take 25 % (2 listed, 1 not listed)"."""
    unlisted = own.instances - own.remote - own.listed
    has = f"{own.listed} listed" + f", {unlisted} not listed" * (unlisted > 0)
    return f"{needed} instance{'s' * (needed != 1)} to take {pct:g} % ({has})"


def _is_running(canary: Canary) -> bool:
    return canary.phase == ReleasePhase.RUNNING and canary.since is not None


def _blocker(traffic: ServiceTraffic, own: VersionTraffic) -> str:
    """Say why a version cannot pass a step; return "" if nothing prevents that."""
    if cause := unlisted_by(traffic, own):
        return f"{cause} have cut off its instances"
    if not own.listed:
        return "none of its instances is listed yet"
    others = [one for one in traffic.versions if one is not own]
    # Without a healthy old version, the registry would refuse to set the next share.
    if any(v.unhealthy for v in others) and not any(v.listed for v in others):
        return "no other version has a healthy instance"
    if not any(one.traffic for one in traffic.versions):
        return "no caller has reported a call in the last minute"
    if own.verdict == VersionVerdict.TOO_FEW_CALLS and own.calls >= ENOUGH_CALLS:
        return f"undecided ({own.reason})"
    if own.verdict != VersionVerdict.GOOD:
        return f"{own.verdict.replace('_', ' ')} ({own.reason})"
    return "" if own.traffic else "it has had no call in the last minute"


def _advice(traffic: ServiceTraffic, own: VersionTraffic) -> str:
    if not own.listed or own.verdict == VersionVerdict.UNSTABLE:
        return f"`registry why {shlex.quote(traffic.service_name)}` shows the cause"
    if not any(one.traffic for one in traffic.versions):
        return HOW_TO_REPORT
    if own.verdict == VersionVerdict.FAILING or own.errors * 2 >= own.calls > 0:
        return "find out first why so many calls fail"
    if cause := max(unlisted_by(traffic, one) for one in traffic.versions):
        return f"{cause} have cut off the old version; mend it, or use --promote"
    if own.verdict == VersionVerdict.ALONE:
        return "keep the old version running during a release"
    return "use larger steps, or a longer --timeout, unless it already looks worse"


def duration(seconds: float) -> str:
    """Format a duration in the syntax of the options, such as 1m30s."""
    minutes, whole = divmod(max(1, round(seconds)), 60)
    parts = zip((*divmod(minutes, 60), whole), "hms", strict=True)
    return "".join(f"{count}{unit}" for count, unit in parts if count)
