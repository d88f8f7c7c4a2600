"""Finds the route of a call, and the share of that route's split that gets the call.

For a call with a routing key, the share depends on that key alone, so every replica and
every client chooses the same share.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Mapping, Sequence
from enum import IntEnum
from hashlib import blake2b
from itertools import accumulate
from struct import Struct

from msgspec.structs import replace

from registry.state.catalog.policies.policy import Route, attribute_name
from registry.state.catalog.policies.subsets import subsets_of
from registry.support.names.leader_tag import LEADER

# Splits are exact to a thousandth of a percent.
_POINTS = 100_000
_unpack = Struct(">Q").unpack

# Shares are identified by their index in the split. This value stands for an extra
# share that exists during a canary release. It holds the instances in other datacenters
# whose version the split does not name.
UNNAMED = -1


class Risk(IntEnum):
    """How likely the versions in a share are to be bad."""

    PROVEN = 0
    CANARY = 1
    # Versions that are rolled back or retired, either here or in the datacenter where
    # they run.
    RETIRED = 2


class Split:
    """Divides the calls of one route into shares, such as 90 % and 10 %.

    Each share has a subset of the instances and a percentage. A route that names one
    subset instead of a split has a single share of 100 %. In the code, ``share`` is an
    index into ``subsets`` and ``pcts``, or ``UNNAMED``.
    """

    def __init__(self, service: str, number: int, route: Route) -> None:
        # The route's position in the policy; -1 for calls that take no route.
        self.number = number
        self.route = route
        self.subsets = subsets_of(route)
        self.pcts = [share.pct for share in route.split] or [100.0]
        self.in_use = [share for share, pct in enumerate(self.pcts) if pct] or [0]
        # Any rounding remainder goes to the last share that is above 0 %.
        self._borders = list(accumulate(self.pcts[: self.in_use[-1]]))
        self._point_of = points_of(service, b"split")
        *named, last = self.subsets
        # Recognize the split of a canary release by its form. A release writes one
        # share per version, in this order: old versions, canary, retired versions. It
        # then adds a last share that has 0 % and names no version.
        self.is_release = not self.pcts[-1] and all(
            one.version and replace(one, version="") == last for one in named
        )
        self.is_for_leader = all(LEADER in self.subsets[s].tags for s in self.in_use)
        # ``substitutes`` is the order of fallbacks: if a share has no instances, its
        # calls go to the first of these shares that has some. A release names only the
        # versions that run in this datacenter. So the extra share UNNAMED is added for
        # the versions that only other datacenters run.
        unnamed = [UNNAMED] if self.is_release else []
        self.substitutes = (0, *unnamed, *range(1, len(self.subsets)))

    def draw(self, key: str, random: Callable[[], float]) -> int:
        """Choose a call's share of the split, by its routing key or at random."""
        if not self._borders:
            return 0
        point = self._point_of(key) if key else 100.0 * random()
        return bisect_right(self._borders, point)

    def retires(self, version: str) -> bool:
        """True if a version is meant to get no calls, as after a rollback.

        During a release, only a version that the split names can be retired. Any other
        version has appeared since the release began, and is about to get a share.
        """
        if any(self.subsets[share].version in ("", version) for share in self.in_use):
            return False
        return not self.is_release or any(s.version == version for s in self.subsets)

    def risk(self, share: int) -> Risk:
        """Guess whether a share's version is proven, a canary, or retired.

        A split does not say which share is the canary. In a release's split, the canary
        is taken to be the last share above 0 %. In any other split, it is taken to be
        the smallest share. So an old version that gets only a part of the calls may be
        mistaken for a canary.
        """
        if share == UNNAMED:
            return Risk.PROVEN
        version = self.subsets[share].version
        others = [s for s in self.in_use if self.subsets[s].version != version]
        if not (self.pcts[share] and version and others):
            return Risk.RETIRED if self.retires(version) else Risk.PROVEN
        is_smallest = all(self.pcts[share] < self.pcts[other] for other in others)
        is_canary = share == self.in_use[-1] if self.is_release else is_smallest
        return Risk.CANARY if is_canary else Risk.PROVEN


class RouteTable:
    """The routes of one service, prepared for picks."""

    def __init__(self, service: str, routes: Sequence[Route]) -> None:
        self.routes = routes
        self._rows = [
            (
                [(attribute_name(name), value) for name, value in route.match.items()],
                Split(service, number, route),
            )
            for number, route in enumerate(routes)
        ]
        # The attributes that any route looks at.
        self.names = {name for match, _ in self._rows for name, _ in match}

    def split_for(self, attributes: Mapping[str, str]) -> Split:
        """Return the split of the first route that matches a call's attributes.

        The attributes' names must be normalized with ``attribute_name``.
        """
        for match, split in self._rows:
            for name, value in match:
                if attributes.get(name) != value:
                    break
            else:
                return split
        return UNROUTED


def ordinary_split(routes: Sequence[Route]) -> Split:
    """Return the split of the default route, which has no ``match`` conditions.

    Do not call ``draw`` on the result. This split is built without the service's name,
    which is part of the hash, so it would send routing keys to the wrong shares.
    """
    found = (Split("", n, route) for n, route in enumerate(routes) if not route.match)
    return next(found, UNROUTED)


def is_releasing(routes: Sequence[Route]) -> bool:
    """True while a release divides the calls between versions."""
    split = ordinary_split(routes)
    return split.is_release and len(split.in_use) > 1


def asks_for_leader(tags: Iterable[str]) -> bool:
    """True if a caller's tags include ``leader``, even inside a list like ``a,b``."""
    return any(part.strip() == LEADER for tag in tags for part in tag.split(","))


def points_of(service: str, purpose: bytes) -> Callable[[str], float]:
    """Return a function that hashes routing keys to points in [0, 100).

    The hash must never change, as all replicas and clients must agree on it. Points for
    different values of ``purpose`` (up to 16 bytes) are independent of each other.
    """
    begun = blake2b(f"{service}\0".encode(), digest_size=8, person=purpose)

    def point_of(key: str) -> float:
        hashed = begun.copy()
        hashed.update(key.encode("utf-8", "surrogatepass"))
        number: int = _unpack(hashed.digest())[0]
        return number % _POINTS * 100 / _POINTS

    return point_of


# The split for calls that take no route, and so may go to any instance.
UNROUTED = Split("", -1, Route())
