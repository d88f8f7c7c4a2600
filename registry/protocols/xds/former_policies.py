"""Remembers replaced policies, because xDS clients may still use their routes.

Unlike the rest of xDS, this module follows the catalog from the replica's start. The
reason is that even a replica's first xDS request may come from a client that still has
the old routes.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import islice

from registry.model import ServiceName
from registry.protocols.frontend import Context
from registry.state.catalog.event_log import CatalogEvent
from registry.state.catalog.machine import Listener
from registry.state.catalog.policies.policy import DEFAULT, Policy

# After a route is replaced, its xDS clusters remain for this long, and keep their
# endpoints.
RECENT_S = 5.0
# The most replaced policies that are remembered. The oldest are forgotten first.
MAX_FORMER_POLICIES = 10_000
# At most this many replaced policies of one service count as recent.
MAX_RECENT = 10


@dataclass(slots=True)
class FormerPolicy:
    service: str
    policy: Policy
    # Whether stable cluster names were allowed while the policy was in force.
    had_stable_names: bool
    # The index of the log entry that replaced the policy.
    end_index: int
    is_recent: bool


class FormerPolicies(Listener):
    """Remembers the replaced policies of all services.

    When an upgrade turns on stable cluster names (see ``subsets``), the clusters in the
    routes get new names. So at that moment, every policy that has routes counts as
    replaced.
    """

    def __init__(self, context: Context, notify: Callable[[str], None]) -> None:
        """``notify`` is a callback that gets the name of a service.

        It is called when the service's clusters change although its policy has not, for
        example because a replaced policy is no longer recent.
        """
        self._context = context
        self._catalog = catalog = context.catalog
        self._notify = notify
        # The current policies, but only those that have routes.
        self._present: dict[str, Policy] = {
            name: policy
            for name in catalog.policies.names()
            if (policy := catalog.policies.in_force(name)).routes
        }
        # In both queues, the oldest policy comes first.
        self._all: deque[FormerPolicy] = deque()
        self._by_service: dict[str, deque[FormerPolicy]] = {}
        # This object knows all policy changes after this index.
        self._known_since = catalog.index
        self.allows_stable_names = catalog.rules.stable_cluster_names
        # When the routes of a service were last replaced by new routes, by the event
        # loop's clock.
        self.changed_s = float("-inf")

    def recent(self, service: str) -> list[FormerPolicy]:
        """Return the policies replaced within ``RECENT_S``, the newest first."""
        newest = islice(reversed(self._by_service.get(service, ())), MAX_RECENT)
        return [each for each in newest if each.is_recent]

    def all_recent(self) -> Iterator[FormerPolicy]:
        """Yield the recently replaced policies of all services.

        It is safe to await between two items.
        """
        for service in list(self._by_service):
            yield from self.recent(service)

    def in_force_at(self, service: str, index: int) -> FormerPolicy | None:
        """Return the former policy that was in force at ``index``.

        Return None if that policy's routes are still in force, or if this replica does
        not know the policy.
        """
        if index < self._known_since:
            return None
        formers = self._by_service.get(service, ())
        return next((each for each in formers if each.end_index > index), None)

    def policy_changed(self, name: ServiceName) -> None:
        former = self._present.pop(name, DEFAULT)
        policy = self._catalog.policies.in_force(name)
        if policy.routes:
            self._present[name] = policy
        if policy.routes != former.routes:
            self._remember(name, former)

    def applied(self, index: int, events: list[CatalogEvent]) -> None:
        if self._catalog.rules.stable_cluster_names != self.allows_stable_names:
            for name, policy in self._present.items():
                self._remember(name, policy)
                self._notify(name)
            self.allows_stable_names = not self.allows_stable_names

    def restored(self) -> None:
        self._known_since = self._catalog.index
        for name in {*self._present, *self._catalog.policies.names()}:
            self.policy_changed(ServiceName(name))
        # The snapshot's schema may turn stable cluster names on or off, which `applied`
        # detects. Call it a moment later, because the catalog sets the snapshot's
        # schema only after this method has returned.
        asyncio.get_running_loop().call_soon(self.applied, self._catalog.index, [])

    def _remember(self, service: str, policy: Policy) -> None:
        loop = asyncio.get_running_loop()
        former = FormerPolicy(
            service,
            policy,
            self.allows_stable_names,
            self._catalog.index,
            # A change that is replayed from the log at startup may be days old, so it
            # does not count as recent.
            is_recent=self._context.view().caught_up,
        )
        self._by_service.setdefault(service, deque()).append(former)
        self._all.append(former)
        if len(self._all) > MAX_FORMER_POLICIES:
            self._forget_oldest()
        if service in self._present:
            self.changed_s = loop.time()
        if former.is_recent:
            loop.call_later(RECENT_S, self._age, former)

    def _age(self, former: FormerPolicy) -> None:
        former.is_recent = False
        self._notify(former.service)

    def _forget_oldest(self) -> None:
        oldest = self._all.popleft()
        self._known_since = max(self._known_since, oldest.end_index)
        self._by_service[oldest.service].popleft()
        if not self._by_service[oldest.service]:
            del self._by_service[oldest.service]
