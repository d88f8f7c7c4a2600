"""The ways in which a call can be bad, and the evidence for each in a period. Pure."""

from array import array
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from math import log
from typing import NamedTuple

from registry.routing.canaries.verdicts.evidence import (
    NO_EVIDENCE,
    NO_GROUP,
    Evidence,
    Groups,
    stratum,
)
from registry.routing.traffic.first_tries import add_kinds
from registry.routing.traffic.latencies import (
    BUCKET_FACTOR,
    Latencies,
    add_latencies,
    percentile_ms,
)
from registry.state.catalog.commands import TryCounts, VersionTries

# A call is slow if it exceeds a percentile of the others by this factor and this time.
SLOW_FACTOR, SLOW_MS = 2.0, 25.0
# A period with so many timed calls of the others has a limit of its own.
MIN_CALLS_LIMIT = 100
# The others get faster as each step takes load from them. So the limit of the first
# step still holds, up to this factor.
RELIEF = 1.5
# The calls of so much time form a group, so that short bursts of failures stand out.
SLOT_MS = 4_000


class Measure(NamedTuple):
    """One way in which versions are compared."""

    # Its place in a ``Row``.
    column: int
    # Completes "3 % of its calls".
    text: str
    # A smaller difference in the share of such calls does not matter.
    margin: float
    # For slow calls: the percentile of the others from which the limit follows.
    percentile: float = 0.0


FAILED = Measure(1, "failed", 0.005)
# These two include the failures, so a version may answer 400 where others answer 500.
GIVEN_UP = Measure(2, "failed or were given up", 0.01)
REFUSED = Measure(3, "failed or got a 4xx answer", 0.01)
SLOW = Measure(4, "took longer than {:,.0f} ms", 0.05, 0.9)
# A slow instance among the others raises their 90th percentile, but not this one.
MOSTLY_SLOW = Measure(5, SLOW.text, 0.4, 0.3)
OF_RESULTS, OF_SPEED = (FAILED, GIVEN_UP, REFUSED), (SLOW, MOSTLY_SLOW)

# The calls of one group, and how many of them are bad by each measure.
Row = Sequence[float]
# By version and group.
Table = dict[str, dict[int, Row]]


class Totals(TryCounts):
    """The first tries of a version. ``latencies`` also has those of the retries."""

    # See ``VersionCounts`` and ``VersionTries``.
    squares: float = 0.0
    without_status: int = 0

    def add(self, other: Totals) -> None:
        """Add more calls."""
        add_kinds(self, other)
        add_latencies(self.latencies, other.latencies)
        self.squares += other.squares
        self.without_status += other.without_status


@dataclass(slots=True)
class Period:
    """The calls of a service within one minute and one step of a release."""

    minute: int
    step_ms: int
    # The versions that have just started instances, and may be slow for that.
    cold: frozenset[str]
    since_ms: int = 0
    counts: dict[str, Totals] = field(default_factory=dict)
    # By version and measure. For GIVEN_UP and REFUSED, only what they add to FAILED.
    strata: dict[tuple[str, Measure], Evidence] = field(default_factory=dict)
    by_key: Table = field(default_factory=dict)
    by_instance: Table = field(default_factory=dict)
    by_time: Table = field(default_factory=dict)


class Series(NamedTuple):
    """The evidence of one version by one measure, oldest period first."""

    version: str
    measure: Measure
    each: list[tuple[Period, Evidence]]
    # From when a call was slow in the last period.
    limit_ms: float = 0.0
    # The least difference that matters while the version warms up.
    cold_margin: float = 0.0
    # The others' calls just before the release; None if the measure is not known there.
    before: Evidence | None = None


def total_of(each: Iterable[Totals]) -> Totals:
    """Return the sum."""
    total = Totals()
    for counts in each:
        total.add(counts)
    return total


def others_in(periods: Iterable[Period], version: str) -> Totals:
    """Return the calls of all other versions."""
    return total_of(c for p in periods for v, c in p.counts.items() if v != version)


def with_stratum(
    strata: dict[tuple[str, Measure], Evidence], calls: dict[str, TryCounts]
) -> dict[tuple[str, Measure], Evidence]:
    """Return ``Period.strata`` with the calls that versions had at the same time."""
    found, every = dict(strata), TryCounts()
    for own in calls.values():
        add_kinds(every, own)
    for version, own in calls.items():
        for measure, bad, all_bad in (
            (FAILED, own.errors, every.errors),
            (GIVEN_UP, own.given_up, every.given_up),
            (REFUSED, own.client_errors, every.client_errors),
        ):
            if all_bad or measure is FAILED:
                one = stratum(own.calls, bad, every.calls - own.calls, all_bad - bad)
                key = version, measure
                found[key] = found.get(key, NO_EVIDENCE).plus(one)
    return found


def results_of(
    version: str, measure: Measure, periods: Sequence[Period], before: Totals
) -> Series:
    """Return the evidence by one of ``OF_RESULTS``. ``before`` lacks 4xx answers."""
    each = []
    for period in periods:
        found = period.strata.get((version, FAILED), NO_EVIDENCE)
        if measure is not FAILED and (more := period.strata.get((version, measure))):
            found = found.plus(more._replace(calls=0, other_calls=0))
        each.append((period, found))
    bad = before.errors + (before.given_up if measure is GIVEN_UP else 0)
    former = None if measure is REFUSED else Evidence(before.calls, bad)
    return Series(version, measure, each, before=former)


def speed_of(version: str, periods: Sequence[Period]) -> list[Series]:
    """Return the evidence by each of ``OF_SPEED``.

    A period with enough calls has a limit of its own. Otherwise one minute in which all
    versions were slow would raise the limit for the whole release.
    """
    pairs = [(period, others_in([period], version)) for period in periods]
    overall, found = total_of(others for _, others in pairs), []
    first = total_of(one for p, one in pairs if p.step_ms == periods[0].step_ms)
    for measure in OF_SPEED:
        first_ms = _limit_ms(first, measure)
        limit_ms = overall_ms = _limit_ms(overall, measure)
        each = []
        for period, others in pairs:
            if (own := period.counts.get(version)) is not None:
                has_enough = _timed(others) >= MIN_CALLS_LIMIT
                limit_ms = _limit_ms(others, measure) if has_enough else overall_ms
                if period.step_ms > periods[0].step_ms:
                    limit_ms = max(limit_ms, min(first_ms, RELIEF * limit_ms))
                each.append((period, _slow_calls(own, others, limit_ms)))
        found.append(Series(version, measure, each, limit_ms))
    return found


def _slow_calls(own: Totals, others: Totals, limit_ms: float) -> Evidence:
    # Failing is often quick. A version that works where others fail is not slow.
    mended = max(0.0, _refused_share(others) - _refused_share(own))
    share = _slow_share(own.latencies, limit_ms)
    other_share = min(1.0, _slow_share(others.latencies, limit_ms) + mended)
    calls, other_calls = _timed(own), _timed(others)
    return stratum(calls, calls * share, other_calls, other_calls * other_share)


def _refused_share(counts: Totals) -> float:
    return (counts.errors + counts.client_errors) / (counts.calls or 1)


def _limit_ms(others: Totals, measure: Measure) -> float:
    usual_ms = percentile_ms(others.latencies, measure.percentile) or 0.0
    return max(SLOW_FACTOR * usual_ms, usual_ms + SLOW_MS)


def _timed(counts: Totals) -> float:
    """Return the effective number of the latencies."""
    return sum(counts.latencies.values()) ** 2 / counts.squares if counts.squares else 0


def _slow_share(latencies: Latencies, limit_ms: float) -> float:
    first = log(limit_ms, BUCKET_FACTOR)
    slow = sum([calls for bucket, calls in latencies.items() if bucket > first])
    return slow and slow / sum(latencies.values())


def add_round(period: Period, tries: VersionTries, at_ms: int) -> None:
    """Add the calls of one round by their time, and by their instances."""
    slot = {at_ms // SLOT_MS: _row(tries.total, ())}
    _add_rows(period.by_time.setdefault(tries.version, {}), slot)
    rows = {group: _row(one, ()) for group, one in tries.by_instance.items()}
    _add_rows(period.by_instance.setdefault(tries.version, {}), rows)


def add_keys(period: Period, tries: VersionTries, own: Totals, others: Totals) -> None:
    """Add the calls of one round by their keys. ``others`` sets the limits."""
    limits_ms = [_limit_ms(others, measure) for measure in OF_SPEED]
    rows = {group: _row(one, limits_ms) for group, one in tries.by_key.items()}
    columns = zip(_row(own, limits_ms), *rows.values(), strict=True)
    rest = [max(0, every - sum(keyed)) for every, *keyed in columns]
    if rest[0]:
        rows[NO_GROUP] = [min(rest[0], count) for count in rest]
    _add_rows(period.by_key.setdefault(tries.version, {}), rows)


def _row(one: TryCounts, limits_ms: Sequence[float]) -> Row:
    slow = [one.calls * _slow_share(one.latencies, ms) for ms in limits_ms]
    errors = one.errors
    return [one.calls, errors, errors + one.given_up, errors + one.client_errors, *slow]


def _add_rows(total: dict[int, Row], rows: dict[int, Row]) -> None:
    for group, row in rows.items():
        former = total.get(group) or [0] * len(row)
        total[group] = array("d", [a + b for a, b in zip(former, row, strict=True)])


def add_groups(total: Groups, rows: dict[int, Row], measure: Measure) -> None:
    """Add the rows of a table, by one measure."""
    for group, row in rows.items():
        calls, bad = total.get(group, (0.0, 0.0))
        total[group] = calls + row[0], bad + row[measure.column]
