"""What this replica did in the last minutes, for small graphs without a Prometheus.

Every few seconds a sample is taken: it holds how much the metrics' counters have grown
since the previous sample. Samples are due at fixed intervals on the monotonic clock. A
sample that is taken late is left empty, as the replica was paused. The next sample is
also left empty, because the requests that waited during the pause would look like a
peak.
"""

import asyncio
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from registry.ports import Clock
from registry.telemetry.counters import LATENCY_BOUNDS_S, Latencies
from registry.telemetry.metrics import Metrics

EVERY_S = 5
MAX_SAMPLES = 15 * 60 // EVERY_S
# A sample that is taken more than this long after it was due is left empty.
LATE_S = 1.0


class Sample(NamedTuple):
    """Request rates and latencies. All fields are None if the sample was missed."""

    requests: float | None = None
    # Responses per second with a 4xx status, and with a 5xx status.
    refused: float | None = None
    errors: float | None = None
    # Latencies, also None if there was no request. Streams and blocking queries do not
    # count.
    p50_ms: float | None = None
    p99_ms: float | None = None


@dataclass(frozen=True, slots=True)
class _Totals:
    """What the metrics had counted at some moment."""

    at_s: float
    requests: int
    refused: int
    errors: int
    # The number of requests in each bucket of LATENCY_BOUNDS_S.
    timed: Sequence[int]


class Activity:
    """Takes the samples and keeps those of the last minutes."""

    def __init__(self, metrics: Metrics, clock: Clock) -> None:
        self._metrics = metrics
        self._clock = clock
        # Oldest first.
        self.samples: deque[Sample] = deque(maxlen=MAX_SAMPLES)
        self._end_s = clock.now_s()
        self._was_late = False
        self._before = self._totals(self._end_s)

    def ended_ms(self) -> int:
        """Return the end of the newest sample as a wall time."""
        return self._clock.wall_ms() - int((self._clock.now_s() - self._end_s) * 1000)

    async def run(self) -> None:
        """Take samples until cancelled."""
        while True:
            await asyncio.sleep(self.look())

    def look(self) -> float:
        """Take the samples that are due; return the seconds until the next."""
        now_s = self._clock.now_s()
        ended = int((now_s - self._end_s) / EVERY_S)
        if ended:
            self._end_s += ended * EVERY_S
            totals = self._totals(now_s)
            is_late = ended > 1 or now_s - self._end_s > LATE_S
            if is_late or self._was_late:
                self.samples.extend([Sample()] * min(ended, MAX_SAMPLES))
            else:
                self.samples.append(_sample(self._before, totals))
            self._was_late, self._before = is_late, totals
        return self._end_s + EVERY_S - now_s

    def _totals(self, now_s: float) -> _Totals:
        metrics = self._metrics
        metrics.settle()
        by_class = {"4xx": 0, "5xx": 0}
        requests = 0
        for (*_, status), count in metrics.counts["registry_requests_total"].items():
            requests += count
            if status in by_class:
                by_class[status] += count
        timed = Latencies()
        for found in metrics.histograms["registry_request_duration_seconds"].values():
            timed.add(found)
        return _Totals(now_s, requests, by_class["4xx"], by_class["5xx"], timed.counts)


def _sample(before: _Totals, now: _Totals) -> Sample:
    took_s = now.at_s - before.at_s
    counts = [n - b for n, b in zip(now.timed, before.timed, strict=True)]
    return Sample(
        round((now.requests - before.requests) / took_s, 2),
        round((now.refused - before.refused) / took_s, 2),
        round((now.errors - before.errors) / took_s, 2),
        _percentile_ms(counts, 0.5),
        _percentile_ms(counts, 0.99),
    )


def _percentile_ms(counts: Sequence[float], part: float) -> float | None:
    """Return a percentile, interpolated within its bucket as Prometheus does it."""
    rank = part * sum(counts)
    if not rank:
        return None
    lower_s = 0.0
    for upper_s, count in zip(LATENCY_BOUNDS_S, counts, strict=False):
        if rank <= count:
            return round((lower_s + (upper_s - lower_s) * rank / count) * 1000, 2)
        rank -= count
        lower_s = upper_s
    return lower_s * 1000  # The percentile lies beyond the last bucket.
