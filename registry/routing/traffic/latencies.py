"""Histograms of latencies, with buckets that grow exponentially."""

from bisect import bisect
from collections.abc import Sequence
from functools import lru_cache, partial
from itertools import accumulate
from math import log

# Each bucket's latency is this factor above that of the previous bucket. So a latency
# is off by at most 10 %.
BUCKET_FACTOR = 1.2
MIN_LATENCY_MS, MAX_LATENCY_MS = 0.1, 3_600_000.0

# How many calls fell into each bucket.
Latencies = dict[int, float]


_PER_LOG = 1 / log(BUCKET_FACTOR)


def bucket_of(latency_ms: float) -> int:
    """Return the bucket of a latency."""
    if not MIN_LATENCY_MS <= latency_ms <= MAX_LATENCY_MS:
        latency_ms = min(MAX_LATENCY_MS, max(MIN_LATENCY_MS, latency_ms))
    return round(log(latency_ms) * _PER_LOG)


BUCKETS = range(bucket_of(MIN_LATENCY_MS), bucket_of(MAX_LATENCY_MS) + 1)


# The boundaries between the buckets, for a binary search from a latency to its bucket.
_BOUNDS_MS = [BUCKET_FACTOR ** (bucket + 0.5) for bucket in BUCKETS[:-1]]
_place_of, _bucket_at = partial(bisect, _BOUNDS_MS), list(BUCKETS).__getitem__


# Cached, as a report's latencies are added to several histograms in a row.
@lru_cache(1)
def buckets_of(sample_ms: tuple[float, ...]) -> tuple[int, ...]:
    """Like calling ``bucket_of`` for each latency, but several times faster."""
    return tuple(map(_bucket_at, map(_place_of, sample_ms)))


def add_sample(latencies: Latencies, calls: int, sample_ms: Sequence[float]) -> None:
    """Add calls to a histogram. ``sample_ms`` has the latencies of some of them."""
    weight = calls / (len(sample_ms) or 1)
    for bucket in buckets_of(tuple(sample_ms)):
        latencies[bucket] = latencies.get(bucket, 0.0) + weight


def add_latencies(total: Latencies, latencies: Latencies) -> None:
    """Add one histogram to another."""
    for bucket, calls in latencies.items():
        total[bucket] = total.get(bucket, 0.0) + calls


def in_whole_calls(latencies: Latencies) -> Latencies:
    """Round each bucket to whole calls, carrying remainders over to keep the sum."""
    whole: Latencies = {}
    rest = 0.0
    for bucket in sorted(latencies):
        rest += latencies[bucket]
        if calls := round(rest):
            whole[bucket] = calls
            rest -= calls
    return whole


def percentile_ms(latencies: Latencies, share: float) -> float | None:
    """Return a percentile, such as p95 for 0.95; None if the histogram is empty."""
    buckets, wanted = sorted(latencies), share * sum(latencies.values())
    below = accumulate(latencies[bucket] for bucket in buckets)
    reached = (b for b, calls in zip(buckets, below, strict=True) if calls >= wanted)
    return next((short(BUCKET_FACTOR**bucket) for bucket in reached), None)


def short(value: float) -> float:
    """Round to three significant digits."""
    return float(f"{value:.3g}")
