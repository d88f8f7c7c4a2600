"""Reports how full a limit is, and what fills it.

For example, the limit on connections may be nearly reached because the user with the
most connections uses them to watch one service.
"""

from collections import Counter
from collections.abc import Callable

from registry.limits.budgets.fair_share import WARNING_SHARE
from registry.limits.budgets.holdings import Holdings
from registry.limits.quotas.census import Census
from registry.wire.limits import FillerKind, LimitUse

SAMPLE_SIZE = 200

# What a connection, or another item that counts towards a limit, is used for. It is a
# kind and a name, such as ("services", "shop") for a connection that watches `shop`. If
# the use is unknown, the kind is "address", and the name is the client's address.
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
