"""Moves a gRPC client from its old routes to new ones in steps, so that no call fails.

gRPC asks only for the clusters that its routes name. Go's gRPC library starts to use
new routes a moment before its balancer has their clusters, and calls then fail with
"unknown cluster selected for RPC".

To avoid that, the client first gets its old routes plus extra routes to the new
clusters. No call can match the extra routes, but they make the client load the
clusters. The new routes follow once the client has acknowledged the endpoints of those
clusters, or after ``timeout_s``.
"""

from registry.protocols.xds.grpc.conversation import Conversation
from registry.protocols.xds.grpc.encoding import Encoded
from registry.protocols.xds.resources import Resource, ResourceType
from registry.protocols.xds.routes import clusters_in, with_unreachable


class Transitions:
    """The route transitions in progress on one stream.

    While a transition is pending, call ``touch`` after each request, and periodically.
    """

    def __init__(self, conversation: Conversation[Encoded], timeout_s: float) -> None:
        self._subscriptions = conversation.subscriptions
        self._timeout_s = timeout_s
        # Maps each pending route configuration to the time at which it is sent even if
        # the client is not ready.
        self._due_s: dict[str, float] = {}

    def __len__(self) -> int:
        """Return how many transitions are pending."""
        return len(self._due_s)

    def touch(self) -> None:
        """Mark the pending routes as stale, so that they are looked up again."""
        for name in list(self._due_s):
            routes = self._subscriptions[ResourceType.ROUTE]
            if routes.wants(name):
                routes.touch({name})
            else:
                del self._due_s[name]

    def step(
        self, present: Resource | None, wanted: Resource, now_s: float
    ) -> Resource:
        """Return the routes to send next, on the way from ``present`` to ``wanted``."""
        step = wanted
        if (
            present is not None
            and present.version != wanted.version
            and now_s <= self._due_s.get(wanted.name, now_s)
        ):
            step = self._announce(present, wanted)
        if step is wanted:
            self._due_s.pop(wanted.name, None)
        else:
            self._due_s.setdefault(wanted.name, now_s + self._timeout_s)
        return step

    def _announce(self, present: Resource, wanted: Resource) -> Resource:
        document = present.document
        known = clusters_in(document["virtual_hosts"])
        if new := clusters_in(wanted.document["virtual_hosts"]) - known:
            return Resource.of(wanted.name, with_unreachable(document, new))
        if wanted.name not in self._due_s:
            return wanted
        endpoints = self._subscriptions.get(ResourceType.ENDPOINTS)
        is_ready = (
            endpoints is not None
            and not self._subscriptions[ResourceType.ROUTE].is_unanswered
            and all(map(endpoints.sent, known))
            and known.isdisjoint(endpoints.arriving())
        )
        return wanted if is_ready else present
