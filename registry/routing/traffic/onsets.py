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
# The *usual share* is the share of a dependency's calls that have been bad lately. It
# is raised to LEAST_SHARE if it is lower. If it has reached MOST_SHARE, there is no
# room left for a clear rise, so no new onset is detected.
LEAST_SHARE, MOST_SHARE = 0.001, 0.7
# The score above which a rise in the share of bad calls counts as clear. At this score,
# the observed calls are e^8 (about 3,000) times more likely with a higher share of bad
# calls than with the usual share.
CLEAR_SCORE = 8.0


class _Level(Struct, gc=False):
    since_ms: int
    # The times of the last batch of counts, and of the last batch with a bad call.
    at_ms: int
    bad_ms: int
    # The numbers of all calls and of bad calls. Both decay with HALF_LIFE_MS.
    calls: float = 0.0
    bad: float = 0.0
    # ``score`` adds up the evidence that the share of bad calls has risen (CUSUM; see
    # ``_evidence``). ``rising_ms`` is when the score last began to grow from 0.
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
    """Return how strongly a batch suggests that the share of bad calls has risen.

    The batch has ``calls`` calls, of which ``bad`` were bad. The result is positive if
    that is more likely with a clearly higher share than with the ``usual`` share, and
    negative if it is less likely. It is the logarithm of the ratio of these two
    likelihoods.
    """
    usual = max(usual, LEAST_SHARE)
    higher = min(0.95, 2 * usual + 0.1)
    return bad * log(higher / usual) + (calls - bad) * log((1 - higher) / (1 - usual))
