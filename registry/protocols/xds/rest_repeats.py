"""Recognizes that an Envoy rejects what it gets over REST, where it sends no NACK.

It just asks again with the version that it had before. One repeat proves nothing: an
answer may be lost, and Envoys may share an id. So the same version must have been sent
several times on one connection, without being accepted in between.
"""

from collections import OrderedDict

from aiohttp import web

from registry.protocols.xds.rest_answers import Answer
from registry.protocols.xds.rest_requests import DiscoveryRequest

SENT_UNTIL_REJECTED = 3
# Subscriptions. Those that were not sent anything for longest are forgotten.
MAX_REMEMBERED = 10_000
_SENDS_REMEMBERED = 12


class Repeats:
    """It keeps only hashes, as the texts are the clients' own."""

    def __init__(self) -> None:
        # By subscription: the connection and both versions of its last answers.
        self._sent: OrderedDict[int, tuple[int, ...]] = OrderedDict()

    def is_rejected(
        self, request: web.Request, asked: DiscoveryRequest, answer: Answer
    ) -> bool:
        """Take a request. Return True if its client rejects the answer's version."""
        subscription = hash((asked.node_id, answer.question))
        if asked.version == answer.version:
            self._sent.pop(subscription, None)
        times = self._sent.get(subscription, ()).count(_send(request, asked, answer))
        return times >= SENT_UNTIL_REJECTED

    def sent(
        self, request: web.Request, asked: DiscoveryRequest, answer: Answer
    ) -> None:
        """The answer goes to the client. Only Envoy counts: tools repeat freely."""
        if asked.is_envoy:
            subscription = hash((asked.node_id, answer.question))
            sends = (*self._sent.pop(subscription, ()), _send(request, asked, answer))
            self._sent[subscription] = sends[-_SENDS_REMEMBERED:]
            if len(self._sent) > MAX_REMEMBERED:
                self._sent.popitem(last=False)


def _send(request: web.Request, asked: DiscoveryRequest, answer: Answer) -> int:
    return hash((request.get_extra_info("peername"), asked.version, answer.version))
