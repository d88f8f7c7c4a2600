"""Finds the services whose calls nearly all fail, through no fault of a caller. Pure.

A *streak* begins with a round in which a caller's calls fail, and lasts while those of
any caller do. It becomes an outage when all of this holds:

1. Most calls have failed for a minute, with more than a few errors. The calls after
   that minute fail, too, so a burst cannot outweigh a few later calls that work.
2. Nearly all calls fail, and so do those of the average caller. So a busy caller that
   is broken cannot outweigh a quiet one that works.
3. A second caller has errors, too. Otherwise the service must answer with 5xx or
   hang, and no other caller may have worked lately.

Hung and overdue calls may be hedged calls, or long polls. So they keep a streak going,
but cause an outage only if they have taken the place of the successes. Other calls that
were given up are left out, so they neither cause an outage nor hide one.

The outage ends only when clearly fewer calls fail, so that it does not flap.

Callers without a timeout soon have no worker left, and then make no more calls. So a
service is also down if several overdue calls still wait, and none succeeds meanwhile.

All inputs come from the log, so replicas agree, except for a minute after a restart.
"""

from collections import OrderedDict
from collections.abc import Iterable, Sequence
from itertools import islice
from statistics import fmean

from msgspec import Struct
from msgspec.structs import replace

from registry.routing.traffic.usual import Usual
from registry.selection.hung_calls import WAITING_EACH_S
from registry.state.catalog.commands import CallCounts
from registry.state.catalog.limits import MAX_CALLERS, MAX_SETBACKS
from registry.support.bounded_map import BoundedMap

# The shares of failed calls at which an outage begins, and below which it ends.
BEGIN_SHARE, END_SHARE = 0.9, 0.7
MIN_DURATION_MS, MIN_ERRORS = 60_000, 10
# The errors of all callers but the worst, and the share that is the service's fault.
MIN_OTHER_ERRORS, MIN_FAULT_SHARE = 3, 0.25
# A call reaches the log within this time, through its client and any replica.
LAG_MS = 20_000
# A caller is judged by about so many of its last calls.
SAMPLE_CALLS = 50
# A caller that works may call seldom, so it is remembered for this time.
WORKED_WITHIN_MS = 900_000
# A streak ends after this time without a reported call.
SILENCE_MS = 180_000
JUDGE_EACH_MS = 5_000
# Hung calls have taken the place of the successes if these have fallen to this share of
# the usual ones, and the hung calls have grown by this factor.
FALLEN_SHARE, GROWN_FACTOR = 0.25, 2
# Overdue calls are stuck after this time without a success. So many are an outage.
STUCK_MS, MIN_STUCK = 120_000, 3

# The recent rounds of one caller, oldest first, each with the time of its end.
Rounds = Sequence[tuple[int, CallCounts]]


class _Streak(Struct, gc=False):
    # When its first round ended.
    first_ms: int
    judged_ms: int
    # Since when most calls fail. One caller may have been broken long before that.
    failing_ms: int
    # When a call last succeeded, or the streak began.
    passed_ms: int
    # The calls that failed or hung, and those that failed.
    bad: int = 0
    errors: int = 0
    # When the calls of some caller last worked during this streak; 0: never.
    worked_ms: int = 0
    # When the outage began; 0: there is none.
    outage_ms: int = 0


class _Wait(Struct, gc=False):
    """The overdue calls of a service since its last success."""

    since_ms: int
    # When a call last became overdue, and when one last still waited.
    overdue_ms: int
    waited_ms: int
    # The time that they have waited together.
    total_ms: float = 0.0


class FailingCalls:
    """The streaks by service, in the order in which they were last judged."""

    def __init__(self) -> None:
        self.streaks: OrderedDict[str, _Streak] = OrderedDict()
        self.waits = BoundedMap[str, _Wait](MAX_SETBACKS)

    def since_ms(self, service: str, now_ms: int) -> int:
        """Return when the outage of a service began; 0 if it has none."""
        streak = self.streaks.get(service)
        if streak and streak.outage_ms and now_ms - streak.judged_ms < SILENCE_MS:
            return streak.outage_ms
        is_stuck = self.stuck(service, now_ms) >= MIN_STUCK
        return self.waits[service].since_ms if is_stuck else 0

    def stuck(self, service: str, now_ms: int, least_ms: int = STUCK_MS) -> int:
        """Return how many overdue calls wait, on average since the last success.

        It is 0 until they have been overdue for ``least_ms``.
        """
        wait = self.waits.get(service)
        if wait is None or _is_over(wait, now_ms):
            return 0
        span_ms = wait.waited_ms - wait.since_ms
        return round(wait.total_ms / span_ms) if span_ms >= least_ms else 0

    def follow_waits(self, at_ms: int, counts: CallCounts, *, has_worked: bool) -> None:
        """Take one caller's round. ``has_worked``: any success of the service is known.

        A call that waits on a dead connection shows nothing once others have succeeded.
        """
        service = counts.key[0]
        if wait := self.waits.get(service):
            # The report of an earlier success may come after that of an overdue call.
            if has_passed := counts.calls > counts.errors + counts.given_up:
                wait.since_ms, wait.total_ms = at_ms, 0.0
            if _is_over(wait, at_ms) or (
                has_passed and at_ms - wait.overdue_ms > LAG_MS
            ):
                del self.waits[service]
                wait = None
        if counts.overdue or (counts.waiting and not has_worked):
            self.waits.put(
                service,
                wait := wait or _Wait(at_ms - counts.span_ms // 2, at_ms, at_ms),
            )
            wait.overdue_ms = at_ms
        if wait and counts.waiting:
            self.waits.move_to_end(service)
            wait.waited_ms = max(wait.waited_ms, at_ms)
            wait.total_ms += 1_000 * WAITING_EACH_S * counts.waiting

    def expire(self, at_ms: int) -> None:
        """End the streaks of the services that are no longer called."""
        while self.waits and _is_over(next(iter(self.waits.values())), at_ms):
            self.waits.popitem(last=False)
        while self.streaks:
            if abs(at_ms - next(iter(self.streaks.values())).judged_ms) < SILENCE_MS:
                return
            self.streaks.popitem(last=False)

    def add(
        self,
        at_ms: int,
        counts: CallCounts,
        callers: Iterable[Rounds],
        usual: Usual | None,
    ) -> None:
        """Take one caller's round. ``callers`` has all rounds of the same service."""
        service = counts.key[0]
        if not _telling(counts):
            return
        if (streak := self.streaks.get(service)) is None:
            if _share(counts) < END_SHARE or len(self.streaks) >= MAX_SETBACKS:
                return
            streak = self.streaks[service] = _Streak(at_ms, at_ms, at_ms, at_ms)
        streak.bad += _bad(counts)
        streak.errors += counts.errors
        is_due = at_ms >= streak.judged_ms + JUDGE_EACH_MS
        if _bad(counts) < _telling(counts):
            is_due |= at_ms - streak.passed_ms >= MIN_DURATION_MS
            streak.passed_ms = max(streak.passed_ms, at_ms)
        if is_due:
            streak.judged_ms = at_ms
            self.streaks.move_to_end(service)
            if not _judge(streak, [*islice(callers, MAX_CALLERS)], at_ms, usual):
                del self.streaks[service]


def _is_over(wait: _Wait, now_ms: int) -> bool:
    return now_ms - wait.waited_ms > 2 * LAG_MS


def _judge(
    streak: _Streak, callers: list[Rounds], at_ms: int, usual: Usual | None
) -> bool:
    """Begin or end the outage. Return False if the streak is over."""
    samples, late_shares = [], []
    for rounds in callers:
        if (sample := _sample(rounds, streak.first_ms)).calls:
            samples.append(sample)
            last_ms, last = next(one for one in reversed(rounds) if _telling(one[1]))
            if last_ms >= streak.failing_ms + MIN_DURATION_MS:
                late_shares.append(_share(last))
            is_working = max(_share(sample), _share(last)) < END_SHARE
            if is_working and last_ms > streak.first_ms + LAG_MS:
                streak.worked_ms = max(streak.worked_ms, last_ms)
    shares = list(map(_share, samples))
    if max(shares, default=0) < END_SHARE:
        return False
    if _common_share(samples) < END_SHARE:
        streak.failing_ms = at_ms
    hangs = at_ms - streak.passed_ms >= MIN_DURATION_MS
    if hangs and any(one.hung or one.timeouts for one in samples):
        # A caller that waits forever reports no more, and seemed to work until now.
        streak.failing_ms = min(streak.failing_ms, streak.passed_ms)
    if not (hangs := hangs or _have_replaced_successes(callers, at_ms, usual)):
        samples = [replace(one, hung=0, timeouts=0) for one in samples]
    share, errors = _common_share(samples), sum(map(_bad, samples))
    if share < END_SHARE:
        streak.outage_ms = 0
    elif share >= BEGIN_SHARE and late_shares:
        count = streak.bad if hangs else streak.errors
        is_long = fmean(late_shares) >= END_SHARE and count >= MIN_ERRORS
        has_others = errors - max(map(_bad, samples)) >= MIN_OTHER_ERRORS
        faults = sum(one.server_errors + one.hung + one.timeouts for one in samples)
        is_at_fault = faults >= MIN_FAULT_SHARE * errors
        has_worked = at_ms - streak.worked_ms < WORKED_WITHIN_MS
        if is_long and (has_others or (is_at_fault and not has_worked)):
            began_ms = max(streak.first_ms, min(streak.worked_ms, streak.failing_ms))
            streak.outage_ms = streak.outage_ms or began_ms
    return True


def _have_replaced_successes(
    callers: list[Rounds], at_ms: int, usual: Usual | None
) -> bool:
    """Compare the last minute's hung calls and successes with the usual ones."""
    if usual is None:
        return False
    last = [c for rounds in callers for at, c in rounds if at_ms - at < MIN_DURATION_MS]
    passed = sum([_telling(one) - _bad(one) for one in last])
    hung = sum([hanging(one) + one.timeouts for one in last])
    return passed <= FALLEN_SHARE * usual.passed and hung > GROWN_FACTOR * usual.hung


def _sample(rounds: Rounds, first_ms: int) -> CallCounts:
    """Sum up the last calls of a caller, with a round of each replica."""
    last_ms, last = rounds[-1]
    sample = CallCounts(last.key)
    for at_ms, counts in reversed(rounds):
        if sample.calls >= SAMPLE_CALLS and at_ms <= last_ms - LAG_MS:
            break
        if at_ms >= first_ms:
            sample.calls += _telling(counts)
            sample.given_up = sample.hung = sample.hung + hanging(counts)
            sample.timeouts += counts.timeouts
            sample.errors += counts.errors
            sample.server_errors += counts.server_errors
    return sample


def _common_share(samples: list[CallCounts]) -> float:
    """Return the share of bad calls in total or by caller, whichever is smaller."""
    if not (samples := list(filter(_telling, samples))):
        return 0.0
    total = sum(map(_bad, samples)) / sum(map(_telling, samples))
    return min(total, fmean(map(_share, samples)))


def hanging(counts: CallCounts) -> int:
    """Count the hung and overdue calls. One that is both, or times out, counts once."""
    return max(counts.hung, counts.overdue - counts.timeouts)


def _telling(counts: CallCounts) -> int:
    """Count the calls that show whether the service works."""
    return counts.calls - counts.given_up + hanging(counts)


def _bad(counts: CallCounts) -> int:
    return counts.errors + hanging(counts)


def _share(counts: CallCounts) -> float:
    return _bad(counts) / max(1, _telling(counts))
