"""The fairness rule for any limit that all clients share. No I/O.

    0 ------------- everyone -------------- limit -- ever lighter users -- reserve's end

Below the limit, any user may take any amount. At the limit, the heaviest user (the one
that holds the most) is refused, and the others may use a reserve above the limit. The
fuller the reserve, the less a user may hold before it is refused too. So a second
client with a leak cannot use up the reserve either. A user that holds nothing is
refused last.

A user is a token's name, a ServiceAccount, or, without tokens, an IP address.
"""

from registry.state.catalog.limits import with_reserve

# Once the usage exceeds this fraction of a limit, `registry doctor` and an alert report
# what fills the limit.
WARNING_SHARE = 0.8


def is_refused(own: float, heaviest: float, used: float, limit: int) -> bool:
    """True if a user may take no more of a shared limit.

    ``own`` is the amount that this user holds, ``heaviest`` the most that any user
    holds, and ``used`` the total of all users.

    >>> [is_refused(own, 900, 1_000, 1_000) for own in (900, 100)]
    [True, False]
    >>> [is_refused(own, 900, 1_090, 1_000) for own in (100, 5)]
    [True, False]
    """
    if used < limit:
        return False
    reserve = with_reserve(limit) - limit
    left = limit + reserve - used
    return left <= 0 or (own > 0 and own * reserve >= heaviest * left)
