"""Whether an instance is sick, compared with its peers. Pure.

The leader uses this rule for shared breakers, and each caller for its own calls. The
policy's thresholds make an instance a *suspect*. Two tests can clear it:

1. **Sources.** One reporter's failures in a row do not count while most successes come
   from other reporters. If the instance is sick, they will soon fail, too.
2. **Peers.** If their share of bad calls is 10 % or more, that of the suspect must be
   twice as high, and unlikely by chance. So a broken caller, path or dependency ejects
   no instance. But if one peer works while most fail, the fault is not common to all.

An elected leader has no peers. It is sick only if most of its calls fail. If the next
leader's calls fail, too, that one stays while any succeeds.

Rejected: comparing only windows. Old successes hide a failure that has just begun at
all instances, so each peer also has a share of its latest calls.
"""

from collections.abc import Callable, Iterator, Sequence
from enum import Enum
from math import inf, log
from typing import NamedTuple

from registry.selection.sliding_window import SlidingWindow
from registry.state.catalog.causes.cause_texts import BreakerCause
from registry.state.catalog.policies.policy import BreakerSettings

# Callers of this rule pass a sample of at most so many peers.
MAX_PEERS = 32
# Peers with a smaller share of bad calls are sound.
SOUND_SHARE = 0.1
# With this share at the peers, a sound instance would rarely pass its trial calls.
FAILING_SHARE = 0.35
# What is less likely than 1 in 10,000 is not taken for chance.
SURPRISE = log(10_000)
# A peer may lack failures only because it has had no calls. That is ruled out when the
# chance is below 1 in 100.
IDLE_SURPRISE = log(100)
# Failures are reported sooner than successes, which makes false rows. So a shorter row
# counts only if the suspect's window, too, is twice as bad as those of its peers.
LONG_ROW = 20
# All successes have been reported after this time. The library collects them for 5 s.
REPORTED_S = 8.0
# The latest calls of a peer count for this time, even if its window is shorter.
REMEMBERED_S = 300.0
# Scaled counts may be off by a rounding error.
_ROUNDING = 1e-9


class Peer(NamedTuple):
    """Another instance that takes calls. By default, none of them was bad."""

    # The shares of failed calls: in the window, and among the latest ones.
    failed: tuple[float, float] = (0.0, 0.0)
    # The same for calls that failed or were slow.
    bad: tuple[float, float] = (0.0, 0.0)
    in_a_row: int = 0
    bad_calls: float = 0.0
    is_unreachable: bool = False
    # The time of its last call.
    last_s: float = inf
    # The calls that it gets for each call to the suspect; at most 1.
    load: float = 1.0


# They are looked up only for a suspect.
Peers = Callable[[], Sequence[Peer]]


class Lead(Enum):
    """Whose trouble an elected leader has."""

    OWN = "own"
    # The leader before it was ejected just before, and that has not helped.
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
    """Sum up a peer's calls. ``overdue``: running calls that count as failed."""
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
    """False if thresholds alone decide. A failover may need all instances ejected."""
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
    """Return why an instance is sick, in a few words; None if it is not."""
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
    """True if a failed or slow trial call shows nothing, as the peers do no better."""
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
    """Yield each threshold that is reached. One of 0 is turned off."""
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
    # Both rates must reach the limit. A single broken client can raise the rate of all
    # calls, and the fair rate leaves out most calls of a large client that all pass.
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
    """Forget the failures of the peers that have had no call during a long row."""
    is_long = window.consecutive >= LONG_ROW
    since_s = min(window.row_began_s, window.last_s - REPORTED_S) if is_long else -inf
    return [one if one.last_s >= since_s else Peer(load=one.load) for one in peers]


def _stands_out(one: _Suspicion, failed: float, peers: Sequence[Peer]) -> bool:
    """``failed``: the share of failures in the suspect's whole window."""
    if one.kind is _Threshold.CONNECT_ERRORS:
        return not _are_unreachable(peers)
    is_row, is_slow = one.kind is _Threshold.ERRORS, one.kind is _Threshold.SLOW_RATE
    shares = [peer.bad if is_slow else peer.failed for peer in peers]
    if counts := [n for p in peers if (n := p.in_a_row if is_row else p.bad_calls)]:
        # If a peer gets m bad calls on average, it gets none with the chance e ** -m.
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
    """Return the highest load of a sound peer; 0 if there is none."""
    pairs = zip(peers, shares, strict=True)
    return max((p.load for p, share in pairs if max(share) < SOUND_SHARE), default=0.0)


def _mostly_fails(
    one: _Suspicion, window: SlidingWindow, now_s: float, lead: Lead
) -> bool:
    """Judge an elected leader. Its successes arrive later than its failures."""
    every = window.total(now_s)
    if one.kind is _Threshold.CONNECT_ERRORS and every.calls > every.failures:
        return True
    if lead is Lead.INHERITED and every.calls > every.failures:
        return False
    if one.kind in _ROWS:
        # A short burst does not outweigh the successes before it.
        until_s = now_s if 2 * every.failures > every.calls else window.last_s
        return until_s >= window.row_began_s + REPORTED_S
    is_known = now_s - window.first_s >= REPORTED_S
    return one.kind is _Threshold.FAILURE_RATE and is_known and _exceeds(one, 0.5)


def _usual(shares: Sequence[tuple[float, float]]) -> float:
    """Return the peers' mean share in the window or lately, whichever is larger."""
    return max(map(sum, zip(*shares, strict=True))) / len(shares) if shares else 0.0


def _exceeds(one: _Suspicion, usual: float) -> bool:
    """True if chance cannot explain a share above ``usual``, by Chernoff's bound."""
    if one.share <= usual:
        return False
    pairs = ((one.share, usual), (1 - one.share, 1 - usual))
    return one.calls * sum(q * log(q / p) for q, p in pairs if q > 0) >= SURPRISE
