"""Indexes of the catalog's state, and the store of circuit breakers.

``SortedNames``, ``Addresses``, ``Substitutes`` and ``Annotated`` are not stored in
snapshots, but rebuilt after a restore (invariant I8). ``BreakerRecords`` is stored.
"""

from bisect import bisect_left, insort
from collections.abc import Collection, Iterable, Iterator
from itertools import islice

from registry.model import (
    CUT_OFF,
    Breaker,
    BreakerState,
    Instance,
    Registration,
    ServiceId,
    ServiceName,
    Status,
)
from registry.state.catalog.commands import Key
from registry.state.catalog.records import StoredService
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.store import Section, Store, free
from registry.support.names.addresses import canonical_host
from registry.support.names.remote_names import is_remote

# The key of an annotation. A registration may ask for an id that is already in use by a
# service of another token. The registration then gets a substitute id, and this
# annotation holds the requested id. The annotation's key is stored in the log, so it
# must never change.
STANDS_FOR = "stands_for"
# An annotation (key and value) that marks a machine as having left. The machine's
# record is kept while it still affects an instance. After that, the leader removes the
# record.
LEFT = ("machine.left", "true")
# The keys of the annotations by which registrations can be looked up; see
# ``Annotated``. Indexing the field ``machine`` instead would miss the registrations
# from before schema 9, which do not have that field.
INDEXED = ("consul.origin", "consul.node", "consul.id", LEFT[0])
# A query for the services at an address or host examines at most this many instances.
MAX_AT_AN_ADDRESS = 1_000


class SortedNames:
    """The names of all services, each once, in order.

    Invariant: a tuple that ``all`` returned never changes. The first call after a
    change builds a new tuple.
    """

    __slots__ = ("_all", "_sorted")

    def __init__(self) -> None:
        self._sorted: list[ServiceName] = []
        self._all: tuple[ServiceName, ...] | None = ()

    def all(self) -> tuple[ServiceName, ...]:
        if self._all is None:
            self._all = tuple(self._sorted)
        return self._all

    def add(self, name: ServiceName) -> None:
        """Add a name that is not there yet."""
        names = self._sorted
        if not names or names[-1] < name:  # A restore adds the names in sorted order.
            names.append(name)
        else:
            insort(names, name)
        self._all = None

    def remove(self, name: ServiceName) -> None:
        """Remove a name, which must be present."""
        del self._sorted[bisect_left(self._sorted, name)]
        self._all = None

    def popitem(self) -> None:
        """Remove one name, so that ``free`` can empty the list in small steps."""
        self._all = None
        self._sorted.pop()

    def __len__(self) -> int:
        return len(self._sorted)


def former_canonical_host(host: str) -> str:
    """Return the form in which the catalog compared hosts before schema 6.

    It misses some spellings of IPv6 addresses. But the outcomes of old logs depend on
    this function, so it can never change.
    """
    return host.lower().strip("[]")


# The services at one host and port. A single one is stored without a dict.
_AtPort = Key | dict[Key, None]


class Addresses:
    """An index from each host and port to the services there, oldest first.

    All spellings of a host count as the same host. So several keys at one address
    usually belong to different services. They can also belong to one service that is
    stored under several spellings of the host, until `merging` has merged those.

    If a host has only one key, the key is stored directly, not in a dict. 100,000 dicts
    would need more memory than the rest of this index.

    Invariant: ``shared`` has the addresses with more than one key.
    """

    __slots__ = ("_hosts", "shared")

    def __init__(self) -> None:
        self._hosts: dict[str, Key | dict[int, _AtPort]] = {}
        self.shared: dict[tuple[str, int], None] = {}

    def at(self, host: str, port: int) -> dict[Key, None] | tuple[Key, ...]:
        """Return the keys at an address; valid until the next change."""
        ports = self._hosts.get(host_value(host), ())
        if not isinstance(ports, dict):
            return (ports,) if ports and ports[2] == port else ()
        found = ports.get(port, ())
        return found if isinstance(found, dict) or not found else (found,)

    def of_host(self, host: str) -> Iterator[Key]:
        """Yield the keys at all ports of a host, in no certain order."""
        ports = self._hosts.get(host_value(host), {})
        if not isinstance(ports, dict):
            return iter((ports,))
        return (key for port in ports for key in self.at(host, port))

    def hosts(self) -> Collection[str]:
        """Return a live view of all hosts, in normalized form."""
        return self._hosts.keys()

    def services_on(self, host: str) -> set[ServiceName]:
        """Return the services on a host.

        At most MAX_AT_AN_ADDRESS instances are examined.
        """
        keys = islice(self.of_host(host), MAX_AT_AN_ADDRESS)
        return {key[0] for key in keys}

    def services_at(self, host: str, port: int) -> tuple[ServiceName, ...]:
        """Return the services at an address.

        At most MAX_AT_AN_ADDRESS instances are examined.
        """
        keys = islice(self.at(host, port), MAX_AT_AN_ADDRESS)
        return tuple(dict.fromkeys(key[0] for key in keys))

    def add_all(self, keys: Iterable[Key]) -> None:
        hosts = self._hosts
        for key in keys:
            _name, host, port = key
            value = host_value(host)
            if value == host:
                value = host  # The usual case: share one string object to save memory.
            ports = hosts.setdefault(value, key)
            if ports is key:
                continue
            if not isinstance(ports, dict):
                ports = hosts[value] = {ports[2]: ports}
            found = ports.setdefault(port, key)
            if found is key:
                continue
            if isinstance(found, dict):
                found[key] = None
            else:
                ports[port] = {found: None, key: None}
                self.shared[value, port] = None

    def remove(self, key: Key) -> None:
        value, port = host_value(key[1]), key[2]
        ports = self._hosts[value]
        if isinstance(ports, dict):
            found = ports[port]
            if isinstance(found, dict):
                del found[key]
                if len(found) == 1:
                    (ports[port],) = found
                    del self.shared[value, port]
                return
            del ports[port]
            if ports:
                return
        del self._hosts[value]

    def discard(self, count: int) -> None:
        """Free about ``count`` entries, counting each port of a host as one entry."""
        while count > 0 and self._hosts:
            host, ports = self._hosts.popitem()
            count -= 1
            if isinstance(ports, dict):
                while count > 0 and ports:
                    ports.popitem()
                    count -= 1
                if ports:
                    self._hosts[host] = ports

    def __len__(self) -> int:
        """The number of hosts."""
        return len(self._hosts)


def host_value(host: str) -> str:
    """Normalize a host or a machine's name, so that all its spellings are equal.

    Two hosts that are equal by the older ``former_canonical_host`` must be equal here
    too. That function ignores letter case everywhere, even in the zone of an IPv6
    address (``%eth0``). So this function also puts its result into lower case.
    """
    return canonical_host(host).lower()


class Substitutes:
    """Finds registrations by the id that they asked for but did not get.

    A registration gets a substitute id if a service of another token already uses the
    requested one; see STANDS_FOR. The index omits the copies from other datacenters. No
    command handler reads this index, so adding it needed no new schema.
    """

    __slots__ = ("ids",)

    def __init__(self) -> None:
        self.ids: dict[str, dict[ServiceId, None]] = {}

    def add(self, registration: Registration) -> None:
        """Index a registration, if it got a substitute for the id that it asked for."""
        wanted = stands_for(registration)
        if wanted and not is_remote(registration.service_id):
            self.ids.setdefault(wanted, {})[registration.service_id] = None

    def remove(self, registration: Registration) -> None:
        """Remove a registration that was added."""
        wanted = stands_for(registration)
        if wanted and not is_remote(registration.service_id):
            del self.ids[wanted][registration.service_id]
            if not self.ids[wanted]:
                del self.ids[wanted]


def stands_for(registration: Registration) -> str:
    """Return the id that a registration asked for but did not get, or ""."""
    for key, value in registration.annotations:
        if key == STANDS_FOR:
            return value
    return ""


class Annotated:
    """An index that finds registrations by the value of an ``INDEXED`` annotation.

    Values are stored in lower case. If only one registration has a value, its id is
    stored directly, not in a dict. The index omits the copies from other datacenters,
    whose node names and ids may collide with ours. No command handler reads this index,
    so adding it needed no new schema.
    """

    __slots__ = ("by_key",)

    def __init__(self) -> None:
        self.by_key: dict[str, dict[str, ServiceId | dict[ServiceId, None]]] = {
            key: {} for key in INDEXED
        }

    def of(self, key: str, value: str) -> Collection[ServiceId]:
        """Return the ids of the registrations whose annotation ``key`` has this value.

        The letter case of the value is ignored. The result is unordered, and includes
        records of machines. It is the index's own collection, so do not change it.
        """
        found = self.by_key[key].get(value.lower(), ())
        return (found,) if isinstance(found, str) else found

    def add(self, registration: Registration) -> None:
        """Add a registration."""
        service_id = registration.service_id
        if is_remote(service_id):
            return
        for key, value in dict(registration.annotations).items():
            if (by_value := self.by_key.get(key)) is not None:
                found = by_value.setdefault(value.lower(), service_id)
                if isinstance(found, dict):
                    found[service_id] = None
                elif found != service_id:
                    by_value[value.lower()] = {found: None, service_id: None}

    def remove(self, registration: Registration) -> None:
        """Remove a registration that was added."""
        if is_remote(registration.service_id):
            return
        for key, value in dict(registration.annotations).items():
            if (by_value := self.by_key.get(key)) is not None:
                found = by_value[value.lower()]
                if isinstance(found, dict) and len(found) > 1:
                    del found[registration.service_id]
                else:
                    del by_value[value.lower()]


class BreakerRecords(Store):
    """The circuit breakers of all instances, oldest first.

    A record is created at the breaker's first transition, and lives as long as its
    instance. It stays even if the breaker closes again or the service registers again,
    because its version number (epoch) is needed to refuse late messages about earlier
    states.

    Invariant: ``by_state`` counts the records in each state, and has no zero counts.
    """

    def __init__(self) -> None:
        self._records: dict[Key, Breaker] = {}
        self.get, self.items = self._records.get, self._records.items
        self.by_state: dict[BreakerState, int] = {}

    def __len__(self) -> int:
        return len(self._records)

    def __iter__(self) -> Iterator[Key]:
        return iter(self._records)

    def put(self, key: Key, breaker: Breaker) -> None:
        """Set an instance's breaker."""
        former = self._records.get(key)
        if former is not None:
            self._count(former.state, -1)
        self._records[key] = breaker
        self._count(breaker.state, 1)

    def drop(self, key: Key) -> None:
        """Remove the breaker of an instance that disappears."""
        self._count(self._records.pop(key).state, -1)

    def sections(self) -> Iterator[Section]:
        item = tuple[Key, Breaker]
        yield Section(
            "breakers", item, SchemaOf.breakers_and_policies, self.items, self.put
        )

    def discard(self, count: int) -> bool:
        return free(count, self._records)

    def _count(self, state: BreakerState, change: int) -> None:
        count = self.by_state.get(state, 0) + change
        if count:
            self.by_state[state] = count
        else:
            del self.by_state[state]


def recount(
    service: StoredService, before: Instance | None, after: Instance | None
) -> None:
    """Update a service's counts of ejected instances after one instance changed.

    ``before`` is None for a new instance, and ``after`` is None for a removed one.
    """
    for instance, change in ((before, -1), (after, 1)):
        if instance is None or instance.status is not Status.HEALTHY:
            continue
        breaker = instance.breaker
        if breaker is not None and breaker.state in CUT_OFF:
            service.cut_off += change
            if breaker.state is not BreakerState.FORCED_OPEN:
                service.ejected += change
