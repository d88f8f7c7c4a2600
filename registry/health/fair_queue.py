"""Shares the concurrency limits for probes and second opinions fairly.

Each running probe holds one *place* (a slot) within a limit. When a limit is reached,
light users may still take places from a small reserve beyond the limit, and heavy users
must wait (see ``budgets.fair_share``).

The catalog does not store who registered an instance, so a "user" here is a family of
similar service names (`quotas/census.py`). While all places are taken, a census once a
second groups the services that hold places into these users:

1. Each of the largest families is one user.
2. All other families together are one user.
3. All services that held no place at the last census are one user. Otherwise a program
   that keeps registering new service names could take the whole reserve before the next
   census finds its family.

Checks with a long timeout are counted separately, and get only half of the reserve. So
they cannot block the ordinary checks for minutes, whatever their names are.
"""

from collections import Counter, OrderedDict
from collections.abc import Callable, Hashable
from heapq import nlargest
from math import inf
from operator import attrgetter

from registry.limits.budgets.fair_share import is_refused
from registry.limits.quotas.census import Census, Family
from registry.ports import Clock
from registry.state.catalog.limits import with_reserve

CENSUS_EACH_S = 1.0
MAX_LARGE = 16
# The most waiting items that one call of ``regroup`` moves from one queue to another.
MAX_MOVED = 256
# A probe timeout counts as long if it exceeds this value. The value is Consul's default
# timeout.
LONG_TIMEOUT_S = 10.0
# Special names for the groups of services that share a limit (the "users" at the top of
# this file). No service name can collide with them.
#
# - ``_SMALL``: all services that are not in one of the largest groups of similar names.
# - ``_NEW``: the services that held no slot when the groups were last formed.
# - ``_LONG``: a prefix, which gives checks with long timeouts their own groups.
_SMALL, _NEW, _LONG = "?small", "?new", " "


def counted_as(service: str, timeout_s: float) -> str:
    """Return the service name, with the ``_LONG`` prefix if the timeout is long."""
    return _LONG + service if timeout_s > LONG_TIMEOUT_S else service


class Places:
    """One concurrency limit, and which service holds each of its slots ("places")."""

    def __init__(self, clock: Clock, limit: int) -> None:
        self._clock = clock
        self._limit = self._former_limit = limit
        self._services: dict[Hashable, str] = {}
        # The places (slots of the limit) that were taken before the limit was last
        # lowered.
        self._earlier: set[Hashable] = set()
        self._census: Census | None = None
        self._counted_s = -inf
        self._large: set[str] = set()
        self._held: Counter[str] = Counter()

    def __len__(self) -> int:
        return len(self._services)

    def limit(self, limit: int) -> None:
        """Change the limit.

        After the limit is lowered, running probes may hold more slots than the new
        limit allows. Those extra slots do not use up the reserve, which is the few
        slots beyond the limit that are kept for light users.
        """
        if limit < self._limit:
            self._former_limit = self._present_limit()
            self._earlier = set(self._services)
        self._limit = limit

    def take(self, place: Hashable, service: str) -> None:
        """Record that ``service`` holds ``place``, until ``give_back`` is called."""
        self._services[place] = service
        if self._census is not None:
            self._held[self.user_of(service)] += 1

    def give_back(self, place: Hashable) -> None:
        """Free a slot that ``take`` has taken."""
        service = self._services.pop(place)
        self._earlier.discard(place)
        if self._census is not None:
            self._held[self.user_of(service)] -= 1

    def admits(self, service: str) -> bool:
        """True if a service may take another slot of the limit."""
        used = len(self._services)
        if used < self._limit and self._census is None:
            return True
        self._count()
        limit = self._present_limit()
        if service.startswith(_LONG) and 2 * used >= limit + with_reserve(limit):
            return False
        own, heaviest = self._held[self.user_of(service)], self._held.values()
        return not is_refused(own, max(heaviest, default=0), used, limit)

    def user_of(self, service: str) -> str:
        """Return the group of services ("user") to which this service belongs.

        The groups are formed anew from time to time (by ``_count``), so the result can
        change.
        """
        family = None if self._census is None else self._census.family_of(service)
        return _like(service, _NEW) if family is None else self._user_of_family(family)

    def largest(self) -> Family:
        """Return the family of similar service names with the most running probes."""
        names = Counter([one.removeprefix(_LONG) for one in self._services.values()])
        census = Census(names.items())
        return max(census, key=attrgetter("weight"), default=Family("", 0.0))

    def _user_of_family(self, family: Family) -> str:
        name = family.pattern
        return name if name in self._large else _like(name, _SMALL)

    def _present_limit(self) -> int:
        return max(self._limit, min(self._former_limit, len(self._earlier)))

    def _count(self) -> None:
        if (now_s := self._clock.now_s()) < self._counted_s + CENSUS_EACH_S:
            return
        self._census = None
        self._held.clear()
        if len(self._services) < self._limit:
            return
        self._counted_s = now_s
        self._census = Census(Counter(self._services.values()).items())
        largest = nlargest(MAX_LARGE, self._census, key=attrgetter("weight"))
        self._large = {family.pattern for family in largest}
        for family in self._census:
            self._held[self._user_of_family(family)] += round(family.weight)


def _like(name: str, user: str) -> str:
    """Return ``user``, with the ``_LONG`` prefix if ``name`` has that prefix."""
    return _LONG + user if name.startswith(_LONG) else user


class FairQueue[K: Hashable]:
    """Queues work, such as probes, until each of the ``limits`` has a free slot.

    Similar services form a group (a "user", see the top of this file), and each group
    has its own queue. The groups change over time. So the calling code has two duties:

    - If ``first`` finds no item, call ``regroup``, which moves items to the queue of
      their new group.
    - While items wait, call ``first`` again within ``CENSUS_EACH_S``.
    """

    def __init__(self, service_of: Callable[[K], str], *limits: Places) -> None:
        self._service_of = service_of
        self._limits = limits
        # Maps each user to its waiting items, and each item to the time when it began
        # to wait. Empty queues are removed.
        self._queues: dict[tuple[str, ...], OrderedDict[K, float]] = {}
        self._users: dict[K, tuple[str, ...]] = {}

    def __len__(self) -> int:
        return len(self._users)

    def put(self, key: K, since_s: float) -> None:
        """Queue an item, unless it is already queued."""
        if key not in self._users:
            user = self._users[key] = self._user_of(key)
            if user not in self._queues:
                self._queues[user] = OrderedDict()
            self._queues[user][key] = since_s

    def discard(self, key: K) -> None:
        """Remove an item from its queue, if it is waiting."""
        if (user := self._users.pop(key, None)) is not None:
            del self._queues[user][key]
            if not self._queues[user]:
                del self._queues[user]

    def clear(self) -> None:
        """Remove all waiting items."""
        self._queues, self._users = {}, {}

    def shed(self) -> None:
        """Drop the oldest item of the longest queue."""
        longest = max(self._queues.values(), key=len)
        self.discard(next(iter(longest)))

    def first(self) -> tuple[K, float] | None:
        """Return the oldest item that may start, and when it began to wait."""
        found = None
        for queue in self._queues.values():
            key, since_s = next(iter(queue.items()))
            if found is None or since_s < found[1]:
                service = self._service_of(key)
                for places in self._limits:
                    if not places.admits(service):
                        break
                else:
                    found = key, since_s
        return found

    def regroup(self) -> bool:
        """Move items to the right queue, if their service is now in another group.

        Moves at most MAX_MOVED items. Returns False if no item was moved.
        """
        moved = 0
        for user, queue in list(self._queues.items()):
            while queue and moved < MAX_MOVED:
                key, since_s = next(iter(queue.items()))
                if self._user_of(key) == user:
                    break
                self.discard(key)
                self.put(key, since_s)
                moved += 1
        return moved > 0

    @property
    def since_s(self) -> float:
        """When the oldest item began to wait, or infinity if the queue is empty."""
        return min([next(iter(q.values())) for q in self._queues.values()], default=inf)

    def older_than(self, time_s: float) -> list[K]:
        """Return the items that began to wait before ``time_s``."""
        queues = self._queues.values()
        return [key for q in queues for key, since_s in q.items() if since_s < time_s]

    def _user_of(self, key: K) -> tuple[str, ...]:
        service = self._service_of(key)
        return tuple([places.user_of(service) for places in self._limits])
