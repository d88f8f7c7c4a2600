"""The limits and names of locks.

They decide the outcomes of log commands, so they must be the same on every replica, and
are not settings.
"""

from registry.model import ServiceName

MIN_TTL_S, DEFAULT_TTL_S = 2.0, 15.0
# The longest TTL of a lock. A restored cluster also waits this long before it grants
# any lock. It does not know which locks were granted after its backup was taken, so it
# waits until all of them must have expired.
MAX_TTL_S = 60.0
# The maximum number of locks. This counts held locks, and also locks that were taken
# from their holder and are not available again yet. The locks of elections count too,
# but are never refused because of this limit.
MAX_LOCKS = 20_000
MAX_HOLDER_CHARS = 200

ELECTION_PREFIX = "leader:"


def elected_service(name: str) -> ServiceName:
    """Return the service whose election has this lock; empty for any other lock.

    >>> elected_service("leader:db"), elected_service("nightly")
    ('db', '')
    """
    is_election = name.startswith(ELECTION_PREFIX)
    return ServiceName(name.removeprefix(ELECTION_PREFIX) if is_election else "")
