"""The ways in which a call can be bad (*measures*), and the evidence for each."""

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

# A call counts as slow if it takes more than SLOW_FACTOR times a baseline, and also
# exceeds that baseline by SLOW_MS. The baseline is a percentile of the other versions'
# latencies.
SLOW_FACTOR, SLOW_MS = 2.0, 25.0
# A period gets its own latency limit for slow calls if the period has the latencies of
# at least this many calls to the other versions.
MIN_CALLS_LIMIT = 100
# Each step of a release takes load from the other versions, so they get faster. That
# would lower the latency limit above which a call counts as slow. To prevent that, the
# limit from the first step stays in force, up to a maximum of RELIEF times the newly
# computed limit.
RELIEF = 1.5
# The length of the time slots by which calls are grouped, to detect short bursts of
# failures.
SLOT_MS = 4_000


class Measure(NamedTuple):
    """One way in which versions are compared."""

    # The index of this measure's count in a ``Row``.
    column: int
    # The words that follow "3 % of its calls" in a verdict, such as "failed".
    text: str
    # The smallest difference in the share of bad calls that matters.
    margin: float
    # For measures of speed: the percentile of the other versions' latencies from which
    # the limit for slow calls is derived.
    percentile: float = 0.0


FAILED = Measure(1, "failed", 0.005)
# GIVEN_UP and REFUSED also count failed calls as bad. Suppose that REFUSED counted only
# 4xx responses, and that a version returns 400 where the other versions return 500.
# That version would then look worse than the others, although their calls go wrong just
# as often.
GIVEN_UP = Measure(2, "failed or were given up", 0.01)
REFUSED = Measure(3, "failed or got a 4xx answer", 0.01)
SLOW = Measure(4, "took longer than {:,.0f} ms", 0.05, 0.9)
# This measure uses the 30th percentile of the other versions' latencies, because a
# single slow instance can raise the 90th percentile.
MOSTLY_SLOW = Measure(5, SLOW.text, 0.4, 0.3)
OF_RESULTS, OF_SPEED = (FAILED, GIVEN_UP, REFUSED), (SLOW, MOSTLY_SLOW)

# The counts of one group of calls: all calls, and then the bad calls by each measure.
Row = Sequence[float]
# Maps a version, and then a group's number, to the group's counts.
Table = dict[str, dict[int, Row]]


class Totals(TryCounts):
    """The counts of a version's first tries. ``latencies`` also includes retries."""

    # ``squares`` is the sum of the squared weights of the latency samples, which
    # ``_timed`` needs. ``without_status`` counts the first tries that succeeded, but
    # were reported without a status code.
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
    # The versions that have newly started instances, and so may still be slow.
    cold: frozenset[str]
    since_ms: int = 0
    counts: dict[str, Totals] = field(default_factory=dict)
    # The evidence for each version and measure. The entries for GIVEN_UP and REFUSED
    # leave out the failures, which are in the entry for FAILED.
    strata: dict[tuple[str, Measure], Evidence] = field(default_factory=dict)
    by_key: Table = field(default_factory=dict)
    by_instance: Table = field(default_factory=dict)
    by_time: Table = field(default_factory=dict)


class Series(NamedTuple):
    """The evidence on one version according to one measure, oldest period first."""

    version: str
    measure: Measure
    each: list[tuple[Period, Evidence]]
    # For a measure of speed: a call counted as slow if it took longer than this. The
    # limit can differ between periods, and this is the limit of the newest period.
    limit_ms: float = 0.0
    # While the version is warming up, it counts as worse only if its share of bad calls
    # exceeds the other versions' share by at least this margin.
    cold_margin: float = 0.0
    # The other versions' calls just before the release. None if this measure was not
    # recorded for those calls.
    before: Evidence | None = None


def total_of(each: Iterable[Totals]) -> Totals:
    """Return the sum of several totals."""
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
    """Return a copy of a period's ``strata`` with one more stratum added.

    A *stratum* is a set of calls from the same few seconds, and ``calls`` holds these
    calls by version. Each version's calls are compared with those of all other
    versions. The resulting evidence is added to the entry for that version and measure.
    """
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
    """Collect the evidence on how a version's calls ended, period by period.

    ``measure`` says which calls count as bad, and is one of ``OF_RESULTS``.

    ``before`` has the other versions' calls from just before the release. It does not
    count 4xx responses, so it is not used for the measure REFUSED.
    """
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
    """Return a version's evidence by each of the measures in ``OF_SPEED``.

    A period with enough calls gets its own latency limit for slow calls. Otherwise one
    minute in which all versions were slow would raise the limit for the whole release.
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
    # Failed calls are often fast, so a version that works could look slower than
    # versions that fail. Therefore, if the other versions fail more often, count their
    # extra failures as slow calls.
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
    """Return how many independent measurements the latency samples are worth.

    Each sample has a weight, because it stands for several calls. Samples with unequal
    weights say less than the same number with equal weights. Kish's formula for the
    effective sample size accounts for that.
    """
    return sum(counts.latencies.values()) ** 2 / counts.squares if counts.squares else 0


def _slow_share(latencies: Latencies, limit_ms: float) -> float:
    first = log(limit_ms, BUCKET_FACTOR)
    slow = sum([calls for bucket, calls in latencies.items() if bucket > first])
    return slow and slow / sum(latencies.values())


def add_round(period: Period, tries: VersionTries, at_ms: int) -> None:
    """Add one batch of calls to a period's tables by time slot and by instance."""
    slot = {at_ms // SLOT_MS: _row(tries.total, ())}
    _add_rows(period.by_time.setdefault(tries.version, {}), slot)
    rows = {group: _row(one, ()) for group, one in tries.by_instance.items()}
    _add_rows(period.by_instance.setdefault(tries.version, {}), rows)


def add_keys(period: Period, tries: VersionTries, own: Totals, others: Totals) -> None:
    """Add one batch of a version's calls to ``period.by_key``.

    That table counts the calls and the bad calls for each group of routing keys.
    ``own`` has the version's totals for the batch. The calls in it that have no routing
    key are counted under NO_GROUP. ``others`` has the other versions' calls, whose
    latencies decide when a call counts as slow.
    """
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
    """Add each group's calls, and its bad calls by ``measure``, to ``total``."""
    for group, row in rows.items():
        calls, bad = total.get(group, (0.0, 0.0))
        total[group] = calls + row[0], bad + row[measure.column]
