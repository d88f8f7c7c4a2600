"""The catalog's events, which the leader writes to its log output.

When a command is applied, its events go into two lists:

    fresh     the leader logs these events at once
    entries   kept until a leader confirms with ``Shipped`` that it has stored them

Every replica has the same ``entries``. If a leader dies before its log output is
stored, the next leader logs the unconfirmed events. Until the first ``Shipped``
command, log shipping is off and ``entries`` stays empty. If ``entries`` is full, the
oldest events are dropped, and counted as lost.

An event is identified by its command's log position and its number among that command's
events. Every leader derives the same event id from these two values.
"""

from collections import deque
from collections.abc import Iterable, Iterator
from typing import ClassVar

import msgspec

from registry.model import Registration, ServiceName, Transition
from registry.state.catalog.commands import Shipped
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.records import When
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.store import Section, Store
from registry.support.names.remote_names import is_remote

NEVER_SHIPPED = -1


class CatalogEvent(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """A catalog change that the leader writes to its log output (not the Raft log)."""

    # The kind of event: one of the constants below, such as ``REGISTERED``.
    what: str
    # The event's number among the events of the same command.
    number: int
    name: ServiceName
    # For events about a registration, ``before`` and ``after`` are empty.
    transition: Transition


REGISTERED = "registered"
REGISTERED_AGAIN = "registered again"
DEREGISTERED = "deregistered"
EXPIRED = "expired"
REVIVED = "revived"
STATUS = "status"
BREAKER = "breaker"
POLICY = "policy"
FAILOVER = "failover"


class EventLog(Store):
    """Holds the catalog's events until a leader has logged and stored them.

    Invariant: ``entries`` is empty while log shipping is off (``shipped`` is
    NEVER_SHIPPED). Once it is on, ``entries`` holds only the events after the log
    position ``shipped``.
    """

    def __init__(self, *, max_events: int) -> None:
        self.max_events = max_events
        # Position up to which a leader has stored all events.
        self.shipped = NEVER_SHIPPED
        # How many events were dropped because ``entries`` was full. Reset by each
        # ``Shipped`` command.
        self.lost = 0
        self.entries: deque[CatalogEvent] = deque()
        # Events of the log entry that is being applied.
        self.fresh: list[CatalogEvent] = []
        # False if this replica logs no registration events, so ``fresh`` may omit them.
        # This flag is not replicated, so ``entries`` never depends on it.
        self.logs_registrations = True

    @property
    def needs_registrations(self) -> bool:
        """True if registration events are logged here, or kept for log shipping."""
        return self.logs_registrations or self.shipped != NEVER_SHIPPED

    def add(self, what: str, name: ServiceName, transition: Transition) -> None:
        """Add an event of the current command, unless it is about a remote service.

        A remote service's events are logged in its own datacenter.
        """
        if is_remote(name):
            return
        fresh = self.fresh
        number = 0
        if fresh and fresh[-1].transition.position == transition.position:
            number = fresh[-1].number + 1
        event = CatalogEvent(what, number, name, transition)
        fresh.append(event)
        if self.shipped != NEVER_SHIPPED:
            self.entries.append(event)
            if len(self.entries) > self.max_events:
                self.entries.popleft()
                self.lost += 1

    def add_all(self, what: str, added: list[tuple[ServiceName, Transition]]) -> None:
        """Like ``add``, but for several events of the command that is being applied.

        The events must not be about remote services.
        """
        first = 0
        if self.fresh and self.fresh[-1].transition.position == added[0][1].position:
            first = self.fresh[-1].number + 1
        numbered = enumerate(added, first)
        self._extend([CatalogEvent(what, n, name, t) for n, (name, t) in numbered])

    def note(
        self, what: str, registration: Registration, when: When, cause: str = ""
    ) -> None:
        """Add an event about a service's registration."""
        if registration.is_machine:
            return
        service_id, host = registration.service_id, registration.host
        position, at_ms, port = when.position, when.at_ms, registration.port
        transition = Transition(position, at_ms, service_id, host, port, "", "", cause)
        self.add(what, registration.name, transition)

    def add_registered(self, added: Iterable[tuple[ServiceName, Transition]]) -> None:
        """Add a ``REGISTERED`` event for each new instance, from its history entry."""
        if not self.needs_registrations:
            return
        events = [
            CatalogEvent(
                REGISTERED,
                0,
                name,
                Transition(
                    t.position, t.at_ms, t.service_id, t.host, t.port, "", "", ""
                ),
            )
            for name, t in added
        ]
        self._extend(events)

    def _extend(self, events: list[CatalogEvent]) -> None:
        self.fresh += events
        if self.shipped != NEVER_SHIPPED:
            self.entries += events
            while len(self.entries) > self.max_events:
                self.entries.popleft()
                self.lost += 1

    def ship(self, _position: int, command: Shipped) -> Outcome:
        """Remove the events that the leader has confirmed as durably stored."""
        if (upto := command.upto) <= self.shipped:
            return Outcome(Code.UNCHANGED)
        entries = self.entries
        while entries and entries[0].transition.position <= upto:
            entries.popleft()
        self.shipped = upto
        self.lost = 0
        return Outcome(Code.OK)

    HANDLERS: ClassVar = {Shipped: ship}

    def sections(self) -> Iterator[Section]:
        kept = self.entries
        yield Section(
            "notices", CatalogEvent, SchemaOf.shipped_events, lambda: kept, kept.append
        )

    def discard(self, count: int) -> bool:
        for _ in range(min(count, len(self.entries))):
            self.entries.pop()
        return not self.entries

    def __len__(self) -> int:
        return len(self.entries)
