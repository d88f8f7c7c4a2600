"""Outlier detection: decides whether an instance fails more than its peers.

The leader uses this rule for shared breakers, and each caller uses it for its own
calls. An instance that reaches one of the policy's thresholds is a *suspect*, and the
service's other instances are its *peers*. A suspect is *sick*, and gets ejected, unless
one of two tests clears it:

1. **Sources.** One reporter's consecutive failures do not count while most successes
   come from other reporters. If the instance really is sick, the calls of those other
   reporters will soon fail, too.
2. **Peers.** If the peers' share of bad calls is 10 % or more, the suspect is normally
   cleared. It is sick only if its own share is twice as high, and the difference is
   unlikely to be chance. So a broken caller, path or dependency normally gets no
   instance ejected (``peers`` has an exception for zones). But if one peer works while
   most fail, the fault does not affect all instances, and this test does not clear the
   suspect.

An instance that is its service's elected leader has no peers, and is sick only if most
of its calls fail. If it is ejected and the next elected leader's calls also fail, that
next leader is not ejected as long as any of its calls succeeds.

We rejected comparing only the sliding windows, because old successes would hide a
failure that has just begun at all instances. So the comparison also uses each peer's
share of failures among its latest few calls.
"""

from collections.abc import Callable, Iterator, Sequence
from enum import Enum
from math import inf, log
from typing import NamedTuple

from registry.selection.sliding_window import SlidingWindow
from registry.state.catalog.causes.cause_texts import BreakerCause
from registry.state.catalog.policies.policy import BreakerSettings

# An instance is compared with a sample of at most this many peers.
MAX_PEERS = 32
# A peer is *sound* if its share of bad calls is below this.
SOUND_SHARE = 0.1
# If the peers fail at least this share of their calls, a failed trial call is excused:
# even a healthy instance would rarely pass its trial calls.
FAILING_SHARE = 0.35
# The threshold for ruling out bad luck. An instance's failure rate counts as really
# higher if chance alone would produce it less than once in 10,000 times.
SURPRISE = log(10_000)
# If some peers fail but one has no failures, that peer may work, or it may just have
# had no calls. It is taken to work if the chance of such luck is below 1 in 100.
IDLE_SURPRISE = log(100)
# Failures are reported sooner than successes, so failures can look consecutive when
# they were not. Therefore a streak of fewer than LONG_ROW failures counts only if the
# instance's failure rate, measured over its whole window, is also twice its peers'
# rate.
LONG_ROW = 20
# Every success is reported within this time. The client library batches successes for 5
# s.
REPORTED_S = 8.0
# A peer's latest failures are remembered for this long after its last call, even if
# they have already left its sliding window.
REMEMBERED_S = 300.0
# A tolerance for comparisons. Counts that were multiplied by a factor, as in
# ``fair_total``, may have a small floating-point error.
_ROUNDING = 1e-9


class Peer(NamedTuple):
    """The call statistics of another instance. The defaults mean no bad calls."""

    # The share of failed calls in the window, and among the latest calls.
    failed: tuple[float, float] = (0.0, 0.0)
    # The same two shares, for calls that failed or were slow.
    bad: tuple[float, float] = (0.0, 0.0)
    in_a_row: int = 0
    bad_calls: float = 0.0
    is_unreachable: bool = False
    # The time of the peer's last call.
    last_s: float = inf
    # The number of calls that this peer gets for each call to the suspected instance.
    # It is capped at 1.
    load: float = 1.0


# Returns the peers. It is a function so that they are looked up only once an instance
# has reached a threshold.
Peers = Callable[[], Sequence[Peer]]


class Lead(Enum):
    """Says how to judge the failures of a service's elected leader.

    OWN means that the failures are taken to be this instance's fault. INHERITED means
    that the calls were already failing at the previous leader.
    """

    OWN = "own"
    # The service's previous leader was ejected just before, and the calls still fail.
    INHERITED = "inherited"


class _Threshold(Enum):
    CONNECT_ERRORS = BreakerCause.CONNECT_ERRORS
    ERRORS = BreakerCause.ERRORS
    FAILURE_RATE = BreakerCause.FAILURE_RATE
    SLOW_RATE = BreakerCause.SLOW_RATE


class _Suspicion(NamedTuple):
    kind: _Threshold
    share: float
    calls: float
    limit: int


def peer_of(window: SlidingWindow, now_s: float, overdue: int = 0) -> Peer:
    """Summarize a peer's calls.

    ``overdue`` is the number of its running calls that are overdue. They count as
    failed.
    """
    if now_s - window.last_s > REMEMBERED_S and not overdue:
        return Peer()
    total, in_a_row = window.total(now_s), window.consecutive + overdue
    calls = total.calls or 1
    return Peer(
        (total.failures / calls, 1.0 if in_a_row else window.failed_lately),
        ((total.failures + total.slow) / calls, 1.0 if in_a_row else window.bad_lately),
        in_a_row,
        total.failures + total.slow,
        is_unreachable=window.consecutive_connect > 0,
        last_s=now_s if overdue else window.last_s,
    )


def compares(settings: BreakerSettings) -> bool:
    """True if an instance is compared with its peers before it is ejected.

    Otherwise, reaching a threshold is enough. The comparison is also off if the policy
    allows ejecting all instances, because ejecting them all may be needed to trigger a
    failover.
    """
    may_eject_all = settings.max_ejection_pct == 100 and not settings.min_healthy
    return settings.compare and not may_eject_all


def reason_to_eject(
    settings: BreakerSettings,
    window: SlidingWindow,
    now_s: float,
    peers: Peers = tuple,
    *,
    overdue: int = 0,
    lead: Lead | None = None,
) -> str | None:
    """Return a short reason why an instance must be ejected, or None."""
    for one in _suspicions(settings, window, now_s, overdue):
        if not compares(settings):
            is_sick = True
        elif one.kind in _ROWS and window.is_row_contradicted(now_s):
            is_sick = False
        elif lead:
            is_sick = _mostly_fails(one, window, now_s, lead)
        else:
            total = window.total(now_s)
            failed = (total.failures + overdue) / (total.calls + overdue)
            is_sick = _stands_out(one, failed, _without_idle(peers(), window))
        if is_sick:
            rate, calls = int(100 * one.share + _ROUNDING), int(one.calls + _ROUNDING)
            return one.kind.value.format(
                count=calls, calls=calls, rate=rate, limit=one.limit
            )
    return None


def excuses_trial(
    settings: BreakerSettings,
    peers: Sequence[Peer],
    *,
    is_slow: bool,
    is_unreachable: bool = False,
) -> bool:
    """True if a bad trial call should not count against an ejected instance.

    A failed or slow trial call proves nothing if the service's other instances have the
    same problem.
    """
    if not compares(settings):
        return False
    if is_unreachable:
        return _are_unreachable(peers)
    shares = [one.bad if is_slow else one.failed for one in peers]
    return _working_load(peers, shares) < 0.5 and _usual(shares) >= FAILING_SHARE


_ROWS = (_Threshold.CONNECT_ERRORS, _Threshold.ERRORS)


def _suspicions(
    settings: BreakerSettings, window: SlidingWindow, now_s: float, overdue: int
) -> Iterator[_Suspicion]:
    """Yield each threshold that is reached. A threshold of 0 is disabled."""
    every = window.total(now_s)
    if not (every.failures or every.slow or overdue):
        return
    limit, count = settings.consecutive_connect_errors, window.consecutive_connect
    if 0 < limit <= count:
        yield _Suspicion(_Threshold.CONNECT_ERRORS, 1.0, count, limit)
    limit, count = settings.consecutive_errors, window.consecutive + overdue
    if 0 < limit <= count:
        yield _Suspicion(_Threshold.ERRORS, 1.0, count, limit)
    if every.calls + _ROUNDING < max(1, settings.min_calls):
        return
    # Calculate each rate twice, and use the lower value. The plain rate counts all
    # calls equally, so a single broken client could raise it. The fair rate limits the
    # weight of the busiest client. On its own, it would be too high if that client's
    # calls all succeed.
    fair = window.fair_total(now_s)
    failed = min(every.failures / every.calls, fair.failures / fair.calls)
    slow = min(every.slow / every.calls, fair.slow / fair.calls)
    for cause, share, limit in (
        (_Threshold.FAILURE_RATE, failed, settings.failure_rate_pct),
        (_Threshold.SLOW_RATE, slow, settings.slow_rate_pct),
    ):
        if 0 < limit <= 100 * share + _ROUNDING:
            yield _Suspicion(cause, share, every.calls, limit)


def _without_idle(peers: Sequence[Peer], window: SlidingWindow) -> Sequence[Peer]:
    """Return the peers, with the failures of idle peers cleared.

    The *suspect* is the instance that is being judged. A peer is idle if the suspect
    has had a long streak of failures, and the peer got no call during that streak. The
    old failures of an idle peer no longer excuse the suspect.
    """
    is_long = window.consecutive >= LONG_ROW
    since_s = min(window.row_began_s, window.last_s - REPORTED_S) if is_long else -inf
    return [one if one.last_s >= since_s else Peer(load=one.load) for one in peers]


def _stands_out(one: _Suspicion, failed: float, peers: Sequence[Peer]) -> bool:
    """True if the suspected instance does clearly worse than its peers.

    ``failed`` is the share of failures in that instance's whole window.
    """
    if one.kind is _Threshold.CONNECT_ERRORS:
        return not _are_unreachable(peers)
    is_row, is_slow = one.kind is _Threshold.ERRORS, one.kind is _Threshold.SLOW_RATE
    shares = [peer.bad if is_slow else peer.failed for peer in peers]
    if counts := [n for p in peers if (n := p.in_a_row if is_row else p.bad_calls)]:
        # If some peers have bad calls but one peer works, the fault does not affect all
        # instances, so the suspect is not excused. But the working peer may just have
        # been lucky. ``expected`` is the number of bad calls that it would have had if
        # it were affected. The chance of getting none of them is exp(-expected).
        expected = _working_load(peers, shares) * sum(counts) / len(counts)
        if expected >= IDLE_SURPRISE + log(len(peers)):
            return True
    is_typical = failed * len(peers) < 2 * sum(peer.failed[0] for peer in peers)
    if is_row and is_typical and one.calls < LONG_ROW:
        return False
    usual = _usual(shares)
    return usual < SOUND_SHARE or (one.share >= 2 * usual and _exceeds(one, usual))


def _are_unreachable(peers: Sequence[Peer]) -> bool:
    return bool(peers) and all(peer.is_unreachable for peer in peers)


def _working_load(
    peers: Sequence[Peer], shares: Sequence[tuple[float, float]]
) -> float:
    """Return how many calls the busiest working peer gets, relative to the suspect.

    A peer is working if its share of bad calls is below SOUND_SHARE. The result is that
    peer's ``load``, or 0 if no peer is working.
    """
    pairs = zip(peers, shares, strict=True)
    return max((p.load for p, share in pairs if max(share) < SOUND_SHARE), default=0.0)


def _mostly_fails(
    one: _Suspicion, window: SlidingWindow, now_s: float, lead: Lead
) -> bool:
    """True if a service's elected leader fails enough calls to be ejected.

    In most cases the result is False until REPORTED_S has passed, as successes are
    reported later than failures.
    """
    every = window.total(now_s)
    if one.kind is _Threshold.CONNECT_ERRORS and every.calls > every.failures:
        return True
    if lead is Lead.INHERITED and every.calls > every.failures:
        return False
    if one.kind in _ROWS:
        # Eject once the streak of failures has lasted for REPORTED_S. If most calls in
        # the window have failed, measure the streak until now. Otherwise measure it
        # only until the last report, so that a short burst of failures does not
        # outweigh the successes before it.
        until_s = now_s if 2 * every.failures > every.calls else window.last_s
        return until_s >= window.row_began_s + REPORTED_S
    is_known = now_s - window.first_s >= REPORTED_S
    return one.kind is _Threshold.FAILURE_RATE and is_known and _exceeds(one, 0.5)


def _usual(shares: Sequence[tuple[float, float]]) -> float:
    """Return the peers' mean share of bad calls.

    Each peer has two shares: one for its whole window, and one for its latest calls.
    The mean over all peers is calculated for both, and the larger mean is returned.
    """
    return max(map(sum, zip(*shares, strict=True))) / len(shares) if shares else 0.0


def _exceeds(one: _Suspicion, usual: float) -> bool:
    """True if ``one.share`` exceeds ``usual`` by more than chance can explain.

    The test uses Chernoff's bound.
    """
    if one.share <= usual:
        return False
    pairs = ((one.share, usual), (1 - one.share, 1 - usual))
    return one.calls * sum(q * log(q / p) for q, p in pairs if q > 0) >= SURPRISE
