"""Times in responses.

A time stays a string after decoding, so that a command prints it exactly as the replica
has sent it.
"""

from datetime import UTC, datetime
from functools import lru_cache

# A time in RFC 3339.
Time = str


def time_of(at_ms: int) -> Time:
    """Return a wall time in RFC 3339, in whole seconds."""
    return _time_of_second(at_ms // 1000)


# Cached, because a list of instances has two times for each instance.
@lru_cache(maxsize=8192)
def _time_of_second(at_s: int) -> Time:
    return datetime.fromtimestamp(at_s, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
