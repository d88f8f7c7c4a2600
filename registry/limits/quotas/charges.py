"""Tracks what each user has taken from a limit's reserve at this replica. No I/O.

Once a limit is reached, some users may still add entries, using a reserve above the
limit. What a user adds in this way is recorded as a *charge*.

Many of these entries are soon removed again, as in a rollout, and often we do not know
whose they were. So when the usage falls, we reduce the charges of all users in
proportion, until their total is no more than the amount by which the usage exceeds the
limit.

A charge is *recent* until the next call of ``settle``, and *settled* after that. Recent
charges are reduced first. That way, a user whose new instances only replace old ones is
not charged for an earlier leak.
"""

from collections import Counter

# The maximum number of users whose charges are tracked. Beyond it, ``settle`` drops the
# smallest charges, and new users are not charged.
MAX_USERS = 1_000


class Charges:
    """What each user has taken from one limit's reserve.

    In all methods, ``excess`` is the current usage minus the limit.
    """

    def __init__(self) -> None:
        self._settled: dict[str, float] = {}
        self._recent: Counter[str] = Counter()
        self._settled_sum, self._recent_sum = 0.0, 0
        self._settled_excess = 0.0

    @property
    def given(self) -> float:
        """The total of all charges.

        Of the reserve that this replica has granted, users still hold at most this
        amount. Some of it may have been freed since.
        """
        return self._settled_sum + self._recent_sum

    def add(self, user: str, amount: int) -> None:
        """Charge a user."""
        self._recent_sum += amount
        if user in self._recent or len(self._recent) < MAX_USERS:
            self._recent[user] += amount

    def release(self, user: str, amount: int) -> None:
        """Refund a user that has removed something."""
        recent = min(amount, self._recent[user])
        settled = min(amount - recent, self._settled.get(user, 0.0))
        if recent:
            self._recent[user] -= recent
            self._recent_sum -= recent
        if settled:
            self._settled[user] -= settled
            self._settled_sum -= settled
            self._settled_excess -= settled

    def of(self, user: str, excess: int) -> float:
        """Return how much of the reserve a user is considered to hold now.

        This is the user's charges, reduced if the usage has fallen since they were
        made.
        """
        settled, recent = self._still_taken(excess)
        return settled * self._settled.get(user, 0.0) + recent * self._recent[user]

    def settle(self, excess: int) -> None:
        """Reduce all charges to match the current usage, and make that permanent.

        Afterwards, all remaining charges are settled, and none is recent.
        """
        users = {*self._settled, *self._recent}
        charges = [(self.of(user, excess), user) for user in users]
        settled, recent = self._still_taken(excess)
        self._settled_sum = settled * self._settled_sum + recent * self._recent_sum
        self._settled = {user: had for had, user in sorted(charges)[-MAX_USERS:] if had}
        self._recent, self._recent_sum, self._settled_excess = Counter(), 0, excess

    def _still_taken(self, excess: int) -> tuple[float, float]:
        """Return the factors by which to reduce the charges for the current usage.

        The first factor is for the settled charges, and the second for the recent ones.
        1 means that the charges count in full, and 0 that they are forgiven.
        """
        taken = max(0, min(excess, self._settled_sum + excess - self._settled_excess))
        recent = max(0, taken - self._settled_sum) / max(1, self._recent_sum)
        return min(1, taken / max(1, self._settled_sum)), min(1, recent)
