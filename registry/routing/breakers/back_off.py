"""How long a breaker stays open. Pure arithmetic.

As with Envoy's ejection time, a breaker stays open longer after each ejection. One
ejection is forgotten each time the breaker has stayed closed for as long as it was last
open.
"""

from collections.abc import Callable

from registry.state.catalog.policies.policy import BreakerSettings


def ejections_left(ejections: int, open_ms: int, closed_s: float) -> int:
    """Forgive one ejection for each ``open_ms`` that the breaker has stayed closed.

    Return the number of ejections that remain.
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
