"""One client's stream of events, and the reasons why a stream can end."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Protocol

from registry.protocols.native.stream.event_text import Block
from registry.support.names.parts import Part
from registry.support.names.remote_names import is_among

# The stream has reached its maximum lifetime. The limit makes clients reconnect, which
# spreads them over the replicas and makes them present a current token.
EXPIRED = "expired"
# This replica is shutting down.
STOPPING = "stopping"
# The client read too slowly.
SLOW = "slow"
# An unexpected exception in the registry.
FAILED = "failed"
# The connection has ended, so the client does not learn this reason.
LOST = "lost"


class Wire(Protocol):
    """The connection to one client."""

    @property
    def is_full(self) -> bool:
        """True if nothing more should be sent now."""

    def write(self, block: Block) -> None:
        """Send a block of events as soon as possible. Never waits or raises."""

    async def drained(self) -> None:
        """Wait until the connection is no longer full, which may never happen."""


class Stream:
    """A client's stream of events.

    All changes of the services in ``names``, up to the index ``at``, have been written
    to ``wire``.
    """

    __slots__ = (
        "_span",
        "at",
        "datacenters",
        "defers",
        "events",
        "knows_silence",
        "late_links",
        "members_tag",
        "names",
        "part",
        "reason",
        "wants_policies",
        "wire",
    )

    def __init__(
        self,
        wire: Wire,
        names: frozenset[str] | None,
        at: int,
        *,
        wants_policies: bool = False,
        datacenters: frozenset[str] = frozenset(),
        part: Part | None = None,
    ) -> None:
        """Create a stream that watches the services in ``names``.

        If ``names`` is None, the stream watches all local services, and all services of
        ``datacenters``. ``part``, if given, narrows this to the services that it
        matches.

        ``at`` is the log index up to which the client has all changes. It is 0 before
        the first event.
        """
        self.wire = wire
        self.names = names
        self.datacenters = datacenters
        self.part = part
        self.at = at
        self.wants_policies = wants_policies
        # The number of events sent so far.
        self.events = 0
        # Whether the client knows that the leader is silent.
        self.knows_silence = False
        # The datacenters whose links were reported to the client as stale.
        self.late_links: frozenset[str] = frozenset()
        # The version tag of the client's list of cluster members. Empty if the client
        # wants no updates of that list.
        self.members_tag = ""
        # Whether the client may delay reporting its successful calls.
        self.defers = False
        # Why the stream has ended.
        self.reason = ""
        self._span: asyncio.Timeout | None = None

    def wants(self, name: str) -> bool:
        """True if this stream gets a service's events.

        Call this only for a stream that watches all services, and so has no ``names``.
        """
        part = self.part
        return is_among(name, self.datacenters) and (not part or part.has(name))

    def write(self, block: Block) -> None:
        """Send a block of events, or one piece of a long block, to the client."""
        self.events += block.events
        self.wire.write(block)

    @asynccontextmanager
    async def lasting(self, seconds: float) -> AsyncIterator[None]:
        """End the ``with`` block after this many seconds, or when ``end`` is called."""
        try:
            async with asyncio.timeout(0 if self.reason else seconds) as self._span:
                yield
        except TimeoutError:
            self.reason = self.reason or EXPIRED
        finally:
            self._span = None

    def end(self, reason: str) -> None:
        """End the stream soon. Only the first reason counts."""
        if self.reason:
            return
        self.reason = reason
        if self._span is not None and not self._span.expired():
            self._span.reschedule(asyncio.get_running_loop().time())
