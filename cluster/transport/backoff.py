"""The time to wait before the next attempt to connect."""

from random import Random


class Backoff:
    """Exponential back-off with jitter.

    Each wait is random, between ``min_s`` and a ceiling that doubles up to ``max_s``.
    So replicas that were disconnected at the same moment do not all redial at once.
    """

    def __init__(self, random: Random, *, min_s: float, max_s: float) -> None:
        self._random = random
        self._min_s = min_s
        self._max_s = max_s
        self._ceiling_s = min_s

    def reset(self) -> None:
        """Begin again with short waits."""
        self._ceiling_s = self._min_s

    def next_s(self) -> float:
        """Return the wait before the next attempt."""
        self._ceiling_s = min(self._max_s, 2 * self._ceiling_s)
        return self._random.uniform(self._min_s, self._ceiling_s)
