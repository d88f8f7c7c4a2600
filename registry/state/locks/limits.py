"""The limits and names of locks.

They decide the outcomes of log commands, so they must be the same on every replica, and
are not settings.
"""

from registry.model import ServiceName

MIN_TTL_S, DEFAULT_TTL_S = 2.0, 15.0
# The longest TTL of a lock. A restored cluster does not know which locks were granted
# after its backup, so it grants no lock for this long.
MAX_TTL_S = 60.0
# The most locks that may be held or in a delay. The locks of elections count towards
# this limit, but are never refused because of it.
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
