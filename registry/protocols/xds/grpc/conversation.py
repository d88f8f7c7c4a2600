"""The subscriptions of one stream, and the order of their responses. No I/O.

No route may lead to a cluster that the client cannot use yet, or no longer has. Changes
are therefore sent in this order:

    new clusters -> their endpoints -> ACK of the clusters -> routes
    -> ACK of the routes -> removal of the former clusters

1. A wildcard subscription to clusters includes the clusters of all routes that the
   client has or is about to get. This keeps the order even if the catalog changes
   between our lookups of the routes and of the clusters.
2. Routes are held back until the client has acknowledged or rejected their new
   clusters. Envoy does that once the clusters have endpoints. If a client never
   responds, its stream is ended.
3. Routes that are held back are not looked up again, so further changes cannot delay
   them forever.
4. A client that reconnects still has the routes from its earlier stream, and asks for
   the resource types in any order. We keep the subset clusters of those routes until
   the client has our routes. The client may never ask for some types, so the code that
   uses this module must eventually stop waiting for those types, by resetting
   ``is_returning``.

gRPC clients use no wildcard, but ask for the clusters of their routes by name. For
them, see ``transitions``.
"""

from collections.abc import Iterable, Iterator

from registry.protocols.xds.grpc.subscription import Response, Subscription, Versioned
from registry.protocols.xds.resources import ResourceType
from registry.protocols.xds.subsets import is_subset

_ROOTS = (ResourceType.CLUSTER, ResourceType.LISTENER)


class Conversation[R: Versioned]:
    def __init__(self, *, is_delta: bool) -> None:
        self._is_delta = is_delta
        self.subscriptions: dict[ResourceType, Subscription[R]] = {}
        self.is_returning = False
        self._former_subsets: frozenset[str] = frozenset()
        self._holds_routes = False

    def __len__(self) -> int:
        """Return how many resource names are tracked."""
        return sum(map(len, self.subscriptions.values()))

    def of(self, kind: ResourceType) -> Subscription[R]:
        """Return the subscription for a resource type, creating it if necessary."""
        if kind not in self.subscriptions:
            self.subscriptions[kind] = Subscription(
                is_delta=self._is_delta, is_root=kind in _ROOTS
            )
        return self.subscriptions[kind]

    def resume(self, kind: ResourceType, names: Iterable[str]) -> None:
        """Note that the client has resources of this type from an earlier stream."""
        self.is_returning = True
        if kind in (ResourceType.CLUSTER, ResourceType.ENDPOINTS):
            self._former_subsets |= frozenset(filter(is_subset, names))

    def to_look_up(self) -> Iterator[tuple[ResourceType, Subscription[R]]]:
        """Yield the subscriptions in the order in which they must be looked up.

        The calling code must look up a subscription's stale names before it takes the
        next subscription.
        """
        for kind in (
            ResourceType.LISTENER,
            ResourceType.ROUTE,
            ResourceType.CLUSTER,
            ResourceType.ENDPOINTS,
        ):
            if (subscription := self.subscriptions.get(kind)) is None:
                continue
            if (
                kind is ResourceType.ROUTE
                and self._holds_routes
                and subscription.unsent
            ):
                continue
            if kind is ResourceType.CLUSTER and subscription.is_wildcard:
                subscription.keep(self._routed_clusters())
            yield kind, subscription

    def respond(self) -> tuple[ResourceType, Response[R]] | None:
        """Return the next response to send and its resource type, or None.

        Before each call, iterate over ``to_look_up`` to its end.
        """
        found = self.subscriptions
        for kind in (
            ResourceType.CLUSTER,
            ResourceType.ENDPOINTS,
            ResourceType.LISTENER,
            ResourceType.ROUTE,
        ):
            if kind not in found or (
                kind is ResourceType.CLUSTER and self._clusters_wait()
            ):
                continue
            if kind is ResourceType.ROUTE:
                self._holds_routes = self._routes_wait()
                if self._holds_routes:
                    continue
            if response := found[kind].respond():
                if kind is ResourceType.CLUSTER and ResourceType.ENDPOINTS in found:
                    # Resend the endpoints: Envoy uses a changed cluster only after it
                    # has received endpoints for it again.
                    found[ResourceType.ENDPOINTS].repeat(response.changed)
                return kind, response
        return None

    def _routed_clusters(self) -> list[frozenset[str]]:
        routes = self.subscriptions.get(ResourceType.ROUTE)
        if routes is None:
            return [self._former_subsets] if self.is_returning else []
        if routes.is_settled:
            self._former_subsets = frozenset()
        return [self._former_subsets, *(each.clusters for each in routes.in_use())]

    def _is_expected(self, kind: ResourceType) -> bool:
        return self.is_returning and kind not in self.subscriptions

    def _clusters_wait(self) -> bool:
        """True if we must not send clusters until the client has asked for endpoints.

        A client that has reconnected still uses the subset clusters of its old routes,
        so our response must keep those clusters. Without delta xDS, we learn their
        names only from the client's request for endpoints.
        """
        is_wildcard = self.subscriptions[ResourceType.CLUSTER].is_wildcard
        return (
            is_wildcard
            and not self._is_delta
            and self._is_expected(ResourceType.ENDPOINTS)
        )

    def _routes_wait(self) -> bool:
        routes = self.subscriptions[ResourceType.ROUTE].unsent
        # Hold the routes back until a reconnected client has asked for clusters, so
        # that the clusters arrive first. That request can come late, because Envoy does
        # not ask for clusters while one of its clusters still lacks endpoints.
        if self._is_expected(ResourceType.CLUSTER):
            return bool(routes)
        clusters = self.subscriptions.get(ResourceType.CLUSTER)
        if not routes or clusters is None or not clusters.is_wildcard:
            return False
        arriving = clusters.arriving()
        return any(not arriving.isdisjoint(each.clusters) for each in routes)
