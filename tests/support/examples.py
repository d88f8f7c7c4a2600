"""How many random examples a test tries: a quarter, or all with ALL_EXAMPLES=true."""

import os

ALL_EXAMPLES = os.environ.get("ALL_EXAMPLES") == "true"


def examples(count: int) -> int:
    """Return how many of ``count`` examples or seeds this run tries."""
    return count if ALL_EXAMPLES else max(1, count // 4)
