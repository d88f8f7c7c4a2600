"""The share of a route's calls that each version really gets. Pure.

It uses the pools and the order of parts that picks use. So it also shows where the
calls go that a split means for a version without instances.
"""

from collections import defaultdict
from collections.abc import Sequence

from registry.catalog.policies.policy import Policy, Subset
from registry.catalog.policies.policy_history import default_route
from registry.catalog.records import ServiceView, view_of
from registry.model import Instance, Registration, ServiceName
from registry.selection.pools import ROUND_ROBIN, PickPool, ServicePools
from registry.selection.routes import Part, Parts, draws_of
from registry.selection.steps import is_in, subsets_of

# Least connections uses weights only while every instance has a call in flight.
_IN_TURN = (ROUND_ROBIN, "least_connections")


class _NoFilter:
    is_empty = True

    def matches(self, instance: Instance) -> bool:
        return instance is not None


_NO_FILTER = _NoFilter()


class RouteShares:
    """The calls of one route, for callers without a zone or a filter.

    Instances in slow start count in full. A ``place`` is that of a share in the route's
    split; a route without a split has only the place 0.
    """

    def __init__(
        self, view: ServiceView | None, policy: Policy, strategy: str, route: int | None
    ) -> None:
        """``strategy`` is the registry's setting.

        Without ``route``: the calls that match no condition.
        """
        self._service = ServicePools(
            "", since_s=lambda _: None, random=lambda: 0.0, load=lambda _: 0
        )
        self._service.update(view or view_of(ServiceName(""), 0, (), {}), policy, 0.0)
        self._strategy = policy.balancing.policy or strategy
        self._draws = {
            max(0, parts[0].share): (pct, parts)
            for pct, parts in draws_of(policy.routes, route)
        }
        self._parts = sorted(next(iter(self._draws.values()))[1])
        self._fractions: dict[Part, dict[str, float]] = {}

    def __len__(self) -> int:
        return len(self._parts)

    def by_version(self) -> dict[str, float]:
        """Return percentages. They make 100, or are empty if there is no instance."""
        shares: dict[str, float] = defaultdict(float)
        for place, (pct, _) in self._draws.items():
            for version, fraction in self.taking(place).items():
                shares[version] += pct * fraction
        return {version: round(pct, 3) for version, pct in shares.items()}

    def serves(self, place: int) -> bool:
        """True if the share's own instances take the calls that are meant for it."""
        own = self._parts[place]
        if (pool := self._pool(own)) is None or place not in self._draws:
            return pool is not None
        return self._taker(self._draws[place][1]) == own

    def taking(self, place: int) -> dict[str, float]:
        """Return the fraction of a share's calls that each version gets."""
        draw = self._draws.get(place)
        if draw is None or (part := self._taker(draw[1])) is None:
            return {}
        if part not in self._fractions:
            pool = self._pool(part)
            assert pool is not None
            weights: dict[str, float] = defaultdict(float)
            for one in (instance.registration for instance in pool.instances):
                weights[one.version] += weight_of(one, self._strategy) or 1
            total = sum(weights.values())
            self._fractions[part] = {v: w / total for v, w in weights.items()}
        return self._fractions[part]

    def _taker(self, parts: Parts) -> Part | None:
        """Parts in panic come last, as in ``Chooser.choose``."""
        last_resort = None
        for part in parts:
            if (pool := self._pool(part)) is not None:
                if not pool.is_last_resort:
                    return part
                last_resort = last_resort or part
        return last_resort

    def _pool(self, part: Part) -> PickPool | None:
        return self._service.pool(part, _NO_FILTER, "", 0.0)


def shares_of(
    view: ServiceView | None, policy: Policy, strategy: str, route: int | None = None
) -> dict[str, float]:
    """Return the percentages of a route by version; see ``RouteShares``."""
    return RouteShares(view, policy, strategy, route).by_version()


def held_back(
    view: ServiceView, policy: Policy, healthy: Sequence[Registration]
) -> list[str]:
    """Return those of their versions that the default route's split leaves at 0 %.

    A version that a route with conditions may reach is not among them.
    """
    if (default := default_route(policy)) is None:
        return []
    idle = [share.subset for share in default.split if not share.pct]
    others = [subset for route in policy.routes[:-1] for subset in subsets_of(route)]

    def versions_in(subsets: list[Subset]) -> set[str]:
        return {r.version for r in healthy if any(is_in(r, one) for one in subsets)}

    if versions := versions_in(idle) - versions_in(others):
        versions -= shares_of(view, policy, ROUND_ROBIN).keys()
    return sorted(versions)


def weight_of(registration: Registration, strategy: str) -> float:
    """Return what an instance weighs among others; 0: it is in reserve."""
    weight = registration.weight
    if strategy in _IN_TURN:
        return 1 if weight else 0
    return weight
