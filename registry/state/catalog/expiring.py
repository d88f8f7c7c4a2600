"""A map of records that expire some time after they were written (since schema 12).

The catalog has no clock. Instead, the leader proposes ``Lapse`` commands, which say up
to which log position each retention period has run out. Every replica therefore removes
the same records at the same log entry.
"""

from collections import OrderedDict
from collections.abc import Iterator
from enum import IntEnum
from typing import Any, Protocol

from registry.model import ServiceName
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.store import Section


class Retention(IntEnum):
    """How long a record is kept, in seconds. ``Lapse`` commands store these values.

    The seconds are measured by the same clock as leases, which pauses while the cluster
    cannot accept heartbeats.
    """

    # A record with this retention never expires.
    HELD = 0
    MINUTES = 180
    TEN_MINUTES = 600
    HOUR = 3_600
    WEEK = 604_800


class Timed(Protocol):
    """A record that expires.

    It is kept for the time ``term``, counted from when the log reached ``position``.
    """

    @property
    def position(self) -> int: ...

    @property
    def term(self) -> Retention: ...


class ExpiringMap[Record: Timed]:
    """At most one record for each service, grouped by retention period (``term``).

    Each group holds at most ``max_of_term`` records. Beyond that, its oldest record is
    dropped.

    Invariant: in each group except ``HELD``, the records are ordered by log position.
    """

    def __init__(self, max_of_term: int) -> None:
        self._max_of_term = max_of_term
        self._by_term: dict[Retention, OrderedDict[ServiceName, Record]] = {
            term: OrderedDict() for term in Retention
        }
        self.entries: dict[ServiceName, Record] = {}
        self.get = self.entries.get

    def items(self) -> Iterator[tuple[ServiceName, Record]]:
        """Yield all records. Passing them to ``put`` in this order rebuilds the map."""
        for records in self._by_term.values():
            yield from records.items()

    def put(self, name: ServiceName, record: Record) -> None:
        """Store a service's record, replacing any previous one.

        The record goes to the end of the group for its retention period, as the newest.
        But if the previous record has the same log position and retention period, the
        new record takes its place in the group.
        """
        former, term = self.entries.get(name), record.term
        if former and (former.position, former.term) != (record.position, term):
            self.drop(name)
        records = self._by_term[term]
        records[name] = self.entries[name] = record
        if len(records) > self._max_of_term:
            self.drop(next(iter(records)))

    def drop(self, name: ServiceName) -> None:
        """Remove a record, if there is one."""
        if (former := self.entries.pop(name, None)) is not None:
            del self._by_term[former.term][name]

    def drop_oldest(self) -> None:
        """Remove the oldest record from the retention period with the most records."""
        records = max(self._by_term.values(), key=len)
        self.drop(next(iter(records)))

    def oldest(self, term: Retention) -> int:
        """Return the position of the oldest record with this retention, or 0."""
        return next((record.position for record in self._by_term[term].values()), 0)

    def take_before(
        self, term: Retention, position: int, count: int
    ) -> list[tuple[ServiceName, Record]]:
        """Remove and return up to ``count`` records from before a log position.

        Only records with the retention ``term`` are removed.
        """
        taken: list[tuple[ServiceName, Record]] = []
        while len(taken) < count and 0 < self.oldest(term) < position:
            taken.append(next(iter(self._by_term[term].items())))
            self.drop(taken[-1][0])
        return taken

    def section(
        self, tag: str, item: Any, schema: int = SchemaOf.service_states
    ) -> Section:
        """Return the section of a snapshot that holds this map."""
        return Section(tag, item, schema, lambda: [*self.items()], self.put)

    def popitem(self) -> None:
        """Remove one entry, so that ``free`` can empty the map in small steps."""
        self.drop(next(reversed(self.entries)))

    def __len__(self) -> int:
        return len(self.entries)
