"""The subscriptions of one stream, and the order of their responses. Pure.

Make before break: new clusters, their endpoints, listeners, routes, and only then the
end of clusters. So no route leads to a cluster that the client does not have.
"""

from typing import Generic

from registry.protocols.xds.grpc.subscription import R, Response, Subscription
from registry.protocols.xds.resources import Kind

_ROOTS = (Kind.CLUSTER, Kind.LISTENER)
_CALLERS = (Kind.LISTENER, Kind.ROUTE)


class Conversation(Generic[R]):
    def __init__(self, *, is_delta: bool) -> None:
        self._is_delta = is_delta
        self.subscriptions: dict[Kind, Subscription[R]] = {}

    def __len__(self) -> int:
        """Return how many names it keeps in mind."""
        return sum(map(len, self.subscriptions.values()))

    def of(self, kind: Kind) -> Subscription[R]:
        """Return the subscription that a request is about."""
        if kind not in self.subscriptions:
            self.subscriptions[kind] = Subscription(
                is_delta=self._is_delta, is_root=kind in _ROOTS
            )
        return self.subscriptions[kind]

    def respond(self) -> tuple[Kind, Response[R]] | None:
        """Return the next response. Learn all stale names before each call."""
        found = self.subscriptions
        clusters, endpoints = found.get(Kind.CLUSTER), found.get(Kind.ENDPOINTS)
        callers = {kind: found[kind] for kind in _CALLERS if kind in found}
        if clusters is not None:
            may_break = not any(each.has_news for each in callers.values())
            if response := clusters.respond(with_removals=may_break):
                if endpoints is not None:
                    # Envoy uses a changed cluster only after it got endpoints for it.
                    endpoints.repeat(response.changed)
                return Kind.CLUSTER, response
        # They never wait for clusters: Envoy answers those when it has the endpoints.
        if endpoints is not None and (response := endpoints.respond()):
            return Kind.ENDPOINTS, response
        if clusters is not None and clusters.has_additions:
            return None
        for kind, subscription in callers.items():
            if response := subscription.respond():
                return kind, response
        return None
