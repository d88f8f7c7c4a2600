"""Finds the part of a service that a call belongs to, by routes and splits. Pure.

With a key, random choices depend on the key alone, so every replica and every client
makes the same ones.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Mapping, Sequence
from hashlib import blake2b
from itertools import accumulate, pairwise
from struct import Struct
from typing import NamedTuple

from registry.catalog.policies.policy import Route, Subset, attribute_name
from registry.names.leader_tag import LEADER
from registry.names.remote_names import is_remote

# Splits are exact to a thousandth of a percent.
_POINTS = 100_000
_unpack = Struct(">Q").unpack


class Part(NamedTuple):
    """A part of a service: a route of its policy, or a share of the route's split."""

    # -1: no route, so all instances.
    route: int
    # -1: the route has no split.
    share: int


Parts = tuple[Part, ...]
WHOLE = Part(-1, -1)
UNROUTED: Parts = (WHOLE,)

# A route's conditions, the points between its shares, and the parts for each share.
_Row = tuple[tuple[tuple[str, str], ...], list[float], list[Parts]]


class RouteTable:
    """The routes of one service, prepared for picks."""

    def __init__(
        self, service: str, routes: Sequence[Route], random: Callable[[], float]
    ) -> None:
        self._point_of = points_of(service, b"split")
        self._zone_point_of = points_of(service, b"zone")
        self._random = random
        self._rows = [_row(number, route) for number, route in enumerate(routes)]
        # The attributes that any route looks at.
        self.names = {name for match, _, _ in self._rows for name, _ in match}

    def parts(self, attributes: Mapping[str, str], key: str) -> Parts:
        """Return the parts that may take a call, the preferred one first.

        The names in ``attributes`` are those of ``attribute_name``. The other shares of
        a split follow the drawn one, in case that has no instance. Equal results are
        the same object.
        """
        for match, borders, orders in self._rows:
            for name, value in match:
                if attributes.get(name) != value:
                    break
            else:
                if not borders:
                    return orders[0]
                point = self._point_of(key) if key else 100.0 * self._random()
                return orders[bisect_right(borders, point)]
        return UNROUTED

    def stays_near(self, key: str, share: float) -> bool:
        """Decide whether a call belongs to the share that the caller's zone keeps."""
        return (self._zone_point_of(key) if key else 100 * self._random()) < 100 * share


def asks_for_leader(tags: Iterable[str]) -> bool:
    """True if a call with these tags is ``UNROUTED`` where a service holds elections.

    Routes choose among instances. An election leaves no choice, so a route could only
    hide the leader. A service's own tag ``leader`` may mark one instance per route.
    """
    return any(part.strip() == LEADER for tag in tags for part in tag.split(","))


def may_fail_over(other: str, tags: Iterable[str]) -> bool:
    """True if a call with these tags may go to a service in a policy's ``failover``.

    Another datacenter has a leader of its own, which must not get the calls for ours.
    """
    return not (is_remote(other) and asks_for_leader(tags))


def _row(number: int, route: Route) -> _Row:
    match = tuple([(attribute_name(n), value) for n, value in route.match.items()])
    if not route.split:
        return match, [], [(Part(number, -1),)]
    parts = [Part(number, share) for share in range(len(route.split))]
    # The last share that gets any calls also gets what rounding leaves over.
    last = max(i for i, share in enumerate(route.split) if share.pct or i == 0)
    borders = list(accumulate(share.pct for share in route.split[:last]))
    orders = [(parts[i], *parts[:i], *parts[i + 1 :]) for i in range(last + 1)]
    return match, borders, orders


def draws_of(routes: Sequence[Route], number: int | None) -> list[tuple[float, Parts]]:
    """Return each result that ``RouteTable.parts`` has for a route, and its percentage.

    Without a number: for the calls that match no condition.
    """
    if number is None:
        if not routes or routes[-1].match:
            return [(100.0, UNROUTED)]
        number = len(routes) - 1
    _, borders, orders = _row(number, routes[number])
    pcts = [high - low for low, high in pairwise([0.0, *borders, 100.0])]
    return [(pct, parts) for pct, parts in zip(pcts, orders, strict=True) if pct > 0]


def subset_of(routes: Sequence[Route], part: Part) -> Subset | None:
    """Return the conditions of a part; None if it is the whole service."""
    if part.route < 0:
        return None
    route = routes[part.route]
    return route.subset if part.share < 0 else route.split[part.share].subset


def trial_parts(routes: Sequence[Route], parts: Parts, key: str) -> Parts:
    """Return the parts whose half-open instances may get a call as a trial call.

    A call without a key could have been drawn for any share above 0 %. Otherwise a
    small canary would wait long for its trial calls.
    """
    if key:
        return parts[:1]
    return (parts[0], *[p for p in parts[1:] if routes[p.route].split[p.share].pct])


def points_of(service: str, purpose: bytes) -> Callable[[str], float]:
    """Return a function from keys to points in [0, 100). It must never change.

    Points for different ``purpose``s (up to 16 bytes) are independent of each other.
    """
    begun = blake2b(f"{service}\0".encode(), digest_size=8, person=purpose)

    def point_of(key: str) -> float:
        hashed = begun.copy()
        hashed.update(key.encode("utf-8", "surrogatepass"))
        number: int = _unpack(hashed.digest())[0]
        return number % _POINTS * 100 / _POINTS

    return point_of
