"""Remembers since when some of a dependency's calls have been bad. Pure.

The onset is the first bad call, or the last clear rise of their share. So a dependency
that has lost a few calls for days gets a new onset when it breaks. Rises are found by a
cumulative sum of log-likelihood ratios (CUSUM; Page, 1954), which works at any rate.
"""

from collections import OrderedDict
from math import log

from msgspec import Struct

from registry.state.catalog.commands import CallCounts, DependencyKey

# The dependency whose last bad call is the oldest is forgotten.
MAX_ONSETS = 20_000
# A dependency that works is forgotten so long after its last bad call. One that is
# only idle keeps its onset, as nothing shows that it has recovered.
KEPT_MS = 3_600_000
# The usual share of bad calls follows the present one with this half-life.
HALF_LIFE_MS = 300_000
# A share outside these bounds counts as the lower one, or cannot rise clearly.
LEAST_SHARE, MOST_SHARE = 0.001, 0.7
# A rise is clear if it is e^8, about 3,000, times as likely as the usual share.
CLEAR_SCORE = 8.0


class _Level(Struct, gc=False):
    since_ms: int
    # The ends of the last round, and of the last one with a bad call.
    at_ms: int
    bad_ms: int
    # Older calls weigh less.
    calls: float = 0.0
    bad: float = 0.0
    # The evidence for a rise, and the beginning of its first round.
    score: float = 0.0
    rising_ms: int = 0


class Onsets:
    """The onsets of one kind of bad calls."""

    def __init__(self) -> None:
        self.levels: OrderedDict[DependencyKey, _Level] = OrderedDict()

    def add(self, at_ms: int, counts: CallCounts, bad: float) -> None:
        """Take a round, of whose calls ``bad`` were bad."""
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
    """Return the log of how much better a clearly higher share explains a round."""
    usual = max(usual, LEAST_SHARE)
    higher = min(0.95, 2 * usual + 0.1)
    return bad * log(higher / usual) + (calls - bad) * log((1 - higher) / (1 - usual))
