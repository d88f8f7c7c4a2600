"""Exponential backoff with jitter, for retry loops.

The package ``cluster`` may not import from here, so its dialer has its own backoff
class.
"""

from collections.abc import Callable


class Backoff:
    """Pauses that double from ``first_s`` up to ``longest_s``."""

    def __init__(
        self, first_s: float, longest_s: float, random: Callable[[], float]
    ) -> None:
        """``random`` is uniform in [0, 1)."""
        self._first_s = self._next_s = min(first_s, longest_s)
        self._longest_s, self._random = longest_s, random

    def reset(self) -> None:
        """Begin again with the first pause."""
        self._next_s = self._first_s

    def next_s(self) -> float:
        """Return the next pause.

        Random jitter shortens it by up to half, so that clients do not retry together.
        """
        pause_s, self._next_s = self._next_s, min(self._longest_s, 2 * self._next_s)
        return pause_s * (1 + self._random()) / 2


def jittered(mean_s: float, random: Callable[[], float]) -> float:
    """Return a pause between a half and one and a half of ``mean_s``."""
    return mean_s * (0.5 + random())
