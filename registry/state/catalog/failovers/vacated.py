"""Vacated addresses: where an instance was lost, or ended while it was drained.

Another datacenter may use the same private address, but a call to that address would
arrive in this datacenter. Therefore no failover uses a vacated address. Tombstones
cannot replace this store: they are keyed by id, and expire after a day even if the
outage continues.

1. The last instance that ended at an address decides whether the address is vacated.
   The record stays even when a new instance registers there, so that registering never
   has to update this store.
2. Ending a drain removes the address's record, unless the instance was also lost.
3. A record expires after a day, but is renewed while a failover depends on it.
4. A full store drops its oldest record.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterator
from sys import intern

from registry.model import ServiceName
from registry.state.catalog.commands import Key
from registry.state.catalog.groups import Groups
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.store import Section, Store, free

Address = tuple[str, int]
# A record has two fields. The first is the log position at which the record was added
# or last renewed; the record expires a day later. The second is True if the instance
# ended without deregistering.
_Record = tuple[int, bool]
_NONE = frozenset[Address]()


class VacatedAddresses(Store):
    """The addresses at which an instance was lost, or ended while drained.

    Snapshots store only ``entries``, in log order. The indexes are rebuilt (I8).
    """

    def __init__(self, max_count: int) -> None:
        self._max_count = max_count
        self.entries: OrderedDict[Key, _Record] = OrderedDict()
        # The keys that the current log entry has added to ``entries`` or removed from
        # it.
        self.changed: list[Key] = []
        self._by_service: Groups[str, Address] = Groups()
        # The services that have vacated each address.
        self.services_at: Groups[Address, ServiceName] = Groups()
        self._frozen: dict[str, frozenset[Address]] = {}

    def of(self, name: str) -> frozenset[Address]:
        """Return a service's vacated addresses, as a set cached until they change."""
        if name in self._by_service and name not in self._frozen:
            self._frozen[name] = frozenset(self._by_service[name])
        return self._frozen.get(name, _NONE)

    def add(self, key: Key, position: int, *, is_lost: bool) -> None:
        """Add or renew a record."""
        if key not in self.entries:
            self._note_change(key)
        self._put(key, (position, is_lost))
        self.entries.move_to_end(key)
        if len(self.entries) > self._max_count:
            self.drop_oldest()

    def drop_oldest(self) -> None:
        """Remove the oldest record. The store must not be empty."""
        self.drop(next(iter(self.entries)))

    def drop(self, key: Key) -> None:
        """Remove a record, if there is one."""
        if self.entries.pop(key, None) is not None:
            self._note_change(key)
            self._by_service.remove(key[0], key[1:])
            self.services_at.remove(key[1:], key[0])

    def follow_undrain(self, key: Key) -> None:
        """Update the store after the drain of an address has ended.

        The address no longer counts as vacated, unless its instance was also lost.
        """
        _, is_lost = self.entries.get(key, (0, False))
        if not is_lost:
            self.drop(key)

    def oldest(self) -> int:
        """Return the position of the oldest record, or 0 if the store is empty."""
        return next((position for position, _ in self.entries.values()), 0)

    def forget_before(
        self, before: int, count: int, position: int, is_needed: Callable[[Key], bool]
    ) -> None:
        """Remove up to ``count`` records from before the log position ``before``.

        A record for which ``is_needed`` is true is renewed at ``position`` instead.
        """
        for _ in range(count):
            if not 0 < self.oldest() < min(before, position):
                return
            key, (_, is_lost) = next(iter(self.entries.items()))
            if is_needed(key):
                self.add(key, position, is_lost=is_lost)
            else:
                self.drop(key)

    def _note_change(self, key: Key) -> None:
        self.changed.append(key)
        self._frozen.pop(key[0], None)

    def _load(self, key: Key, record: _Record) -> None:
        self._put((ServiceName(intern(key[0])), *key[1:]), record)

    def _put(self, key: Key, record: _Record) -> None:
        if key not in self.entries:
            name, address = key[0], key[1:]
            self._by_service.add(name, address)
            self.services_at.add(address, name)
        self.entries[key] = record

    def sections(self) -> Iterator[Section]:
        item, items = tuple[Key, _Record], self.entries.items
        yield Section("vacated", item, SchemaOf.vacated_addresses, items, self._load)

    def discard(self, count: int) -> bool:
        derived = self._by_service, self.services_at, self._frozen
        return free(count, self.entries, *derived)
