"""Orders a change of a policy's routes for REST, so that no call fails meanwhile.

Envoy asks for clusters and for routes in separate requests, even at different replicas,
and answers 503 while a route names a cluster that it does not have. No replica knows
what an Envoy has, so time gives the order:

    new clusters at once -> routes after ROUTES_DELAY_S -> end of the former clusters
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from itertools import chain

from registry.catalog.policy import Policy
from registry.protocols.xds.subsets import usable_routes

# Enough for Envoy to get a cluster and then its endpoints.
ROUTES_DELAY_S = 0.8
FORMER_CLUSTERS_KEPT_S = 5.0
# Beyond it, the clusters of a former policy end at once.
MAX_FORMER_POLICIES = 100


class Order:
    """Tell it of each changed policy. It calls ``expired`` when former clusters end."""

    def __init__(self, expired: Callable[[], None]) -> None:
        self._expired = expired
        self._former: deque[list[str]] = deque()
        # By the loop's clock. Changed routes should not be sent before.
        self.routes_due_s = 0.0

    def policy_changed(self, service: str, former: Policy, policy: Policy) -> None:
        """A service without a policy has the default one."""
        if former.routes == policy.routes:
            return
        loop = asyncio.get_running_loop()
        if policy.routes:
            self.routes_due_s = loop.time() + ROUTES_DELAY_S
        if former.routes and len(self._former) < MAX_FORMER_POLICIES:
            routes = usable_routes(service, former)
            self._former.append([name for _, names in routes for name in names])
            loop.call_later(FORMER_CLUSTERS_KEPT_S, self._expire)

    def former_clusters(self) -> Iterator[str]:
        """Return the clusters that the routes of an Envoy may still name."""
        return chain.from_iterable(self._former)

    def _expire(self) -> None:
        self._former.popleft()
        self._expired()
