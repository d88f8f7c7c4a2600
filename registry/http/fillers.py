"""Reports the usage of a limit, and what the heaviest user uses its part for."""

from collections import Counter
from collections.abc import Callable

from registry.limits.budgets.fair_share import WARNING_SHARE
from registry.limits.budgets.holdings import Holdings
from registry.limits.quotas.census import Census
from registry.wire.limits import FillerKind, LimitUse

SAMPLE_SIZE = 200

# What one counted item, such as a connection, is used for. For example, this can be the
# service that the connection watches. If the use is unknown, this holds the client's
# address instead.
Filler = tuple[FillerKind, str]


def use_of[T](
    limit: str, used: int, maximum: int, held: Holdings[T], name: Callable[[T], Filler]
) -> LimitUse:
    """Return the usage of a limit. ``name`` says what one held item is used for."""
    user = held.heaviest()
    if used < WARNING_SHARE * maximum or not held.held_by(user):
        return LimitUse(limit, used, maximum)
    found = Counter(map(name, held.sample(user, SAMPLE_SIZE)))
    (kind, text), count = found.most_common(1)[0]
    weight = float(count)
    # Group similar names: a leak may watch `job-1`, `job-2` and so on.
    if kind != "address":
        census = Census([(one[1], 1.0) for one in found.elements() if one[0] == kind])
        weight, text = max([(f.weight, f.pattern) for f in census])
    share = weight / found.total() * held.held_by(user) / max(used, held.used)
    return LimitUse(limit, used, maximum, kind if text else "", text, round(share, 2))
