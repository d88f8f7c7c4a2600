"""The history of each service: the latest state transitions of its instances.

The history is the same on every replica. It is limited per service and in total, and
the oldest transitions are dropped first. A history outlives its service, so that it can
explain why the service lists no instance.

A transition's ``before`` and ``after`` also show what it is about. An instance's status
has no prefix. The other kinds look like ``breaker:open``, ``policy:set`` and
``leader:elected``. Transitions of policies and elections belong to the whole service,
so their id and host are empty. Readers treat the last transition of an address as that
address's status.
"""

from collections.abc import Collection, Container, Iterable, Iterator, Mapping
from heapq import merge, nlargest
from itertools import islice
from operator import itemgetter
from sys import intern

from registry.model import MARK, ServiceId, ServiceName, Transition
from registry.state.catalog.commands import Key
from registry.state.catalog.interning import share_transition
from registry.state.catalog.limits import Limits
from registry.state.catalog.records import Lease, When
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.store import Section, Store, free
from registry.support.names.remote_names import is_among, is_remote

# The search for the oldest transition first tries this many sequence numbers one by
# one. If that fails, it asks the dict for its first key, because busy services can
# leave gaps of millions of numbers.
MAX_TRIES = 64


class History:
    """Transitions by service, and in the order in which they happened.

    Invariant: ``entries`` holds exactly the transitions that the lists in
    ``_by_service`` refer to, oldest first. A service without transitions has no list.
    """

    def __init__(self, *, max_in_all: int, max_of_service: int) -> None:
        self.max_in_all = max_in_all
        self.max_of_service = max_of_service
        # The transitions by sequence number. Newer transitions have higher numbers.
        self.entries: dict[int, tuple[ServiceName, Transition]] = {}
        self._by_service: dict[ServiceName, list[int]] = {}
        self._next = 0
        # A lower bound of the sequence numbers in ``entries``. It avoids asking the
        # dict for its first key, which gets slower as more of its first keys are
        # removed.
        self._oldest = 0

    def __len__(self) -> int:
        return len(self.entries)

    @property
    def service_count(self) -> int:
        """How many services have a history."""
        return len(self._by_service)

    def add(self, name: ServiceName, transition: Transition) -> None:
        """Add the newest transition, and drop the oldest one if there are too many."""
        self.add_all(((name, transition),))

    def add_all(self, added: Iterable[tuple[ServiceName, Transition]]) -> None:
        """Add (service name, transition) pairs, in order."""
        entries, by_service, number = self.entries, self._by_service, self._next
        max_in_all, max_of_service = self.max_in_all, self.max_of_service
        for entry in added:
            entries[number] = entry
            numbers = by_service.get(entry[0])
            if numbers is None:
                by_service[entry[0]] = [number]
            else:
                numbers.append(number)
                if len(numbers) > max_of_service:
                    del entries[numbers.pop(0)]
            if len(entries) > max_in_all:
                self.drop_oldest()
            number += 1
        self._next = number

    def drop_oldest(self) -> None:
        """Remove the oldest transition. The history must not be empty."""
        entries = self.entries
        tries = MAX_TRIES
        while self._oldest not in entries:
            tries -= 1
            self._oldest = self._oldest + 1 if tries else next(iter(entries))
        name, _transition = self.entries.pop(self._oldest)
        numbers = self._by_service[name]
        del numbers[0]
        if not numbers:
            del self._by_service[name]

    def discard(self, count: int) -> bool:
        """Free up to ``count`` entries per map; True when done. See ``Store``."""
        return free(count, self.entries, self._by_service)

    def of(self, name: ServiceName) -> tuple[Transition, ...]:
        """Return a service's transitions, oldest first."""
        numbers = self._by_service.get(name, ())
        return tuple([self.entries[number][1] for number in numbers])

    def latest(
        self,
        count: int,
        names: Iterable[ServiceName] | None = None,
        datacenters: Container[str] = (),
    ) -> list[tuple[ServiceName, Transition]]:
        """Return the last transitions with their services, newest first.

        If ``names`` is given, only those services count. Otherwise the result covers
        all local services, plus the remote services of ``datacenters``.
        """
        if names is None:
            lines = reversed(self.entries.values())
            return list(
                islice((x for x in lines if is_among(x[0], datacenters)), count)
            )
        # The newest `count` transitions all belong to the `count` services that changed
        # last. Merge only their histories, since `names` may hold thousands.
        found = filter(None, map(self._by_service.get, names))
        recent = sorted(found, key=itemgetter(-1))[-count:]
        numbers = merge(*(some[::-1] for some in recent), reverse=True)
        return [self.entries[number] for number in islice(numbers, count)]

    def names(self) -> tuple[ServiceName, ...]:
        """Return the names of all services that have a history."""
        return tuple(self._by_service)


class Histories(Store):
    """The history of our own services, and that of other datacenters' services.

    The two are kept apart, so that another datacenter cannot evict our own transitions.
    """

    def __init__(self, limits: Limits, leases: Mapping[ServiceId, Lease]) -> None:
        self._leases, most = leases, limits.history_of_service
        self.own = History(max_in_all=limits.history, max_of_service=most)
        self.remote = History(max_in_all=limits.remote_history, max_of_service=most)

    def note(
        self,
        key: Key,
        service_id: ServiceId,
        when: When,
        before: str,
        after: str,
        cause: str,
    ) -> Transition:
        """Add a transition of an instance, and return it."""
        name, host, port = key
        position, at_ms = when.position, when.at_ms
        transition = Transition(
            position, at_ms, service_id, host, port, before, after, cause
        )
        (self.remote if MARK in name else self.own).add(name, transition)
        return transition

    def of(self, name: str) -> tuple[Transition, ...]:
        """Return the last transitions of a service's instances, oldest first."""
        return (self.remote if is_remote(name) else self.own).of(ServiceName(name))

    def latest(
        self,
        count: int,
        names: Iterable[str] | None = None,
        datacenters: Collection[str] = (),
    ) -> list[tuple[ServiceName, Transition]]:
        """Return the last transitions, newest first; see ``History.latest``."""
        wanted = None if names is None else list(map(ServiceName, names))
        lines = self.own.latest(count, wanted)
        if not (wanted or datacenters):
            return lines
        lines += self.remote.latest(count, wanted, datacenters)
        return nlargest(count, lines, key=lambda line: line[1].position)

    def names(self) -> tuple[ServiceName, ...]:
        """Return the names of all services that have a history."""
        return self.own.names() + self.remote.names()

    def has_had_instances(self) -> bool:
        """True if the history has a transition of an instance in this datacenter."""
        return any(line.host for _, line in self.own.entries.values())

    def _load(self, name: ServiceName, line: Transition) -> None:
        shared = share_transition(line, self._leases.get(line.service_id))
        history = self.remote if MARK in name else self.own
        history.add(ServiceName(intern(name)), shared)

    def sections(self) -> Iterator[Section]:
        item, load = tuple[ServiceName, Transition], self._load
        yield Section(
            "history", item, SchemaOf.own_checks, self.own.entries.values, load
        )
        yield Section(
            "remote_history", item, SchemaOf.links, self.remote.entries.values, load
        )

    def discard(self, count: int) -> bool:
        return self.own.discard(count) & self.remote.discard(count)
