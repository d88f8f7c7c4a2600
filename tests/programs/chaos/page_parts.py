"""The time axis of the report: its labels, and the calls in each interval."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from tests.programs.chaos.evidence import DONE, Call
from tests.programs.chaos.moments import is_acknowledged, is_plain_read, percentile

# The most buckets of a page. A longer run gets longer buckets.
BUCKETS = 900
LEAST_BUCKET_S = 0.5


def clock(seconds: float) -> str:
    """Return a time since the begin as m:ss.s."""
    minutes, rest = divmod(round(seconds, 1), 60)
    return f"{minutes:.0f}:{rest:04.1f}"


@dataclass(slots=True)
class Bucket:
    """What was done in a short time."""

    from_s: float
    writes: int = 0
    reads: int = 0
    # Of plain reads.
    latencies_ms: list[float] = field(default_factory=list)

    def latency_ms(self, share: float) -> float:
        """Return a percentile; nan without a read."""
        return percentile(self.latencies_ms, share)


def buckets(
    calls: Iterable[Call], from_s: float, to_s: float
) -> tuple[float, list[Bucket]]:
    """Return how long a bucket is, and all of them; times since ``from_s``."""
    took_s = max(to_s - from_s, LEAST_BUCKET_S)
    length_s = max(LEAST_BUCKET_S, took_s / BUCKETS)
    found = [Bucket(i * length_s) for i in range(int(took_s / length_s) + 1)]
    for call in calls:
        number = int((call.returned_s - from_s) / length_s)
        if call.outcome != DONE or not 0 <= number < len(found):
            continue
        bucket = found[number]
        bucket.writes += is_acknowledged(call)
        bucket.reads += call.op == "list"
        if is_plain_read(call):
            bucket.latencies_ms.append(1e3 * (call.returned_s - call.invoked_s))
    for bucket in found:
        bucket.latencies_ms.sort()
    return length_s, found
