"""What a client gets between its former routes and the new ones, so that no call fails.

1. gRPC asks only for the clusters of its routes. Go's library uses new routes a moment
   before its balancer has their clusters: "unknown cluster selected for RPC". So gRPC
   first gets the routes that it has, with unreachable ones to the new clusters. The new
   routes follow when it has answered for the endpoints of these.
2. Subsets are named by position, so a new policy can give a name to an empty subset
   while the client's routes still send all calls there. So a subset loses its last
   endpoints only when the client has the present routes.

Both waits end after ``patience_s``.
"""

from registry.protocols.xds.grpc.conversation import Conversation
from registry.protocols.xds.grpc.encoding import Encoded
from registry.protocols.xds.resources import ALL_ROUTES, Client, Resource, ResourceType
from registry.protocols.xds.routes import clusters_in, with_unreachable
from registry.protocols.xds.subsets import is_subset


class Transitions:
    """While resources wait, call ``touch`` after each request, and now and then."""

    def __init__(self, conversation: Conversation[Encoded], patience_s: float) -> None:
        self._subscriptions = conversation.subscriptions
        self._patience_s = patience_s
        # When each resource that waits is sent even if the client is not ready.
        self._due_s: dict[tuple[ResourceType, str], float] = {}

    def __len__(self) -> int:
        """Return how many resources wait."""
        return len(self._due_s)

    def touch(self) -> None:
        """Have the resources that wait looked up again."""
        for kind, name in list(self._due_s):
            if self._subscriptions[kind].sent(name):
                self._subscriptions[kind].touch({name})
            else:
                del self._due_s[kind, name]

    def step(
        self, kind: ResourceType, wanted: Resource, client: Client, now_s: float
    ) -> Resource | None:
        """Return what the client should have now; None: what it was sent last."""
        key, found = (kind, wanted.name), self._subscriptions
        sent = found[kind].sent(wanted.name)
        step: Resource | None = wanted
        if (
            sent is not None
            and sent.version != wanted.version
            and found.keys() >= {ResourceType.ROUTE, ResourceType.ENDPOINTS}
            and now_s <= self._due_s.get(key, now_s)
        ):
            if sent.routes and client is Client.GRPC and wanted.name != ALL_ROUTES:
                step = self._announce(sent.routes, wanted)
            elif wanted.is_empty and is_subset(wanted.name):
                step = self._empty(wanted)
        if step is wanted:
            self._due_s.pop(key, None)
        else:
            self._due_s.setdefault(key, now_s + self._patience_s)
        return step

    def _announce(self, sent: Resource, wanted: Resource) -> Resource | None:
        document = sent.document
        known = clusters_in(document["virtual_hosts"])
        if new := clusters_in(wanted.document["virtual_hosts"]) - known:
            return Resource.of(wanted.name, with_unreachable(document, new))
        if (ResourceType.ROUTE, wanted.name) not in self._due_s:
            return wanted
        endpoints = self._subscriptions[ResourceType.ENDPOINTS]
        is_ready = (
            not self._subscriptions[ResourceType.ROUTE].is_unanswered
            and all(map(endpoints.sent, known))
            and known.isdisjoint(endpoints.arriving())
        )
        return wanted if is_ready else None

    def _empty(self, wanted: Resource) -> Resource | None:
        routes = self._subscriptions[ResourceType.ROUTE]
        if (ResourceType.ENDPOINTS, wanted.name) not in self._due_s:
            routes.touch_all()  # The policy may have changed since their look-up.
        is_ready = (
            routes.is_settled
            and not routes.is_stale
            and all(kind is not ResourceType.ROUTE for kind, _ in self._due_s)
        )
        return wanted if is_ready else None
