"""A bounded cache of pools: the lists of instances that picks choose from."""

from collections import OrderedDict
from collections.abc import Callable
from functools import partial

from registry.limits.budgets.memory_budget import Worth
from registry.routing.picks.slow_start import SlowStart
from registry.selection.destinations import Callee
from registry.selection.pools import ServicePools, address_of
from registry.selection.results import Meaning
from registry.state.catalog.commands import Key
from registry.state.catalog.views import Catalog

MAX_POOLS = 20_000
# The most instances in all pools together. Beyond this limit or ``MAX_POOLS``, the
# pools of the least recently used service are dropped.
MAX_CANDIDATES = 300_000
# The approximate memory of a service, a pool and a candidate.
SERVICE_BYTES, POOL_BYTES, CANDIDATE_BYTES = 2_500, 2_300, 200


class Pools:
    """The pools of all services, each made when it is first needed.

    Invariant: ``pools`` is the number of pools, and ``candidates`` is the number of
    instances in them.
    """

    evictable_up_to = Worth.FAILING

    def __init__(
        self,
        catalog: Catalog,
        slow_start: SlowStart,
        random: Callable[[], float],
        load: Callable[[str, str], int],
        max_pools: int = MAX_POOLS,
        max_candidates: int = MAX_CANDIDATES,
    ) -> None:
        """``load(name, address)`` returns an instance's number of calls in flight."""
        self._catalog = catalog
        self._slow_start = slow_start
        self._random = random
        self._load = load
        self._max_pools = max_pools
        self._max_candidates = max_candidates
        self._services: OrderedDict[str, ServicePools] = OrderedDict()
        self.pools = 0
        self.candidates = 0

    def of(
        self, name: str, now_s: float, *, is_fresh: bool = False
    ) -> ServicePools | None:
        """Return a service's pools; None if it has neither instances nor a failover.

        The pools of a large service may be stale for a moment, unless ``is_fresh``.
        """
        service = self._services.get(name)
        if service is not None:
            self._services.move_to_end(name)
            service.is_stale = service.index != self._catalog.service_index(name)
            if not service.is_stale:
                return service
            is_resting = now_s < service.rest_until_s and not is_fresh
            if is_resting and service.policy is self._catalog.policies.in_force(name):
                return service
        view = self._catalog.service(name)
        policy = self._catalog.policies.in_force(name)
        if view is None and not policy.failover:
            if service is not None:
                service.clear()
                del self._services[name]
            return None
        if service is None:
            service = self._services[name] = ServicePools(
                name,
                since_s=self._slow_start.since_s,
                random=self._random,
                load=partial(self._load, name),
                shown=self._catalog.instance_at,
                resized=self._resize,
            )
        # Compare the view and policy objects, not log indexes: a service without
        # instances has no log index that would show a change.
        if view is not service.callee.view or policy is not service.policy:
            service.update(Callee(name, view, policy, former=service.callee), now_s)
        service.is_stale = False
        return service

    @property
    def memory_bytes(self) -> int:
        own_bytes = SERVICE_BYTES * len(self._services) + POOL_BYTES * self.pools
        return own_bytes + CANDIDATE_BYTES * self.candidates

    def names(self) -> list[str]:
        return list(self._services)

    def forget(self, name: str) -> None:
        """Drop the pools of a service.

        If the service still has instances, its load balancers are kept: new balancers
        could begin with the same picks each time, which would be unfair. Round robin
        has no such problem, because it begins at a random instance. So the balancers
        are dropped if they all use round robin.
        """
        if (service := self._services.get(name)) is not None:
            service.clear()
            if service.can_restart() or not self._catalog.counts(name)[0]:
                self._services.pop(name, None)

    def released(self, key: Key) -> None:
        """Tell the balancers of a service that a call to an instance has ended."""
        service = self._services.get(key[0])
        if service is not None:
            service.released(address_of(key))

    def measured(
        self, key: Key, latency_ms: float, now_s: float, meaning: Meaning
    ) -> None:
        """Give the result of a call to the balancers of its service."""
        service = self._services.get(key[0])
        if service is not None and service.is_adaptive:
            service.measured(address_of(key), latency_ms / 1_000, now_s, meaning)

    def _resize(self, pools: int, candidates: int) -> None:
        self.pools += pools
        self.candidates += candidates
        while len(self._services) > 1 and (
            self.pools > self._max_pools or self.candidates > self._max_candidates
        ):
            _, oldest = self._services.popitem(last=False)
            oldest.close()
