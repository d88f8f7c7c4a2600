"""The share of a route's calls that each version really gets. Pure.

It uses the pools and the order of parts that picks use. So it also shows where the
calls go that a split means for a version without instances.
"""

from collections import defaultdict

from registry.catalog.policy import Policy
from registry.catalog.records import ServiceView
from registry.model import Instance, Registration
from registry.selection.pools import ROUND_ROBIN, PickPool, ServicePools
from registry.selection.routes import Parts, draws_of


class _NoFilter:
    is_empty = True

    def matches(self, instance: Instance) -> bool:
        return instance is not None


_NO_FILTER = _NoFilter()


def shares_of(
    view: ServiceView | None, policy: Policy, strategy: str, route: int | None = None
) -> dict[str, float]:
    """Return percentages by version, for callers without a zone or a filter.

    They make 100, or are empty if the calls find no instance. ``strategy`` is the
    registry's setting. Without ``route``: of the calls that match no condition.
    """
    if view is None:
        return {}
    service = ServicePools(
        view.name, since_s=lambda _: None, random=lambda: 0.0, load=lambda _: 0
    )
    service.update(view, policy, 0.0)
    strategy = policy.balancing.policy or strategy
    shares: dict[str, float] = defaultdict(float)
    for pct, parts in draws_of(policy.routes, route):
        if (pool := _first_pool(service, parts)) is None:
            return {}
        registrations = [one.registration for one in pool.instances]
        weights = [weight_of(one, strategy) or 1 for one in registrations]
        each = pct / sum(weights)
        for registration, weight in zip(registrations, weights, strict=True):
            shares[registration.version] += each * weight
    return {version: round(pct, 3) for version, pct in shares.items()}


def weight_of(registration: Registration, strategy: str) -> float:
    """Return what an instance weighs among others; 0: it is in reserve."""
    weight = registration.weight
    return min(1, weight) if strategy == ROUND_ROBIN else weight


def _first_pool(service: ServicePools, parts: Parts) -> PickPool | None:
    """Parts in panic come last, as in ``Chooser.choose``."""
    last_resort = None
    for part in parts:
        pool = service.pool(part, _NO_FILTER, "", 0.0)
        if pool is not None and not pool.is_last_resort:
            return pool
        last_resort = last_resort or pool
    return last_resort
