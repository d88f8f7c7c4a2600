"""The list of member addresses that this replica sends to clients."""

import math

from registry.replication.context import ReplicaContext
from registry.support.names.member_list import member_list, tag_of

FRESH_S = 0.25


class MemberList:
    """Caches the member list briefly, so that every request can check it."""

    def __init__(self, context: ReplicaContext) -> None:
        self._view = context.view
        self._now_s = context.clock.now_s
        self._fresh_until_s = -math.inf
        self._text = self._tag = ""

    def news_for(self, tag: str) -> str:
        """Return the member list, or "" if ``tag`` shows that the client has it."""
        if (now_s := self._now_s()) >= self._fresh_until_s:
            view, self._fresh_until_s = self._view(), now_s + FRESH_S
            urls = (member.advertise for member in view.members)
            self._text = member_list(view.cluster_id, urls)
            self._tag = tag_of(self._text)
        return "" if tag == self._tag else self._text
