"""A leader task that keeps the traffic splits of canary releases up to date.

If a version appears during a release, this task gives it a share of the calls. The task
also removes a split that no longer has any effect, for example because all remaining
instances run the new version.

The task never changes a split that was written by hand. It looks only at the instances
in this datacenter, and leaves the split as it is while the service is failed over.
"""

import asyncio
from contextlib import suppress

from registry.errors import CanaryRefused, RegistryError
from registry.model import ServiceName
from registry.replication.context import ReplicaContext
from registry.routing.canaries.plans import Plan, Planner
from registry.selection.destinations import taker
from registry.selection.lookups import callee_in, destinations_in
from registry.state.catalog.commands import SetPolicy

EACH_S = 1.0
# A split that is no longer needed is removed only after this time, as a retired version
# that has crashed may come back.
NEEDLESS_S = 600.0


def planner_of(context: ReplicaContext, name: str, strategy: str) -> Planner:
    """Return the planner for a service as it is now. Raises CanaryRefused."""
    catalog = context.catalog
    policy, release = catalog.policies.in_force(name), catalog.policies.release(name)
    return Planner(name, catalog.own_service(name), policy, release, strategy)


class SplitKeeper:
    """Adapts the splits of releases to the instances that exist now.

    ``strategy`` is the load balancing strategy if a policy sets none.
    """

    def __init__(self, context: ReplicaContext, strategy: str) -> None:
        self._context = context
        self._catalog = context.catalog
        self._lane = context.pacer.lane("releases")
        self._strategy = strategy
        # For each service: the service's log index and the policy's log position when
        # this task last examined the service. If both are unchanged, the service can be
        # skipped.
        self._seen: dict[ServiceName, tuple[int, int]] = {}
        self._needless_since_s: dict[ServiceName, float] = {}

    async def run(self) -> None:
        """Check the releases every second, until cancelled."""
        self._seen, self._needless_since_s = {}, {}
        while True:
            await asyncio.sleep(EACH_S)
            # A failed write needs no retry: the next check finds the same differences.
            with suppress(RegistryError):
                await self.look()

    async def look(self) -> None:
        """Check each release once, and write the policies whose split must change."""
        releases = self._catalog.policies.history.releases
        for name in self._seen.keys() - releases.keys():
            del self._seen[name]
            self._needless_since_s.pop(name, None)
        async for name in self._lane.paced(list(releases)):
            record = self._catalog.policies.get(name)
            if record is None or self._catalog.policies.release(name) is None:
                continue
            state = (self._catalog.service_index(name), record.position)
            if state == self._seen.get(name) and not self._is_due(name):
                continue
            if (plan := self._plan(name)) is not None:
                command = SetPolicy(
                    name=name,
                    policy=plan.policy,
                    expected=record.position,
                    at_ms=self._context.clock.wall_ms(),
                    is_automatic=True,
                    release=plan.release,
                )
                await self._context.propose(command)
            self._seen[name] = state

    def _is_due(self, name: ServiceName) -> bool:
        now_s = self._context.clock.now_s()
        return now_s - self._needless_since_s.get(name, now_s) >= NEEDLESS_S

    def _is_failed_over(self, name: ServiceName) -> bool:
        catalog = self._catalog
        if catalog.policies.in_force(name).failover:
            found = taker(destinations_in(catalog, callee_in(catalog, name)))
            # A service whose calls reach no instance at all also counts as failed over:
            # its failover service will take the calls as soon as that service has an
            # instance.
            if found is None or found.name != name:
                return True
        return catalog.failovers.get(name) is not None

    def _plan(self, name: ServiceName) -> Plan | None:
        if self._is_failed_over(name):
            # Leave the split unchanged during a failover, as the other datacenter may
            # still run a version that is retired here.
            self._needless_since_s.pop(name, None)
            return None
        try:
            planner = planner_of(self._context, name, self._strategy)
            if not planner.is_needless():
                self._needless_since_s.pop(name, None)
            elif self._is_due(name):
                return planner.without_split()
            else:
                self._needless_since_s.setdefault(name, self._context.clock.now_s())
            return planner.adapted()
        # Keep the split unchanged. Its last share matches any version, so that share
        # still takes the calls that the other shares cannot serve.
        except CanaryRefused:
            return None
