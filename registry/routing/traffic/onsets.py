"""Remembers when one caller's calls to a service (a *dependency*) began to go bad.

This time is the *onset*: the first bad call, or the last clear rise in the share of bad
calls. So a dependency that has lost a few calls for days gets a new onset when it
really breaks. Rises are found by a cumulative sum of log-likelihood ratios (CUSUM;
Page, 1954), which works at any rate of calls.
"""

from collections import OrderedDict
from math import log

from msgspec import Struct

from registry.state.catalog.commands import CallCounts, DependencyKey

# The maximum number of dependencies that are tracked. Beyond that, the dependency that
# has gone longest without a bad call is forgotten.
MAX_ONSETS = 20_000
# A dependency whose calls work again is forgotten this long after its last bad call. A
# dependency that has no calls keeps its onset, as nothing shows that it has recovered.
KEPT_MS = 3_600_000
# The usual share of bad calls is a moving average with this half-life.
HALF_LIFE_MS = 300_000
# A usual share of bad calls below LEAST_SHARE is treated as LEAST_SHARE. Once the usual
# share has reached MOST_SHARE, it cannot rise clearly any more, so no new onset is
# detected.
LEAST_SHARE, MOST_SHARE = 0.001, 0.7
# The share of bad calls has clearly risen if a higher share explains the calls e^8
# (about 3,000) times better than the usual share does.
CLEAR_SCORE = 8.0


class _Level(Struct, gc=False):
    since_ms: int
    # The times of the last batch of counts, and of the last batch with a bad call.
    at_ms: int
    bad_ms: int
    # The numbers of all calls and of bad calls. Both decay with HALF_LIFE_MS.
    calls: float = 0.0
    bad: float = 0.0
    # The CUSUM score for a rise in the share of bad calls, and when that rise began.
    score: float = 0.0
    rising_ms: int = 0


class Onsets:
    """Tracks when each caller's calls began to go bad, for one kind of bad calls."""

    def __init__(self) -> None:
        self.levels: OrderedDict[DependencyKey, _Level] = OrderedDict()

    def add(self, at_ms: int, counts: CallCounts, bad: float) -> None:
        """Add one batch of a caller's counts. ``bad`` is its number of bad calls."""
        key, began_ms = counts.key, at_ms - counts.span_ms
        level = self.levels.get(key)
        if not bad and (level is None or at_ms - level.bad_ms > KEPT_MS):
            self.levels.pop(key, None)
            return
        if level is None:
            level = self.levels[key] = _Level(began_ms, at_ms, at_ms)
            if len(self.levels) > MAX_ONSETS:
                self.levels.popitem(last=False)
        elif (usual := level.bad / level.calls) < MOST_SHARE:
            if not level.score:
                level.rising_ms = began_ms
            level.score = max(0.0, level.score + _evidence(usual, counts.calls, bad))
            if level.score > CLEAR_SCORE:
                level = self.levels[key] = _Level(level.rising_ms, at_ms, at_ms)
        weight = 0.5 ** (max(0, at_ms - level.at_ms) / HALF_LIFE_MS)
        level.calls = weight * level.calls + max(1, counts.calls)
        level.bad, level.at_ms = weight * level.bad + bad, at_ms
        if bad:
            level.bad_ms = at_ms
            self.levels.move_to_end(key)


def _evidence(usual: float, calls: int, bad: float) -> float:
    """Return the log-likelihood ratio for a clear rise in the share of bad calls.

    The ratio says how much better a clearly higher share explains these calls than the
    ``usual`` share does.
    """
    usual = max(usual, LEAST_SHARE)
    higher = min(0.95, 2 * usual + 0.1)
    return bad * log(higher / usual) + (calls - bad) * log((1 - higher) / (1 - usual))
