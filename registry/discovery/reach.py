"""Works out where a service's routes lead, cheaply enough to run for all services.

It applies ``destinations`` to a sample of the instances, and caches the result.
"""

from collections import Counter
from collections.abc import Hashable
from functools import cache
from weakref import WeakKeyDictionary

from msgspec import Struct
from msgspec.structs import replace

from registry.limits.budgets.cache import Cache
from registry.model import Instance
from registry.selection.destinations import (
    ORDINARY,
    Callee,
    CallKind,
    destinations,
    taker,
)
from registry.selection.lookups import callee_in
from registry.state.catalog.policies.policy import Policy, Route
from registry.state.catalog.policies.policy_history import ReleasePhase
from registry.state.catalog.policies.subsets import labels_for, subsets_of
from registry.state.catalog.records import view_of
from registry.state.catalog.views import Catalog

# How many services the cache holds, and the approximate memory of each entry.
MAX_KEPT, KEPT_BYTES = 50_000, 600


class Gap(Struct, frozen=True, gc=False):
    """A route that leads neither to an instance of its service nor to a stand-in."""

    route: Route
    is_for_leader: bool
    # The failover service that takes the route's calls. Empty if the calls fail.
    taken_by: str


class Reach(Struct, frozen=True, gc=False):
    """Where the calls of a service go, and which routes lead to no instance."""

    # The service that gets the ordinary calls, which are those that match no special
    # route. It is this service or a failover service, or empty if the calls fail.
    taken_by: str
    # The routes that lead to no instance, in the policy's order. The default route
    # comes last.
    gaps: tuple[Gap, ...] = ()
    # How many of the service's own listed instances have a rolled-back or retired
    # version.
    retired: int = 0


# The caches of ``reach_of``. An entry holds a ``Reach``, and the log indexes of the
# data that it was computed from. After a restore, the same index can stand for
# different data, so old entries must not be used. A restore replaces the object
# ``catalog.instances``, so each such object gets a cache of its own.
_kept = WeakKeyDictionary[object, Cache[str, tuple[object, Reach]]]()


def policy_matters(catalog: Catalog, name: str) -> bool:
    """True if a service's policy can affect the service's state, such as `down`."""
    policy = catalog.policies.in_force(name)
    if policy.routes or not policy.failover:
        return bool(policy.routes)
    own = catalog.instances.service(name)
    return own is None or not own.has_available


def reach_of(catalog: Catalog, name: str) -> Reach:
    """Return where a service's calls go.

    The result is cached until its inputs change.
    """
    if not policy_matters(catalog, name):
        return Reach(name if catalog.counts(name)[1] else "")
    if (kept := _kept.get(catalog.instances)) is None:
        kept = _kept[catalog.instances] = Cache(MAX_KEPT, unit_bytes=KEPT_BYTES)
    policies = catalog.policies
    others = policies.in_force(name).failover
    # Store each policy's position, not the policy, so that the cache does not keep
    # deleted policies in memory.
    records = [(one, policies.get(one)) for one in (name, *others)]
    services = [(catalog.service_index(one), r and r.position) for one, r in records]
    inputs = services, others and catalog.vacated(name)
    if (found := kept.get(name)) is None or found[0] != inputs:
        found = inputs, _reach(catalog, callee_in(catalog, name))
        kept.put(name, found, 1)
    return found[1]


def is_replaced(catalog: Catalog, name: str) -> bool:
    """True if all instances are ejected, and a failover service gets the calls.

    Callers that follow policies then make only trial calls to the service.
    """
    if not catalog.is_panic(name) or not catalog.policies.in_force(name).failover:
        return False
    return reach_of(catalog, name).taken_by not in ("", name)


def would_reach(catalog: Catalog, name: str, source: str) -> bool:
    """True if calls to ``name`` would find an instance after a failover to ``source``.

    ``source`` is a service of another datacenter. Only ordinary calls are tested, which
    are those that match no special route.
    """
    ours = callee_in(catalog, name)
    theirs = Callee(source, catalog.service(source), ours.policy)
    taken = {*ours.addresses, *catalog.vacated(name)}
    emptied = Callee(name, None, replace(ours.policy, failover=(source,)))
    find = {source: _sample(theirs, ours.policy, taken)}.get
    return taker(destinations(emptied, ORDINARY, find, taken)) is not None


def _reach(catalog: Catalog, ours: Callee) -> Reach:
    policy, gaps = ours.policy, []
    taken = {*ours.addresses, *catalog.vacated(ours.name)} if policy.failover else set()
    sample = _sample(ours, policy, set())
    find = cache(lambda name: _sample(callee_in(catalog, name), policy, taken))
    for route in (*policy.routes, Route()):
        call = CallKind(attributes=route.match)
        found = taker(destinations(sample, call, find, taken))
        taken_by = found.name if found else ""
        if taker(destinations(sample, call, lambda _: None)) is None:
            split = sample.split_for(call)
            gaps.append(Gap(split.route, split.is_for_leader, taken_by))
        if not route.match:  # A route without a match takes all remaining calls.
            break
    return Reach(taken_by, tuple(gaps), _retired(catalog, ours))


def _retired(catalog: Catalog, ours: Callee) -> int:
    """Count the service's own listed instances whose version is retired.

    A canary at 0 % is not retired, nor is a version that has its own route.
    """
    split, release = ours.split_for(ORDINARY), catalog.policies.release(ours.name)
    routes = () if split.is_release else ours.policy.routes
    used = {s.version for route in routes if route.match for s in subsets_of(route)}
    if release is not None and release.phase is ReleasePhase.RUNNING:
        used.add(release.version)
    listed = [one.registration for one in ours.view.listed] if ours.view else []
    counts = Counter([one.version for one in listed if not one.datacenter])
    return sum(n for v, n in counts.items() if v not in used and split.retires(v))


def _sample(service: Callee, origin: Policy, taken: set[tuple[str, int]]) -> Callee:
    """Return a small version of a service that is routed in the same way.

    If several instances look the same to routing, only one of them is kept.

    ``service`` is either the service that was called, or one of its failover services.
    The other two arguments describe the service that was called: ``origin`` is its
    policy, and ``taken`` holds its addresses.
    """
    if (view := service.view) is None:
        return service
    labels_of = labels_for(service.policy.routes + origin.routes)
    kinds: dict[Hashable, Instance] = {}
    for one in view.every():
        r = one.registration
        remote = r.datacenter and (r.is_held_back, (r.host, r.port) in taken)
        kinds[labels_of(r), remote, one.status, one.breaker and one.breaker.state] = one
    view = view_of(view.name, view.index, tuple(kinds.values()), {})
    return Callee(service.name, view, service.policy, former=service)
