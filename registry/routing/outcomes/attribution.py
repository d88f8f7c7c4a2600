"""Finds the registration, and so the version, that a reported call went to.

The instance may have ended since: the failed calls to a version that crashes must count
for that version. Reports mostly name an address, and tombstones are stored by id. So
the newest tombstones are indexed by address, but only when a report needs one.

Calls to another datacenter count for no version: they say nothing about ours.
"""

from collections import OrderedDict

from registry.catalog.commands import Key
from registry.catalog.records import key_of
from registry.catalog.views import Catalog
from registry.model import Instance
from registry.names.addresses import canonical_host, split_host_port
from registry.names.remote_names import is_remote
from registry.ports import Clock

# The addresses whose last registration is known.
MAX_ENDED = 10_000
# The tombstones of each list that are indexed at once, which takes some milliseconds.
MAX_AT_ONCE = 2_000

# The address that was called, and the version there.
Called = tuple[Key, str]


class Attribution:
    """One for each replica."""

    def __init__(self, catalog: Catalog, clock: Clock) -> None:
        self._catalog = catalog
        self._clock = clock
        # By service, canonical host and port: what has ended there, and when.
        self._ended: OrderedDict[tuple[str, str, int], tuple[Called, int]] = (
            OrderedDict()
        )
        # The index up to which the tombstones are in ``_ended``.
        self._index = 0

    def of_id(self, service: str, service_id: str) -> Called | None:
        """Return what was called by this id; None if the service has had no such id."""
        if is_remote(service_id):
            return None
        present = self._catalog.instance(service_id)
        one = present.registration if present else self._catalog.last_holder(service_id)
        return (key_of(one), one.version) if one and one.name == service else None

    def of_name(
        self, service: str, name: str, present: Instance | None, latency_ms: float
    ) -> Called | None:
        """Return what was called by an id or an address, which ``present`` has now.

        A call that began before the end of the former registration went to that one.
        """
        if present is None:
            ended = self._ended_at(service, name)
            return self.of_id(service, name) or (ended[0] if ended else None)
        if present.registration.datacenter:
            return None
        one, began_ms = present.registration, self._clock.wall_ms() - latency_ms
        if latency_ms and began_ms < one.registered_at_ms:
            ended = self._ended_at(service, name)
            if ended is not None and began_ms < ended[1]:
                return ended[0]
        return key_of(one), one.version

    def _ended_at(self, service: str, address: str) -> tuple[Called, int] | None:
        if (place := split_host_port(address)) is None:
            return None
        if self._index != self._catalog.index:
            self._index_tombstones()
        return self._ended.get((service, canonical_host(place[0]), place[1]))

    def _index_tombstones(self) -> None:
        for gone in self._catalog.tombstones.after(self._index, MAX_AT_ONCE):
            one = gone.registration
            if one.datacenter:
                continue
            key = (one.name, canonical_host(one.host), one.port)
            self._ended[key] = (key_of(one), one.version), gone.at_ms
            self._ended.move_to_end(key)
            if len(self._ended) > MAX_ENDED:
                self._ended.popitem(last=False)
        self._index = self._catalog.index
