"""How many files and connections this process may have open.

A replica without free descriptors cannot write its log. So some are reserved for the
log and the other replicas, and some for health checks, which would fail without a
connection. Clients get the rest.

    all = RESERVED_DESCRIPTORS + for_checks + connections_allowed

If a replica serves DNS or xDS, their shares (``for_dns`` and ``for_xds``) are
subtracted from ``connections_allowed``.
"""

import resource
from collections.abc import Callable

# The soft and the hard limit.
Limit = tuple[int, int]

# Linux's default maximum (fs.nr_open). It is used if the limit is "unlimited".
MAX_DESCRIPTORS = 1_048_576
RESERVED_DESCRIPTORS = 256
# The maximum number of descriptors for health checks. ``node/health_checks.py`` divides
# them up.
MAX_FOR_CHECKS = 4_096
MAX_FOR_DNS = 256
MAX_FOR_XDS = 4_096
LEAST_CONNECTIONS = 64
# The number of descriptors that a replica needs for itself: with no client connected,
# but while it writes a snapshot. If the limit on open files is very low, the replica
# sets this many aside, and clients get at most half of the rest. That can be fewer than
# LEAST_CONNECTIONS.
OWN_DESCRIPTORS = 64


def read_limit() -> Limit:
    """Return this process's limit on open files."""
    return resource.getrlimit(resource.RLIMIT_NOFILE)


def write_limit(limit: Limit) -> None:
    """Set this process's limit on open files. Raises OSError or ValueError."""
    resource.setrlimit(resource.RLIMIT_NOFILE, limit)


def raise_limit(
    read: Callable[[], Limit] = read_limit, write: Callable[[Limit], None] = write_limit
) -> str:
    """Raise the soft limit to the hard limit. Return the error, or "" on success."""
    try:
        soft, hard = read()
        wanted = _bounded(hard)
        if _bounded(soft) < wanted:
            write((wanted, hard))
    except (OSError, ValueError) as error:
        return str(error)
    return ""


def for_checks(soft_limit: int) -> int:
    """Return how many descriptors health checks may use.

    They get at most a quarter of the descriptors that are not reserved.
    """
    return min(MAX_FOR_CHECKS, _not_reserved(soft_limit) // 4)


def connections_allowed(soft_limit: int) -> int:
    """Return how many clients may be connected at once."""
    left = _not_reserved(soft_limit) - for_checks(soft_limit)
    if left >= LEAST_CONNECTIONS:
        return left
    return max(1, min(LEAST_CONNECTIONS, (soft_limit - OWN_DESCRIPTORS) // 2))


def for_dns(soft_limit: int) -> int:
    """Return how many client connections DNS may use: at most an eighth of all."""
    return max(1, min(MAX_FOR_DNS, connections_allowed(soft_limit) // 8))


def for_xds(soft_limit: int) -> int:
    """Return how many client connections xDS may use: at most a third of all."""
    return max(1, min(MAX_FOR_XDS, connections_allowed(soft_limit) // 3))


def _not_reserved(soft_limit: int) -> int:
    return max(0, _bounded(soft_limit) - RESERVED_DESCRIPTORS)


def _bounded(limit: int) -> int:
    unlimited = limit == resource.RLIM_INFINITY
    return MAX_DESCRIPTORS if unlimited else min(limit, MAX_DESCRIPTORS)
