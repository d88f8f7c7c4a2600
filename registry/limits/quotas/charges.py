"""What each user has taken from a limit's reserve at this replica. Pure.

Much of that is given back soon, as in a rollout, and often no user is known for that.
So the use of the limit decides how much of the charges still counts. The recent ones
give way first, so that replacements do not take over the charge of an earlier leak.
"""

from collections import Counter

# Beyond that, the smallest settled charges are forgotten, and new users have none.
MAX_USERS = 1_000


class Charges:
    """``excess`` is always the limit's use minus its maximum."""

    def __init__(self) -> None:
        self._settled: dict[str, float] = {}
        self._recent: Counter[str] = Counter()
        self._settled_sum, self._recent_sum = 0.0, 0
        self._settled_excess = 0.0

    @property
    def given(self) -> float:
        """The most that this replica has given out and not got back."""
        return self._settled_sum + self._recent_sum

    def add(self, user: str, amount: int) -> None:
        """Charge a user."""
        self._recent_sum += amount
        if user in self._recent or len(self._recent) < MAX_USERS:
            self._recent[user] += amount

    def release(self, user: str, amount: int) -> None:
        """Take back a charge of a user that has removed something."""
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
        """Return the part of a user's charges that is still taken."""
        settled, recent = self._still_taken(excess)
        return settled * self._settled.get(user, 0.0) + recent * self._recent[user]

    def settle(self, excess: int) -> None:
        """Forget what has been given back."""
        users = {*self._settled, *self._recent}
        charges = [(self.of(user, excess), user) for user in users]
        settled, recent = self._still_taken(excess)
        self._settled_sum = settled * self._settled_sum + recent * self._recent_sum
        self._settled = {user: had for had, user in sorted(charges)[-MAX_USERS:] if had}
        self._recent, self._recent_sum, self._settled_excess = Counter(), 0, excess

    def _still_taken(self, excess: int) -> tuple[float, float]:
        """Return these shares of the settled and of the recent charges."""
        taken = max(0, min(excess, self._settled_sum + excess - self._settled_excess))
        recent = max(0, taken - self._settled_sum) / max(1, self._recent_sum)
        return min(1, taken / max(1, self._settled_sum)), min(1, recent)
