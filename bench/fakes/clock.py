"""Two clocks: one that is moved by hand, and the event loop's own."""

import asyncio
import itertools
import time
from contextlib import AbstractContextManager
from unittest.mock import patch

from registry.limits.budgets.pacer import Pacer

# 2026-01-22T23:54:00Z, the seed's example.
START_WALL_MS = 1_769_126_040_000


class FakeClock:
    """Time that passes only by ``advance``."""

    def __init__(self) -> None:
        self._passed_s = 0.0
        # How wrong the wall clock is.
        self.ahead_s = 0.0

    def now_s(self) -> float:
        """Monotonic seconds since an arbitrary start."""
        return 1000.0 + self._passed_s

    def wall_ms(self) -> int:
        """Milliseconds since the epoch."""
        return START_WALL_MS + int((self._passed_s + self.ahead_s) * 1000)

    def advance(self, seconds: float) -> None:
        """Let time pass."""
        self._passed_s += seconds


class LoopClock:
    """The running event loop's time, and the system's wall clock."""

    def now_s(self) -> float:
        """Monotonic seconds of the running loop."""
        return asyncio.get_running_loop().time()

    def wall_ms(self) -> int:
        """Milliseconds since the epoch."""
        return time.time_ns() // 1_000_000


def stepping_pacer(step_s: float = 0.00005) -> Pacer:
    """Return a pacer for which each look at the clock takes ``step_s``.

    It pauses at the same places in every run, also in virtual time.
    """
    return Pacer(itertools.count(1.0, step_s).__next__)


def tiny_budget() -> AbstractContextManager[object]:
    """Let a ``stepping_pacer`` allow only a step or two in each turn, and no grace."""
    return patch.multiple("registry.limits.budgets.pacer", TURN_S=0.00013, GRACE_S=0.0)
