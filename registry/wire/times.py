"""Times in answers. They are texts, so that a command prints what it got."""

from datetime import UTC, datetime

# A time in RFC 3339.
Time = str


def time_of(at_ms: int) -> Time:
    """Return a wall time in RFC 3339, in whole seconds."""
    return datetime.fromtimestamp(at_ms // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
