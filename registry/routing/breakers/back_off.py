"""Computes how long a circuit breaker stays open. Pure arithmetic.

A breaker counts how often it has ejected its instance. The higher that count, the
longer the breaker stays open, as with Envoy's ejection time. The count goes down again
while the breaker is closed. For example, if the breaker was last open for 30 s, the
count drops by one for every 30 s that it stays closed.
"""

from collections.abc import Callable

from registry.state.catalog.policies.policy import BreakerSettings


def ejections_left(ejections: int, open_ms: int, closed_s: float) -> int:
    """Return a breaker's count of ejections after ``closed_s`` seconds closed.

    ``ejections`` is the count when the breaker closed, and ``open_ms`` is how long it
    was last open. The count drops by one for each full ``open_ms`` that the breaker has
    stayed closed.
    """
    if open_ms <= 0:
        return ejections
    return max(0, ejections - int(closed_s * 1_000 // open_ms))


def open_time_ms(
    settings: BreakerSettings, ejections: int, random: Callable[[], float]
) -> int:
    """Return ``open_ms * open_multiplier ** ejections``, plus random jitter.

    Before the jitter is added, the time is limited to ``open_max_ms``. The result is
    never less than ``open_ms``.
    """
    try:
        grown = settings.open_ms * settings.open_multiplier**ejections
    except OverflowError:
        grown = float("inf")
    base_ms = max(float(settings.open_ms), min(grown, float(settings.open_max_ms)))
    return int(base_ms * (1 + settings.jitter_pct / 100 * random()))
