"""Finds the registration, and so the version, that a reported call went to.

The registration may have ended since the call. It must still be found, so that the
failed calls to a crashing version count for that version. Most reports name an address,
but tombstones are stored by id. So this module indexes the newest tombstones by
address, though only once a report needs a tombstone.

Calls to another datacenter count for no version, as they say nothing about the
versions that run in this datacenter.
"""

from registry.model import Instance
from registry.ports import Clock
from registry.state.catalog.commands import Key
from registry.state.catalog.records import key_of
from registry.state.catalog.views import Catalog
from registry.support.bounded_map import BoundedMap
from registry.support.names.addresses import canonical_host, split_host_port
from registry.support.names.remote_names import is_remote

# The most addresses whose last ended registration is remembered.
MAX_ENDED = 10_000
# A *tombstone* is the catalog's record of a registration that has ended. The catalog
# has two lists of them. One update of our index by address reads at most this many
# tombstones from each list, which takes some milliseconds.
MAX_AT_ONCE = 2_000

# The address that was called, and the version of the instance at that address.
Called = tuple[Key, str]


class Attribution:
    """Finds the registration that a reported call went to. One per replica."""

    def __init__(self, catalog: Catalog, clock: Clock) -> None:
        self._catalog = catalog
        self._clock = clock
        # Describes the last registration that ended at each address. It maps (service,
        # canonical host, port) to the registration's key and version, and to the time
        # in ms when the registration ended.
        self._ended = BoundedMap[tuple[str, str, int], tuple[Called, int]](MAX_ENDED)
        # The log index up to which tombstones have been added to ``_ended``.
        self._index = 0

    def of_id(self, service: str, service_id: str) -> Called | None:
        """Return a registration's address and version, given its id.

        Returns None if the service is not known to have had that id.
        """
        if is_remote(service_id):
            return None
        present = self._catalog.instance(service_id)
        one = present.registration if present else self._catalog.last_holder(service_id)
        return (key_of(one), one.version) if one and one.name == service else None

    def of_name(
        self, service: str, name: str, present: Instance | None, latency_ms: float
    ) -> Called | None:
        """Return the address and version that a call went to, or None if unknown.

        ``name`` is the id or address by which the report names the instance.
        ``present`` is the instance that has this id or address now, if there is one.

        The call normally counts for ``present``. But ``present`` may have replaced an
        earlier registration at the same address while the call was running. If the call
        began before that earlier registration ended, it counts for the earlier one.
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
            self._ended.put(key, ((key_of(one), one.version), gone.at_ms))
        self._index = self._catalog.index
