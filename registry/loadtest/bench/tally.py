"""A load generator's measurements, as histograms that can be merged. Does no I/O."""

import math
from collections import Counter
from enum import StrEnum

from msgspec import Struct, field

# Each bucket is wider than the previous one by this factor.
BUCKET_FACTOR = 1.03
LEAST = 0.01


class Series(StrEnum):
    """What is measured. All but ``CPU`` are times in milliseconds."""

    LOOKUPS = "lookups"
    HEARTBEATS = "heartbeats"
    REPORTS = "reports"
    REGISTRATIONS = "registrations"
    # The time from sending a registration until a watcher receives its event.
    EVENTS = "events"
    # How late a health check is, compared with its interval.
    CHECKS = "checks"
    # DELAY is how long the generator itself waited for a core. The series CPU is each
    # generator process's usage, in percent of a core.
    DELAY = "delay"
    CPU = "cpu"


OF_CLUSTER = [one for one in Series if one not in (Series.DELAY, Series.CPU)]


class Tally(Struct):
    """A histogram for each series, and the failed requests by their cause."""

    buckets: dict[Series, dict[int, int]] = field(default_factory=dict)
    failures: dict[str, int] = field(default_factory=dict)

    def record(self, series: Series, value: float) -> None:
        """Count one measurement."""
        buckets = self.buckets.setdefault(series, {})
        bucket = math.ceil(math.log(max(value, LEAST), BUCKET_FACTOR))
        buckets[bucket] = buckets.get(bucket, 0) + 1

    def fail(self, cause: str) -> None:
        """Count one failed request."""
        self.failures[cause] = self.failures.get(cause, 0) + 1

    def add(self, other: Tally) -> None:
        """Merge another tally into this one."""
        for series, more in other.buckets.items():
            self.buckets[series] = Counter(self.buckets.get(series)) + Counter(more)
        self.failures = Counter(self.failures) + Counter(other.failures)

    def count(self, series: Series) -> int:
        """Return the number of measurements."""
        return sum(self.buckets.get(series, {}).values())

    def percentile(self, series: Series, percent: float) -> float:
        """Return a percentile, or 0 if there are no measurements.

        The result can be up to 3 % too high, because of the width of the buckets.
        """
        left = self.count(series) * percent / 100
        for bucket, count in sorted(self.buckets.get(series, {}).items()):
            if (left := left - count) <= 0:
                return round(BUCKET_FACTOR**bucket, 2)
        return 0.0
