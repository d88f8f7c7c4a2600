"""What the outcome of a call counts as."""

import pytest

from registry.routing.outcomes.counting import (
    CONNECT_ERROR,
    ERROR,
    NOTHING,
    OK,
    SLOW,
    Tally,
    aggregated,
    counts_of,
)
from registry.state.catalog.commands import Counts
from registry.state.catalog.policies.policy import BreakerSettings

DEFAULTS = BreakerSettings()
OWN = BreakerSettings(
    error_statuses=("404", "5xx"), ignore_statuses=("501", "503"), slow_ms=100
)
NEVER_SLOW = BreakerSettings(slow_rate_pct=0)


@pytest.mark.parametrize(
    ("outcome", "status", "latency_ms", "settings", "counts"),
    [
        ("success", 0, 0.0, DEFAULTS, OK),
        ("success", 200, 2_000.0, DEFAULTS, OK),
        ("success", 200, 2_000.5, DEFAULTS, SLOW),
        ("success", 200, 101.0, OWN, SLOW),
        ("success", 200, 99_999.0, NEVER_SLOW, OK),
        ("success", 500, 0.0, DEFAULTS, ERROR),
        ("success", 503, 0.0, DEFAULTS, ERROR),
        ("success", 404, 0.0, DEFAULTS, OK),
        ("success", 404, 0.0, OWN, ERROR),
        ("success", 501, 0.0, DEFAULTS, NOTHING),
        ("error", 501, 0.0, DEFAULTS, NOTHING),
        ("error", 503, 0.0, OWN, NOTHING),
        ("error", 0, 0.0, DEFAULTS, ERROR),
        ("error", 404, 0.0, DEFAULTS, ERROR),
        ("success", 429, 0.0, DEFAULTS, NOTHING),
        ("error", 429, 0.0, DEFAULTS, NOTHING),
        ("error", 429, 0.0, BreakerSettings(error_statuses=("4xx",)), ERROR),
        ("timeout", 0, 0.0, DEFAULTS, ERROR),
        ("timeout", 501, 0.0, DEFAULTS, ERROR),
        ("reset", 0, 0.0, DEFAULTS, ERROR),
        ("connect_error", 0, 0.0, DEFAULTS, CONNECT_ERROR),
        ("rejected", 429, 0.0, DEFAULTS, NOTHING),
        ("cancelled", 0, 0.0, DEFAULTS, NOTHING),
        ("of a newer version", 0, 0.0, DEFAULTS, NOTHING),
    ],
)
def test_the_policy_decides_what_a_call_counts_as(
    outcome: str,
    status: int,
    latency_ms: float,
    settings: BreakerSettings,
    counts: Counts,
) -> None:
    counted = counts_of(
        outcome, status=status, latency_ms=latency_ms, settings=settings
    )

    assert counted == counts


def test_failures_among_successes_are_not_counted_in_a_row() -> None:
    mixed = aggregated(ok=1, errors=4, connect_errors=3, slow=1, settings=DEFAULTS)
    failed = aggregated(ok=0, errors=4, connect_errors=3, slow=0, settings=DEFAULTS)
    refused = aggregated(ok=0, errors=0, connect_errors=3, slow=0, settings=DEFAULTS)

    assert mixed == Counts(1, 4, 3, 1, 0, 0, 0)
    assert failed == Counts(0, 4, 3, 0, 0, 7, 0)
    assert refused == Counts(0, 0, 3, 0, 0, 3, 3)


def test_slow_calls_count_only_if_the_policy_says_so() -> None:
    counts = aggregated(ok=5, errors=0, connect_errors=0, slow=5, settings=NEVER_SLOW)

    assert counts == Counts(ok=5)


def test_a_tally_counts_failures_in_a_row() -> None:
    tally = Tally()
    for counts in (ERROR, OK, CONNECT_ERROR, ERROR, CONNECT_ERROR, CONNECT_ERROR):
        tally.add(counts)

    assert tally.counts() == Counts(
        ok=1, errors=2, connect_errors=3, trailing=4, trailing_connect=2
    )
    tally.add(SLOW)
    assert tally.counts().trailing == tally.counts().trailing_connect == 0
    assert tally.counts().slow == 1


def test_adding_tallies_equals_adding_their_calls() -> None:
    calls = (OK, ERROR, CONNECT_ERROR, SLOW, CONNECT_ERROR, CONNECT_ERROR, ERROR)
    for middle in range(len(calls) + 1):
        whole, first, second = Tally(), Tally(), Tally()
        for counts in calls:
            whole.add(counts)
        for counts in calls[:middle]:
            first.add(counts)
        for counts in calls[middle:]:
            second.add(counts)
        first.add(second)
        assert first.counts() == whole.counts(), middle
