"""Keeps a single client of a sticky route from deciding a canary release. No I/O.

On a sticky route, a cookie chooses the version. An untrusted client can collect many
cookies that all lead to one version, and so skew the comparison of versions. Two rules
prevent that:

1. A call is reported with its client's address as its routing key, instead of the
   cookie. The failures of a single routing key are never enough to judge a version as
   worse.
2. A client's calls beyond its quota are left out of the comparison. A flood of good
   calls could otherwise hide a version's faults, or make the other version look bad.
"""

from contextlib import suppress
from socket import AF_INET6, inet_pton
from statistics import median_low

from registry.selection.results import GROUPS, key_hash_of

# A client's quota is FACTOR times the number of calls of the median client, plus
# FREE_CALLS. The counts are halved every HALF_LIFE_S.
FACTOR, FREE_CALLS = 2, 5
HALF_LIFE_S = 30
# IPv6 clients are grouped by /48, because one person can own a whole /48.
_NETWORK_BYTES = 6


def key_hash_of_client(address: str) -> int:
    """Return the hash bucket of an IPv4 address, or of an IPv6 address's network."""
    if ":" in address:
        with suppress(OSError, ValueError):
            address = inet_pton(AF_INET6, address)[:_NETWORK_BYTES].hex()
    return key_hash_of(address)


class Quotas:
    """Finds the calls to one instance that exceed their client's quota.

    It counts the recent calls of each client. A client is identified by a hash bucket
    of its address (``key_hash_of_client``), so several clients may share a count.
    """

    __slots__ = ("_counts", "_period")

    def __init__(self) -> None:
        self._counts, self._period = [0] * (GROUPS + 1), 0

    def admits(self, key_hash: int, now_s: float) -> bool:
        """Count a call and return True, or return False if its client is over quota."""
        if (periods := int(now_s / HALF_LIFE_S) - self._period) > 0:
            self._counts = [count >> periods for count in self._counts]
            self._period += periods
        own = self._counts[key_hash]
        if own and own >= FREE_CALLS + FACTOR * median_low(filter(None, self._counts)):
            return False
        self._counts[key_hash] += 1
        return True
