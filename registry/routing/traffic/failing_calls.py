"""Finds the services whose calls nearly all fail, through no fault of a caller.

The input is *rounds*: the calls of one caller that one replica has counted in about ten
seconds. A *streak* begins with a round in which a caller's calls fail, and lasts while
the calls of any caller keep failing. A streak becomes an outage when all of this holds:

1. Most calls have failed for a minute, with more than a few errors. The calls after
   that minute must fail too. Otherwise a burst of errors could outweigh a few later
   successes.
2. Nearly all calls fail, both in total and for the average caller. This way, a busy
   caller that is broken cannot outweigh a quiet caller that works.
3. A second caller also has errors. If only one caller has errors, the service must
   respond with 5xx or hang, and no other caller may have had successes lately.

Hung and overdue calls may just be hedged calls or long polls. So they keep a streak
going, but cause an outage only if they have replaced the usual successes. Other calls
that the caller gave up on are ignored: they neither cause an outage nor hide it.

The outage ends only when clearly fewer calls fail, so that it does not flap.

If a service hangs, callers without a timeout soon run out of workers, and then make no
more calls. So a service is also down if several overdue calls are still waiting, and no
call succeeds meanwhile.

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

# An outage can begin once the share of failed calls reaches BEGIN_SHARE. It ends when
# that share falls below END_SHARE.
BEGIN_SHARE, END_SHARE = 0.9, 0.7
MIN_DURATION_MS, MIN_ERRORS = 60_000, 10
# Failed calls count as an outage only if they do not seem to be one caller's fault. So
# one of these must hold:
#
# - Apart from the caller with the most errors, the callers have had at least
#   MIN_OTHER_ERRORS errors together.
# - At least MIN_FAULT_SHARE of the errors are clearly the service's fault (5xx
#   responses, hangs and timeouts).
MIN_OTHER_ERRORS, MIN_FAULT_SHARE = 3, 0.25
# A call's report reaches the log within this time, including the delays in the client
# and in the replica.
LAG_MS = 20_000
# A caller is judged by about this many of its latest calls.
SAMPLE_CALLS = 50
# If one caller's calls have worked within this time, errors from just one other caller
# do not count as an outage. The time is long, as the working caller may call rarely.
WORKED_WITHIN_MS = 900_000
# A streak of failures ends after this time without any reported call.
SILENCE_MS = 180_000
JUDGE_EACH_MS = 5_000
# Hung calls cause an outage only if they have taken the place of the usual successes.
# That is assumed if the successes have fallen to FALLEN_SHARE of their usual rate, and
# the hung calls exceed GROWN_FACTOR times their usual rate.
FALLEN_SHARE, GROWN_FACTOR = 0.25, 2
# Overdue calls count as stuck once no call has succeeded for STUCK_MS. If at least
# MIN_STUCK calls are stuck, the service has an outage.
STUCK_MS, MIN_STUCK = 120_000, 3

# One caller's recent batches of counts (*rounds*), oldest first. Each batch is paired
# with its end time.
Rounds = Sequence[tuple[int, CallCounts]]


class _Streak(Struct, gc=False):
    # When the first batch of failing calls in this streak was written.
    first_ms: int
    judged_ms: int
    # The time since which most calls have failed, taking all callers together. A single
    # caller may have been failing long before that.
    failing_ms: int
    # When a call last succeeded, or when the streak began if none has succeeded since.
    passed_ms: int
    # ``bad`` counts the calls that failed or hung, and ``errors`` only those that
    # failed.
    bad: int = 0
    errors: int = 0
    # The last time in this streak when some caller's calls worked; 0 if that never
    # happened.
    worked_ms: int = 0
    # When the outage began; 0 if the streak is not an outage.
    outage_ms: int = 0


class _Wait(Struct, gc=False):
    """The overdue calls of a service since its last success."""

    since_ms: int
    # When a call last became overdue, and when a call was last reported as still
    # waiting.
    overdue_ms: int
    waited_ms: int
    # The sum of the times that the overdue calls have waited.
    total_ms: float = 0.0


class FailingCalls:
    """Tracks each service's streak of failing calls, and its overdue calls.

    ``streaks`` is ordered by the time at which each streak was last judged.
    """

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
        """Return how many overdue calls to a service are waiting, on average.

        A call is overdue if it has waited far longer than usual for its response. The
        average is taken over the time in which calls have been overdue and no call has
        succeeded. The result is 0 until that time has reached ``least_ms``.
        """
        wait = self.waits.get(service)
        if wait is None or _is_over(wait, now_ms):
            return 0
        span_ms = wait.waited_ms - wait.since_ms
        return round(wait.total_ms / span_ms) if span_ms >= least_ms else 0

    def follow_waits(self, at_ms: int, counts: CallCounts, *, has_worked: bool) -> None:
        """Update the record of a service's overdue calls from one batch of counts.

        ``has_worked`` is True if any call to the service is known to have succeeded. In
        that case, a call that became overdue earlier and is merely still waiting does
        not start a new record. Other calls succeed, so that call may just be stuck on a
        dead connection.
        """
        service = counts.key[0]
        if wait := self.waits.get(service):
            # If this batch has a success, start measuring the time without successes
            # from zero again. Also remove the record, unless a call became overdue
            # within the last LAG_MS. Reports can be that late, so the success may have
            # happened before that call became overdue.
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
        """Update a service's streak from one batch of a caller's counts.

        ``callers`` has the recent counts of all callers of the service.
        """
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
    """Decide whether a streak is an outage now. Return False if the streak is over."""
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
        # No call has succeeded for a minute, and calls hang or time out. A caller that
        # is waiting for a response sends no more reports, so the service has looked
        # healthy although it was already failing. Therefore assume that the failures
        # began at the time of the last success.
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
    """True if calls that used to succeed now seem to hang instead.

    That is the case if the last minute had far fewer successes than usual, and far more
    hung calls than usual.
    """
    if usual is None:
        return False
    last = [c for rounds in callers for at, c in rounds if at_ms - at < MIN_DURATION_MS]
    passed = sum([_telling(one) - _bad(one) for one in last])
    hung = sum([hanging(one) + one.timeouts for one in last])
    return passed <= FALLEN_SHARE * usual.passed and hung > GROWN_FACTOR * usual.hung


def _sample(rounds: Rounds, first_ms: int) -> CallCounts:
    """Add up one caller's latest calls, going back no further than ``first_ms``.

    The sum goes back until it has SAMPLE_CALLS calls and also covers LAG_MS. Each
    replica writes its own batches for the caller, so a shorter time could miss the
    batches of some replicas.
    """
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
    """Return the share of bad calls among all callers of a service.

    The share is calculated in two ways: over all calls together, and as the mean of
    each caller's own share. The lower value is returned.
    """
    if not (samples := list(filter(_telling, samples))):
        return 0.0
    total = sum(map(_bad, samples)) / sum(map(_telling, samples))
    return min(total, fmean(map(_share, samples)))


def hanging(counts: CallCounts) -> int:
    """Count the calls that hung or are overdue, without counting a call twice.

    A call may be reported as overdue while it waits, and again as hung when its caller
    gives up. So the result is the larger of the two counts, not their sum. Timeouts are
    subtracted from the overdue calls, because they already count as errors.
    """
    return max(counts.hung, counts.overdue - counts.timeouts)


def _telling(counts: CallCounts) -> int:
    """Count the calls that show whether the service works."""
    return counts.calls - counts.given_up + hanging(counts)


def _bad(counts: CallCounts) -> int:
    return counts.errors + hanging(counts)


def _share(counts: CallCounts) -> float:
    return _bad(counts) / max(1, _telling(counts))
