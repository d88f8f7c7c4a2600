"""Finds what a `registry why` query refers to: a service, id, address or host."""

from collections.abc import Callable, Iterable, Sequence
from itertools import chain
from typing import NamedTuple

from registry.discovery.hidden_names import Sees
from registry.discovery.machines.records import AT_ONCE, Machine, machines_known_as
from registry.discovery.nearest import nearest_names
from registry.model import Instance, Registration, ServiceId
from registry.replication.context import ReplicaContext
from registry.state.catalog.commands import Key
from registry.state.catalog.instances.tombstones import Gone
from registry.state.catalog.views import Catalog
from registry.support.names.addresses import canonical_host, split_host_port
from registry.support.names.remote_names import is_remote, linked_datacenter
from registry.wire.explanations import Matched

MAX_NEAREST = 5
# The search for a client-chosen id stops once this many registrations have matched.
MAX_NAMESAKES = 10_000

# A function that returns the ids by which clients may know a registration, such as its
# Consul or Eureka id. The result leaves out ``service_id``, and begins with the id that
# the registering client sent.
KnownIds = Callable[[Registration], tuple[str, ...]]


class Match(NamedTuple):
    """What a query refers to: the kind of match, and the instances that were found."""

    kind: Matched
    found: Sequence[Instance] = ()
    left: Sequence[Gone] = ()
    machines: Sequence[Machine] = ()
    # Names that are similar to the query, if the query matches nothing.
    nearest: tuple[str, ...] = ()
    # True if the query also names a service of which only the history is left.
    is_former_service: bool = False


class Matcher:
    def __init__(self, context: ReplicaContext, known_ids: KnownIds) -> None:
        self._catalog = context.catalog
        self._lane = context.pacer.lane("why")
        self._known_ids = known_ids

    async def match(self, query: str, sees: Sees, *, is_exact: bool) -> Match:
        """Return what a query refers to.

        Most of the result reflects the catalog at the end of this call. But three
        searches yield to the event loop, so their results may be slightly older: the
        searches for client-chosen ids, for similar names, and for the instances of a
        very large host.
        """
        match = await self._match(query, sees)
        is_former_service = match.kind == "service" and not match.found
        if match.kind not in ("registration", "nothing") and not is_former_service:
            return match
        nearest: tuple[str, ...] = ()
        namesakes = [] if is_exact else await self._namesakes(query, sees)
        # Suggest similar names if the query may be a typo. That includes a name that
        # has a history, but never had an instance. A name gets such a history if
        # someone sets a policy for it by mistake.
        is_unknown = match.kind == "nothing" or (
            is_former_service
            and not any(t.host for t in self._catalog.history.of(query))
        )
        if is_unknown and not namesakes:
            known = chain(self._catalog.names(), self._catalog.history.names())
            alike = (name for name in known if is_remote(name) == is_remote(query))
            others = (name for name in alike if name != query and sees(name))
            nearest = await nearest_names(query, others, MAX_NEAREST, self._lane)
        # The catalog may have changed during the search.
        match = await self._match(query, sees, namesakes)
        if match.kind == "service" and not match.found and not is_exact:
            # The query is the name of a service that has no instances left. If the
            # query is also the id of live registrations, show those instead.
            by_id = self._by_id(query, sees, namesakes)
            match = by_id if by_id.found else match
        return match._replace(nearest=nearest, is_former_service=is_former_service)

    async def _match(
        self, query: str, sees: Sees, namesakes: Sequence[str] = ()
    ) -> Match:
        """Match a query against services, ids, addresses, hosts and links.

        ``namesakes`` are the ids of the registrations whose client-chosen id is the
        query.
        """
        catalog = self._catalog
        service = catalog.service(query)
        if (service is not None or catalog.history.of(query)) and sees(query):
            return Match("service", list(service.every() if service else ()))
        by_id = self._by_id(query, sees, namesakes)
        if by_id.found or by_id.left:
            return by_id
        place = place_of(query)
        if place is not None:
            keys = tuple(catalog.instances.addresses.at(*place))
            if found := instances_at(catalog, keys, sees):
                return Match("address", found)
            if left := seen_of(catalog.tombstones.at(*place), sees):
                return Match("address", (), left)
        machines = await machines_known_as(catalog, query, sees, self._lane)
        at_host: list[Instance] = []
        of_host = catalog.instances.keys_of_host(query)
        async for part in self._lane.slices(of_host, AT_ONCE):
            at_host += instances_at(catalog, part, sees)
        on_it = chain(at_host, *(machine.instances for machine in machines))
        found = list({each.registration.service_id: each for each in on_it}.values())
        found.sort(key=lambda each: each.registration.generation)
        left = [] if found else seen_of(catalog.tombstones.at(query), sees)
        if found or left or machines:
            return Match("host", found, left, machines)
        linked = catalog.failovers.datacenters()
        is_link = linked_datacenter(query) in linked and sees("")
        return Match("link" if is_link else "nothing")

    def _by_id(self, query: str, sees: Sees, namesakes: Sequence[str]) -> Match:
        ids = dict.fromkeys((query, *namesakes))
        # Several registrations may belong to one instance.
        instances = {
            each.registration.service_id: each
            for each in map(self._catalog.instance, ids)
            if each is not None and sees(each.registration.name)
        }
        left = seen_of(filter(None, map(self._catalog.tombstones.get, ids)), sees)
        return Match("registration", list(instances.values()), left)

    async def _namesakes(self, query: str, sees: Sees) -> list[ServiceId]:
        """Find current and ended registrations whose client-chosen id is ``query``."""
        catalog = self._catalog
        keys = catalog.instances.own_keys()
        slots = (slot for key in keys for slot in catalog.instances.slots_at(key))
        present = (catalog.registration(i) for slot in slots for i in slot.ids)
        ended = (gone.registration for gone in catalog.tombstones.latest())
        found: list[ServiceId] = []
        async for part in self._lane.slices(chain(present, ended)):
            found += [
                r.service_id
                for r in part
                if r is not None and self._is_known_as(r, query) and sees(r.name)
            ]
            if len(found) >= MAX_NAMESAKES:
                break
        return found

    def _is_known_as(self, r: Registration, query: str) -> bool:
        if r.copy is not None:  # A copy's id is the pod or container name plus a hash.
            return r.service_id.rpartition("-")[0] == query
        return query in self._known_ids(r)


def instances_at(catalog: Catalog, keys: Iterable[Key], sees: Sees) -> list[Instance]:
    """Return the instances at these addresses, if the client may discover them."""
    return [one for key in keys if sees(key[0]) for one in catalog.instances_at(key)]


def seen_of(left: Iterable[Gone], sees: Sees) -> list[Gone]:
    """Return the tombstones that the client may discover."""
    return [gone for gone in left if sees(gone.registration.name)]


def place_of(query: str) -> tuple[str, int] | None:
    """Parse HOST:PORT, with a canonical host; None if it is something else."""
    place = split_host_port(query)
    return None if place is None else (canonical_host(place[0]), place[1])
