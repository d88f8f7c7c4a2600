"""What the outcome of a call counts as, by the service's policy.

| outcome | counts as |
| --- | --- |
| success | ok; also slow if it took longer than the policy's `slow_ms` |
| success with a status | by the policy's `error_statuses` and `ignore_statuses` |
| error, reset, timeout | a failure |
| connect_error | a failure to connect |
| rejected (429), cancelled, ignored statuses | nothing |
"""

from enum import StrEnum
from functools import lru_cache

from registry.catalog.commands import Counts
from registry.catalog.policies.policy import BreakerMode, BreakerSettings

NOTHING = Counts()
OK = Counts(ok=1)
SLOW = Counts(ok=1, slow=1)
ERROR = Counts(errors=1, trailing=1)
CONNECT_ERROR = Counts(connect_errors=1, trailing=1, trailing_connect=1)
# A trial call without a report, or with one that counts as nothing.
UNREPORTED = Counts(expired=1)

TOO_MANY_REQUESTS = 429


class CallOutcome(StrEnum):
    """How a call ended for its caller."""

    SUCCESS = "success"
    ERROR = "error"
    TIMEOUT = "timeout"
    CONNECT_ERROR = "connect_error"
    RESET = "reset"
    # The instance was overloaded.
    REJECTED = "rejected"
    # The caller gave up.
    CANCELLED = "cancelled"


# What an outcome counts as. For the first two, a status takes precedence.
_ANSWERED: dict[str, Counts] = {CallOutcome.SUCCESS: OK, CallOutcome.ERROR: ERROR}
_UNANSWERED: dict[str, Counts] = {
    CallOutcome.CONNECT_ERROR: CONNECT_ERROR,
    CallOutcome.TIMEOUT: ERROR,
    CallOutcome.RESET: ERROR,
}


def counts_of(
    outcome: str, *, status: int, latency_ms: float, settings: BreakerSettings
) -> Counts:
    """Return what one call counts as. ``status`` 0: there was none."""
    if outcome not in _ANSWERED:
        # Outcomes that only a newer version knows count as nothing.
        return _UNANSWERED.get(outcome, NOTHING)
    if status:
        if _is_listed(status, settings.ignore_statuses):
            return NOTHING
        if _is_listed(status, settings.error_statuses):
            return ERROR
        if status == TOO_MANY_REQUESTS:
            return NOTHING
    counts = _ANSWERED[outcome]
    is_slow = settings.slow_rate_pct > 0 and latency_ms > settings.slow_ms
    return SLOW if is_slow and counts is OK else counts


def aggregated(
    *, ok: int, errors: int, connect_errors: int, slow: int, settings: BreakerSettings
) -> Counts:
    """Return what many calls count as. The order in which they ended is not known.

    So their failures are only counted as a row if no call passed.
    """
    in_a_row = 0 if ok else errors + connect_errors
    return Counts(
        ok=ok,
        errors=errors,
        connect_errors=connect_errors,
        slow=slow if settings.slow_rate_pct > 0 else 0,
        trailing=in_a_row,
        trailing_connect=0 if ok or errors else connect_errors,
    )


def calls(counts: Counts) -> int:
    """Return the number of calls."""
    return counts.ok + counts.errors + counts.connect_errors + counts.expired


def fails(counts: Counts) -> bool:
    """Return whether a call failed or was slow."""
    return bool(counts.errors or counts.connect_errors or counts.slow)


def is_judged(settings: BreakerSettings, *, is_enabled: bool) -> bool:
    """Return whether outcomes matter. ``is_enabled``: where the policy has no mode."""
    if settings.mode is None:
        return is_enabled
    return settings.mode is not BreakerMode.DISABLED


class Tally:
    """Counts of calls that ended one after the other."""

    __slots__ = (
        "connect_errors",
        "errors",
        "expired",
        "ok",
        "slow",
        "trailing",
        "trailing_connect",
    )

    def __init__(self) -> None:
        self.ok = self.errors = self.connect_errors = self.slow = self.expired = 0
        self.trailing = self.trailing_connect = 0

    def add(self, counts: "Counts | Tally") -> None:
        """Add calls that ended after the present ones."""
        ok, errors = counts.ok, counts.errors
        if ok:
            self.ok += ok
            self.slow += counts.slow
            self.trailing = counts.trailing
            self.trailing_connect = counts.trailing_connect
        else:
            self.trailing += counts.trailing
            if errors:
                self.trailing_connect = counts.trailing_connect
            else:
                self.trailing_connect += counts.trailing_connect
        self.errors += errors
        self.connect_errors += counts.connect_errors
        self.expired += counts.expired

    def counts(self) -> Counts:
        return Counts(
            self.ok,
            self.errors,
            self.connect_errors,
            self.slow,
            self.expired,
            self.trailing,
            self.trailing_connect,
        )


@lru_cache(maxsize=4_096)
def _is_listed(status: int, patterns: tuple[str, ...]) -> bool:
    """Return whether a status matches a pattern such as ``503`` or ``5xx``."""
    text = str(status)
    return any(p in (text, f"{text[0]}xx") for p in patterns)
