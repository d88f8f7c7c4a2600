"""Waits for a condition of real processes, with a deadline."""

import time
from collections.abc import Callable

LOOK_EVERY_S = 0.02
# This is long enough even on a very busy machine.
MAX_WAIT_S = 60.0
# A time counts as the best of so many measurements. Each must give the right result.
TRIES = 3


def wait_until(
    condition: Callable[[], bool], what: str, *, deadline_s: float = MAX_WAIT_S
) -> None:
    """Return once ``condition`` holds; AssertionError names ``what`` did not come."""
    wait_for(lambda: condition() or None, what, deadline_s=deadline_s)


def wait_for[Found](
    look: Callable[[], Found | None], what: str, *, deadline_s: float = MAX_WAIT_S
) -> Found:
    """Return what ``look`` finds at last: to look again might find nothing.

    A long wait looks less often, the more so if a look is costly. That makes the wait
    at most a tenth longer.
    """
    began_s = looked_s = time.monotonic()
    while (found := look()) is None:
        now_s = time.monotonic()
        assert now_s < began_s + deadline_s, (
            f"{what} did not come within {deadline_s} s"
        )
        longest_s = min(5 * LOOK_EVERY_S + 5 * (now_s - looked_s), 2.0)
        time.sleep(max(LOOK_EVERY_S, min((now_s - began_s) / 10, longest_s)))
        looked_s = time.monotonic()
    return found


def at_best_s(measure: Callable[[], float], bound_s: float) -> float:
    """Return how long something takes, measured again while that is beyond the bound.

    A machine may stand still for a moment, and its disk as well. What is too slow by
    itself is so each time.
    """
    least_s = measure()
    for _ in range(TRIES - 1):
        if least_s <= bound_s:
            break
        least_s = min(least_s, measure())
    return least_s
