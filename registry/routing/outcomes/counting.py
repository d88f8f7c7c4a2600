"""Turns the results of calls into the counts that circuit breakers use.

``selection.results`` decides whether a result is a success or a failure.
"""

from enum import StrEnum

from registry.selection.results import ERROR, OK, SLOW, meaning_of
from registry.state.catalog.commands import Counts
from registry.state.catalog.policies.policy import BreakerMode, BreakerSettings

NOTHING = Counts()
CONNECT_ERROR = Counts(connect_errors=1, trailing=1, trailing_connect=1)
# The counts of a trial call that was never reported, or whose result is neither a
# success nor a failure, such as a cancelled call.
UNREPORTED = Counts(expired=1)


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


def counts_of(
    outcome: str, *, status: int, latency_ms: float, settings: BreakerSettings
) -> Counts:
    """Return the counts of one call. ``status`` is 0 if there was no response."""
    meaning = meaning_of(outcome, status, latency_ms, settings)
    if meaning in ("ok", "client_error"):
        is_slow = settings.slow_rate_pct > 0 and latency_ms > settings.slow_ms
        return SLOW if is_slow else OK
    if meaning == "failed":
        return CONNECT_ERROR if outcome == "connect_error" else ERROR
    return NOTHING


def aggregated(
    *, ok: int, errors: int, connect_errors: int, slow: int, settings: BreakerSettings
) -> Counts:
    """Return the counts of many calls whose order is not known.

    Their failures count as consecutive only if no call passed.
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
    """Return whether breakers are on. ``is_enabled`` applies if no mode is set."""
    if settings.mode is None:
        return is_enabled
    return settings.mode is not BreakerMode.DISABLED


class Tally:
    """Running counts of calls, added in the order in which the calls ended."""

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

    def add(self, counts: Counts | Tally, *, are_old: bool = False) -> None:
        """Add calls that ended after all the calls counted so far.

        With ``are_old``, the successes ended earlier, so they do not end the current
        streak of failures.
        """
        ok, errors = counts.ok, counts.errors
        self.ok += ok
        self.slow += counts.slow
        if ok and not are_old:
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

    def counts(self, *, are_old: bool = False) -> Counts:
        return Counts(
            self.ok,
            self.errors,
            self.connect_errors,
            self.slow,
            self.expired,
            self.trailing,
            self.trailing_connect,
            are_old and self.ok > 0,
        )
