"""The records of machines, and how an unhealthy machine unlists its instances.

A machine's record is stored as a registration that belongs to no service. It therefore
gets checks, check results and maintenance through the same commands as an instance, and
the leader probes it in the same way. It never expires, and leaves no tombstone and no
history. Its fields are used as follows:

    name         NO_SERVICE
    machine      the machine's name, then its addresses
    host         the machine's main address, which its checks probe by default
    tags         the services that the writer's token may register: names, or
                 prefixes with `*`
    service_id   derived from the machine's name and those services: see ``record_id``

A machine thus has one record for each set of permissions, and no writer can affect
services that it may not register. While a record is not healthy, it unlists each
instance that runs on the machine and belongs to a service in the record's ``tags``. An
instance runs on the machine if its ``machine`` field matches one of the record's names.
For an instance without that field, the host is compared instead.
"""

import hashlib
from collections.abc import Hashable, Iterable
from functools import lru_cache

from registry.model import Instance, Registration, ServiceId, Status
from registry.state.catalog.causes import cause_texts
from registry.state.catalog.commands import InstanceKey, Key
from registry.state.catalog.indexes import host_value
from registry.state.catalog.records import Slot, instance_key
from registry.state.catalog.store import Store, free
from registry.support.names.prefix_patterns import matches

# This prefix cannot collide with an instance's id, which never contains a slash.
RECORD_PREFIX = "machine/"
_DIGEST_CHARS = 24

_Verdict = tuple[Status, str, int]


def record_id(name: str, services: Iterable[str]) -> ServiceId:
    """Return the id of the record of machine ``name`` for one set of permissions.

    ``services`` are the services that the writer's token may register. A machine has
    one record for each such set.
    """
    return _record_id(name, tuple(services))


# Cached, because one request about a machine needs the same id several times.
@lru_cache(1_024)
def _record_id(name: str, services: tuple[str, ...]) -> ServiceId:
    text = "\n".join((host_value(name), *sorted(services)))
    digest = hashlib.sha256(text.encode("utf-8", "surrogatepass")).hexdigest()
    return ServiceId(RECORD_PREFIX + digest[:_DIGEST_CHARS])


def names_of(registration: Registration) -> Iterable[str]:
    """Return the normalized names and addresses of a registration's machine."""
    return dict.fromkeys(map(host_value, registration.machine or (registration.host,)))


def site_of(registration: Registration) -> str:
    """Return the name of the machine or host on which an instance runs.

    If a sync created the registration and named its machine, return that machine's
    name. For any other registration, return the host.
    """
    is_local = registration.copy is not None and registration.machine
    return registration.machine[0] if is_local else registration.host


def reach_of(record: Instance) -> Iterable[str]:
    """Return the names and addresses by which a machine's record finds instances.

    The record affects the instances whose machine or host is one of these. Normally the
    result has the machine's name and all its addresses.

    A healthy record without checks is just a description of its machine. For such a
    record, the result has the machine's name but not its addresses. That way, thousands
    of machines can share one address, and a write to one machine does not affect the
    others.
    """
    if record.results or record.status is not Status.HEALTHY:
        return names_of(record.registration)
    return (host_value(record.registration.machine[0]),)


class _KeysByName:
    """Maps machine names to instance keys. A name without keys has no entry."""

    __slots__ = ("entries",)

    def __init__(self) -> None:
        self.entries: dict[str, dict[InstanceKey, None]] = {}

    def of(self, names: Iterable[str]) -> list[InstanceKey]:
        """Return the keys under any of these names, without duplicates.

        They are sorted, because the order in ``entries`` may differ between replicas.
        """
        return sorted({key for name in names for key in self.entries.get(name, ())})

    def add(self, registration: Registration, names: Iterable[str] = ()) -> None:
        """Index a registration under ``names``; by default under all its names."""
        key = instance_key(registration)
        for name in names or names_of(registration):
            self.entries.setdefault(name, {})[key] = None

    def remove(self, registration: Registration) -> None:
        key = instance_key(registration)
        for name in names_of(registration):
            keys = self.entries.get(name, {})
            keys.pop(key, None)
            if not keys:
                self.entries.pop(name, None)


class Machines(Store):
    """The records of all machines.

    Invariant: snapshots hold ``slots``, and the other maps are rebuilt from it (I8).
    """

    def __init__(self) -> None:
        self.slots: dict[InstanceKey, Slot] = {}
        self.shown: dict[InstanceKey, Instance] = {}
        self.records = _KeysByName()
        # Maps a machine's name or address to the machine records that affect the
        # instances there. A healthy record without checks is found by its machine's
        # name, but not by the machine's addresses; see ``reach_of``.
        self.reaching = _KeysByName()
        # The records that are not healthy.
        self.blocking = _KeysByName()
        # Maps a machine name to the instances whose ``machine`` field has that name.
        # Instances without that field are matched to a machine by their host.
        self.guests = _KeysByName()
        self.concerns_while = self.blocking.entries
        # The last result of ``verdict``, cached with its arguments. When a machine's
        # record changes, the same verdict is needed once for each instance on the
        # machine.
        self._last: tuple[Hashable, _Verdict | None] = None, None

    def concerns(self, key: Key, service_id: ServiceId, is_separate: bool) -> bool:
        return is_separate or host_value(key[1]) in self.blocking.entries

    def find(self, name: str | None = None) -> list[Instance]:
        """Return the records of the machine with this name or address; all if None."""
        if name is None:
            return list(self.shown.values())
        keys = self.records.entries.get(host_value(name))
        return [self.shown[key] for key in sorted(keys)] if keys else []

    @property
    def has_trouble(self) -> bool:
        """True if a machine is in maintenance, or its checks do not pass."""
        return bool(self.blocking.entries)

    def put(self, slot: Slot, record: Instance) -> Instance | None:
        """Add or replace a record; return the replaced one."""
        key = slot.instance_key
        former = self.shown.get(key)
        self._unlist(former)
        self.slots[key], self.shown[key] = slot, record
        self.records.add(record.registration)
        self.reaching.add(record.registration, reach_of(record))
        if record.status is not Status.HEALTHY:
            self.blocking.add(record.registration)
        return former

    def remove(self, key: InstanceKey) -> Instance:
        """Remove a record, and return it."""
        del self.slots[key]
        former = self.shown.pop(key)
        self._unlist(former)
        return former

    def _unlist(self, record: Instance | None) -> None:
        self._last = None, None
        if record is not None:
            self.records.remove(record.registration)
            self.reaching.remove(record.registration)
            self.blocking.remove(record.registration)

    def follow(self, former: Instance | None, instance: Instance | None) -> None:
        """Update the index of instances by machine (``guests``) after a change.

        ``former`` is the instance before the change, or None if it is new. ``instance``
        is the instance after the change, or None if it was removed.
        """
        if former is not None and former.registration.machine:
            self.guests.remove(former.registration)
        if instance is not None and instance.registration.machine:
            self.guests.add(instance.registration)

    def over(self, registration: Registration) -> list[Instance]:
        """Return the machine records that apply to a registration's instance."""
        return self._covering(self.reaching, registration) if self.slots else []

    def verdict(self, registration: Registration, status: Status) -> _Verdict | None:
        """Return the status, cause and time that an instance gets from its machine.

        ``status`` is the instance's own status. A machine's maintenance always
        overrides that status. A machine's failure overrides it only if the instance is
        healthy. Returns None if the instance keeps its status.
        """
        r = registration
        case = r.machine or r.host, r.name, r.datacenter, status
        if case != self._last[0]:
            self._last = case, self._verdict(registration, status)
        return self._last[1]

    def _verdict(self, registration: Registration, status: Status) -> _Verdict | None:
        for record in sorted(
            self._covering(self.blocking, registration),
            key=lambda record: record.status is not Status.DRAINING,
        ):
            if status is Status.HEALTHY or record.status is Status.DRAINING:
                name = record.registration.machine[0]
                cause = cause_texts.of_machine(name, record.cause)
                return record.status, cause, record.since_ms
        return None

    def _covering(self, keys: _KeysByName, guest: Registration) -> list[Instance]:
        # A local machine's record never applies to a remote instance, even if the
        # instance has the same address as the machine.
        if guest.datacenter:
            return []
        found = [self.shown[key] for key in keys.of(names_of(guest))]
        return [
            record for record in found if matches(record.registration.tags, guest.name)
        ]

    def discard(self, count: int) -> bool:
        indexes = (self.records, self.reaching, self.blocking, self.guests)
        return free(count, self.slots, self.shown, *(one.entries for one in indexes))
