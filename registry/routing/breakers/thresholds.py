"""When a breaker opens, and for how long. Pure arithmetic.

The criteria in their order: failures to connect in a row, failures in a row, the rate
of failures, the rate of slow calls. A slow call is not a failure. A limit of 0 switches
its criterion off. As with Envoy's ejection time, a breaker stays open longer each time,
and each quiet span as long as the last opening takes one step back.
"""

from collections.abc import Callable

from registry.catalog.causes.cause_texts import BreakerCause
from registry.catalog.policies.policy import BreakerSettings
from registry.routing.breakers.sliding_window import SlidingWindow

# Scaled counts may be off by a rounding error.
_ROUNDING = 1e-9


def reason_to_open(
    settings: BreakerSettings, window: SlidingWindow, now_s: float
) -> str | None:
    """Return the cause in a few words; None if the breaker should stay closed."""
    limit = settings.consecutive_connect_errors
    if 0 < limit <= window.consecutive_connect:
        return BreakerCause.CONNECT_ERRORS.format(count=window.consecutive_connect)
    limit = settings.consecutive_errors
    if 0 < limit <= window.consecutive:
        return BreakerCause.ERRORS.format(count=window.consecutive)
    # Both rates must reach the limit. A single broken client can raise the rate of all
    # calls, and the fair rate leaves out most calls of a large client that all pass.
    all_calls, fair = window.total(now_s), window.fair_total(now_s)
    calls = all_calls.calls + _ROUNDING
    if calls < max(1, settings.min_calls):
        return None
    for template, of_all, of_fair, limit in (
        (
            BreakerCause.FAILURE_RATE,
            all_calls.failures,
            fair.failures,
            settings.failure_rate_pct,
        ),
        (BreakerCause.SLOW_RATE, all_calls.slow, fair.slow, settings.slow_rate_pct),
    ):
        rate = 100 * min(of_all / all_calls.calls, of_fair / fair.calls) + _ROUNDING
        if 0 < limit <= rate:
            return template.format(rate=int(rate), calls=int(calls), limit=limit)
    return None


def ejections_left(ejections: int, open_ms: int, closed_s: float) -> int:
    """Return the ejections less one for each ``open_ms`` that it was closed."""
    if open_ms <= 0:
        return ejections
    return max(0, ejections - int(closed_s * 1_000 // open_ms))


def open_time_ms(
    settings: BreakerSettings, ejections: int, random: Callable[[], float]
) -> int:
    """Return ``open_ms * open_multiplier ** ejections``, at most ``open_max_ms``.

    The jitter is only added, and the result is never less than ``open_ms``.
    """
    try:
        grown = settings.open_ms * settings.open_multiplier**ejections
    except OverflowError:
        grown = float("inf")
    base_ms = max(float(settings.open_ms), min(grown, float(settings.open_max_ms)))
    return int(base_ms * (1 + settings.jitter_pct / 100 * random()))
