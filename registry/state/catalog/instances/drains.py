"""Drains and maintenance: instances that were taken out of service on purpose."""

from collections import OrderedDict
from collections.abc import Iterator

from registry.model import Drain, ServiceId
from registry.state.catalog.commands import Key
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.store import Section, Store, free, of_map


class Drains(Store):
    """The drains by address, and the maintenance mode of single registrations."""

    def __init__(self) -> None:
        # The drains, oldest first. A drain is kept even while its address has no
        # instance.
        self.entries: OrderedDict[Key, Drain] = OrderedDict()
        self.get = self.entries.get
        # The registrations in maintenance mode. An entry ends with its registration.
        self.maintenance: dict[ServiceId, Drain] = {}
        self.concerns_while = self.entries

    def concerns(self, key: Key, service_id: ServiceId, is_separate: bool) -> bool:
        return key in self.entries

    def all(self) -> list[tuple[Key, Drain]]:
        """Return a new list of all drains, oldest first."""
        return list(self.entries.items())

    def sections(self) -> Iterator[Section]:
        yield of_map("drains", tuple[Key, Drain], SchemaOf.own_checks, self.entries)

    def discard(self, count: int) -> bool:
        return free(count, self.entries, self.maintenance)
