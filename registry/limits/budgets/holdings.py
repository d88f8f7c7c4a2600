"""Counts how much of a replica's limit each user holds, for ``fair_share``."""

from collections import OrderedDict
from itertools import islice

from registry.limits.budgets.fair_share import is_refused

# Finding the heaviest user scans all users. So the result is reused until that user
# holds less than this share of its peak amount.
SEARCH_AT_SHARE = 15 / 16


class Holdings[T]:
    """Tracks which user holds which things, such as connections.

    It has no size limit of its own: the owner must limit the number of things.
    """

    def __init__(self) -> None:
        self.used = 0
        self._users: dict[T, str] = {}
        self._things: dict[str, OrderedDict[T, int]] = {}
        self._amounts: dict[str, int] = {}
        # The user that was last seen to hold the most, and that amount.
        self._heaviest, self._most = "", 0

    def put(self, user: str, thing: T, amount: int = 1) -> None:
        """Record that ``user`` holds ``thing``, which takes ``amount`` of the limit.

        If the thing was already recorded, its former user and amount are replaced.
        """
        if thing in self._users:
            self.remove(thing)
        self._users[thing] = user
        if user not in self._things:
            self._things[user], self._amounts[user] = OrderedDict(), 0
        self._things[user][thing] = amount
        self._amounts[user] = own = self._amounts[user] + amount
        self.used += amount
        if own > self._most:
            self._heaviest, self._most = user, own

    def remove(self, thing: T) -> None:
        """Stop counting a thing, if it is counted."""
        if (user := self._users.pop(thing, None)) is None:
            return
        amount = self._things[user].pop(thing)
        self._amounts[user] -= amount
        self.used -= amount
        if not self._things[user]:
            del self._things[user], self._amounts[user]

    def user_of(self, thing: T) -> str:
        """Return the user of a thing; empty if it is not counted."""
        return self._users.get(thing, "")

    def held_by(self, user: str) -> int:
        """Return the sum of a user's amounts."""
        return self._amounts.get(user, 0)

    def heaviest(self) -> str:
        """Return the user that holds the most, or nearly so."""
        if self.held_by(self._heaviest) < SEARCH_AT_SHARE * self._most:
            self._heaviest = max(self._amounts, key=self.held_by, default="")
            self._most = self.held_by(self._heaviest)
        return self._heaviest

    def sample(self, user: str, count: int) -> list[T]:
        """Return some of a user's things. Repeated calls cycle through all of them."""
        things = self._things.get(user, OrderedDict())
        found = list(islice(things, count))
        for thing in found:
            things.move_to_end(thing)
        return found

    def refusal(self, user: str, limit: int) -> str:
        """Return why ``user`` may take no more of ``limit``, or "" if it may.

        The text is meant for the end of an error message. An example is "this client
        holds the most of them".
        """
        if self.used < limit:
            return ""
        most = self.held_by(self.heaviest())
        return refusal(self.held_by(user), most, self.used, limit)


def refusal(own: int, heaviest: int, used: int, limit: int) -> str:
    """Like ``is_refused``, but return the reason as text, or "" if not refused."""
    if not is_refused(own, heaviest, used, limit):
        return ""
    share = "none" if not own else "the most" if own >= heaviest else "some"
    return f"this client holds {share} of them"
