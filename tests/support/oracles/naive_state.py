"""What the naive catalog is made of: one list of registrations, scanned for the rest.

See ``naive_catalog``, which owns the rules; here is how little there is to keep.
"""

import math
from abc import ABC, abstractmethod
from collections.abc import Iterable

from msgspec.structs import replace

from registry.model import Breaker, Drain, Instance, Registration, Status, Transition
from registry.state.catalog.commands import SCHEMA
from registry.state.catalog.instances.tombstones import Gone
from registry.state.catalog.limits import LIMITS, Limits
from registry.state.catalog.outcomes import Code
from registry.state.catalog.policies.policy_history import PolicyChange
from registry.state.catalog.records import PolicyRecord
from registry.state.catalog.syncs.syncs import SyncRecord
from tests.support.oracles.naive_checks import with_results
from tests.support.oracles.naive_claims import NaiveClaims, permits
from tests.support.oracles.naive_memory import (
    Address,
    Diary,
    Entry,
    Graves,
    Health,
    Identity,
    Now,
    address_of,
    canonical,
    gone_now,
    respelled,
)
from tests.support.oracles.naive_unlisting import NaiveUnlisting

LOSSES = (
    "lease_expired",
    "crashed",
    "replaced",
    "deregistered: failing for",
    "deregistered: unhealthy for",
)
ALL_EXPIRED = "lease_expired: only expired registrations are left"

# What happened, to a registration or instance of which service.
Told = tuple[str, str, Transition]


class NaiveState(ABC):
    """Registrations, oldest generation first, and what is known of their addresses."""

    def __init__(self, limits: Limits = LIMITS, schema: int = SCHEMA) -> None:
        self.schema = schema
        self.syncs: dict[str, SyncRecord] = {}
        # The owner by sync and service, oldest first.
        self.reserved: dict[tuple[str, str], tuple[str, str]] = {}
        # The copies that wait, each with its size, in the order of their last write.
        self.waiting: dict[str, tuple[Registration, int]] = {}
        self._limits = limits
        self._entries: list[Entry] = []
        self._addresses: list[Address] = []
        # What registrations and probes have said of each instance, oldest first.
        self._own: dict[Identity, Health] = {}
        # What the history last said of each instance.
        self._seen: dict[Identity, tuple[Status, str]] = {}
        # The maintenance that each id had when it last lost an exclusive address.
        self._suspended: dict[str, Drain | None] = {}
        self._claims = NaiveClaims(limits)
        self._touched: dict[str, int] = {}
        self._gone = Graves(most=limits.gone, max_bytes=limits.gone_bytes)
        self._ended = Graves(most=limits.ended, max_bytes=limits.ended_bytes)
        self._drains: dict[Address, Drain] = {}
        # Each with its position, and whether its instance was lost.
        self.vacated: dict[Address, tuple[int, bool]] = {}
        self._breakers: dict[Address, Breaker] = {}
        self._policies: list[tuple[str, PolicyRecord]] = []
        # The changes of all services, oldest first.
        self.policy_changes: list[tuple[str, PolicyChange]] = []
        self.applied_routes: list[tuple[str, object]] = []
        # By service, as of the end of the last command.
        self._unlistings: dict[str, NaiveUnlisting] = {}
        self._diary = Diary(
            most=limits.history, max_of_service=limits.history_of_service
        )
        self._now = Now(0, 0)
        self._told: list[Told] = []
        self._shipped: int | None = None
        self.last_removal = 0

    def names(self) -> list[str]:
        """Return the names of services that have an instance."""
        return sorted({address[0] for address in self._addresses})

    def index_of(self, name: str) -> int:
        """Return the index that a reader of this service is shown."""
        return self._touched[name] if name in self.names() else self.last_removal

    def instances(self, name: str) -> list[Instance]:
        """Return one instance for each of the service's addresses, oldest first."""
        return [self._representative(a) for a in self._addresses if a[0] == name]

    def every(self, name: str) -> list[Instance]:
        """Return all instances of a service, also those that share an address."""
        addresses = [a for a in self._addresses if a[0] == name]
        return [self._instance(i) for a in addresses for i in self._at(a)]

    def machines(self) -> list[Instance]:
        """Return the records of machines, oldest first."""
        return [self._instance(i) for i in self._own if not i[0][0]]

    def entries(self) -> list[Entry]:
        """Return all registrations, also those of machines."""
        return self._entries

    def gone(self) -> list[Gone]:
        """Return those that a heartbeat could bring back, oldest first."""
        return self._gone.all

    def ended(self) -> list[Gone]:
        """Return those that ended otherwise, oldest first."""
        return self._ended.all

    def drains(self) -> list[tuple[Address, Drain]]:
        """Return the drains, oldest first."""
        return list(self._drains.items())

    def policies(self) -> list[tuple[str, PolicyRecord]]:
        """Return the policies, oldest first."""
        return self._policies

    def history(self, name: str) -> list[Transition]:
        """Return what happened to a service, oldest first."""
        return self._diary.of(name)

    def unshipped(self) -> list[Told]:
        """Return the events that are not yet shipped safely."""
        return self._told

    # Events and the history

    def _line(
        self, address: Address, service_id: str, change: tuple[str, str], cause: str
    ) -> Transition:
        position, at_ms = self._now.position, self._now.at_ms
        return Transition(position, at_ms, service_id, *address[1:], *change, cause)

    def _log(self, what: str, name: str, line: Transition) -> None:
        if name and self._shipped is not None:
            self._told = [*self._told, (what, name, line)][-self._limits.events :]

    def _say(self, what: str, registration: Registration, cause: str = "") -> None:
        """Log an event about a registration."""
        address, service_id = address_of(registration), registration.service_id
        self._log(what, address[0], self._line(address, service_id, ("", ""), cause))

    def _record(
        self, address: Address, service_id: str, change: tuple[str, str], cause: str
    ) -> None:
        """Add a line to the history. Some lines are events, too."""
        line = self._line(address, service_id, change, cause)
        self._diary.write(address[0], line)
        if ":" in line.before:  # A breaker or a policy.
            self._log(line.before.partition(":")[0], address[0], line)
        elif line.before and line.after and line.before != line.after:
            self._log("status", address[0], line)

    def _ship(self, upto: int) -> Code:
        if self._shipped is not None and upto <= self._shipped:
            return Code.UNCHANGED
        self._shipped = upto
        self._told = [told for told in self._told if told[2].position > upto]
        return Code.OK

    # Changes

    def _enter(self, entry: Entry, status: tuple[Status, str]) -> None:
        """Make ``entry`` the newest registration; the former owner of its id goes."""
        identity = entry.identity
        former, others = self._find(entry.service_id), self._behind(identity)
        guests = self._guests(identity)
        is_full = len(others) == self._limits.registrations_per_instance
        if is_full and former not in others:
            self._displace(others[0], self._own[identity].status)
        self._entries.append(entry)
        self._claims.hold(entry.registration, self._now.position * (self.schema >= 12))
        if former and not entry.registration.copy:
            self._set_aside(former)
        for other in others:
            other.bodies = ()
        if former in others:
            self._remove(former)
        if not others or self._own[identity][:2] != status:
            self._own[identity] = Health(*status, self._now.at_ms)
        self._look(identity, former_guests=guests)
        if former is not None and former not in others:
            self._drop(former, "registered elsewhere")

    def _set_aside(self, entry: Entry) -> None:
        if entry.registration.copy and self.schema >= 12:
            self._claims.hold(entry.registration, self._now.position)
            self._stop_waiting(entry.service_id)
            self.waiting[entry.service_id] = (entry.registration, entry.size)

    def _stop_waiting(self, service_id: str) -> None:
        if service_id in self.waiting:
            self._claims.release(self.waiting.pop(service_id)[0], self._now.position)

    @abstractmethod
    def _return_copies(self, left: Entry, cause: str, *, was_healthy: bool) -> None:
        """List the copies that have waited for this entry; see ``NaiveCatalog``."""

    def _remove(self, entry: Entry) -> None:
        self._entries.remove(entry)
        position = self._now.position * (self.schema >= 12)
        self._claims.release(entry.registration, position)

    def _displace(self, entry: Entry, status: Status) -> None:
        cause = "displaced: too many registrations behind the address"
        self._say("deregistered", entry.registration, cause)
        self._remove(entry)
        self._ended.bury(gone_now(entry, status, cause, self._now))

    def _drop(self, entry: Entry, cause: str) -> Gone:
        """Take a registration out; return what may be remembered of it."""
        status, guests = self._own[entry.identity].status, self._guests(entry.identity)
        was_healthy = self._health(entry).status is Status.HEALTHY
        self._remove(entry)
        self._return_copies(entry, cause, was_healthy=was_healthy)
        if not any(e.registration.copy for e in self._behind(entry.identity)):
            self._sweep(entry.identity, entry.service_id, cause)
        for guest in sorted(guests):
            self._look(guest)
        return gone_now(entry, status, cause, self._now)

    def _end(self, entry: Entry, cause: str) -> Gone:
        self._say("deregistered", entry.registration, cause)
        return self._drop(entry, cause)

    def _sweep(self, identity: Identity, service_id: str, cause: str) -> None:
        """Update an instance that a registration has left. It ends with the last."""
        address = identity[0]
        if behind := self._behind(identity):
            is_unhealthy = self._own[identity].status is Status.UNHEALTHY
            if all(entry.expired for entry in behind) and not is_unhealthy:
                self._turn(identity, Status.UNHEALTHY, ALL_EXPIRED)
            self._look(identity)
            return
        del self._own[identity]
        if not address[0]:
            return
        self._touched[address[0]] = self._now.position // 256
        was, _ = self._seen.pop(identity)
        if cause:
            self._record(address, service_id, (was, ""), cause)
        if not self._at(address):
            self._addresses.remove(address)
            self._note_leaving(address, self._now.position)
            self._breakers.pop(address, None)
            self._vacate(address, cause)

    def _vacate(self, address: Address, cause: str) -> None:
        if self.schema < 13 or "@" in address[0] or self._at(address):
            return
        self.vacated.pop(address, None)
        if (is_lost := cause.startswith(LOSSES)) or address in self._drains:
            self.vacated[address] = self._now.position, is_lost
        self.vacated = dict(list(self.vacated.items())[-self._limits.vacated :])

    def _note_leaving(self, address: Address, position: int) -> None:
        if address in self._drains:
            self._drains[address] = replace(self._drains[address], left_at=position)

    def _turn(self, identity: Identity, status: Status, cause: str) -> None:
        guests = self._guests(identity)
        self._own[identity] = Health(status, cause, self._now.at_ms)
        self._look(identity, former_guests=guests)

    def _look(
        self, identity: Identity, why: str = "", former_guests: Iterable[Identity] = ()
    ) -> None:
        """Note a change of an instance, or of the instances on a machine."""
        address, at_ms = identity[0], self._now.at_ms
        if not address[0]:
            for guest in sorted({*former_guests, *self._guests(identity)}):
                self._look(guest)
            return
        if address not in self._addresses:
            self._addresses.append(address)
        self._note_leaving(address, 0)
        self._touched[address[0]] = self._now.position // 256
        newest = self._behind(identity)[-1]
        status, cause, since_ms = self._health(newest)
        was, was_cause = self._seen.get(identity, ("", ""))
        self._seen[identity] = (status, cause)
        is_back = status is Status.HEALTHY and was not in ("", status)
        if is_back and self.schema >= 9 and since_ms < at_ms:
            self._own[identity] = self._own[identity]._replace(since_ms=at_ms)
        if (was, was_cause) != (status, cause):
            self._record(address, newest.service_id, (was, status), why or cause)

    def _look_at(self, address: Address, why: str = "") -> None:
        for identity in self._at(address):
            self._look(identity, why)

    # Look-ups

    def _at(self, address: Address) -> list[Identity]:
        return [identity for identity in self._own if identity[0] == address]

    def _behind(self, identity: Identity) -> list[Entry]:
        return [entry for entry in self._entries if entry.identity == identity]

    def _find(self, service_id: str) -> Entry | None:
        for entry in self._entries:
            if entry.service_id == service_id:
                return entry
        return None

    def _meant(self, address: Address) -> Address:
        """Return the address of a command in the spelling in which it is stored."""
        is_stored = address in self._addresses or address in self._drains
        return address if is_stored or self.schema < 6 else respelled(address)

    def _is_same_host(self, one: str, other: str) -> bool:
        if self.schema < 6:
            return one.strip("[]").lower() == other.strip("[]").lower()
        return canonical(one) == canonical(other)

    def _guests(self, identity: Identity) -> list[Identity]:
        """Return the instances that show something of a machine's record."""
        if identity[0][0] or identity not in self._own:
            return []
        (record,) = self._behind(identity)
        return [i for i in self._own if self._applies(record, self._behind(i)[-1])]

    def _applies(self, record: Entry, entry: Entry) -> bool:
        name, names = entry.registration.name, record.machine_names
        if not name or set(names).isdisjoint(entry.machine_names):
            return False
        # A mere description applies by its name only, not by its addresses.
        return permits(record.registration.tags, name) and (
            names[0] in entry.machine_names
            or bool(record.registration.checks)
            or self._health(record).status is not Status.HEALTHY
        )

    def _health(self, entry: Entry) -> Health:
        """Return what readers see of the instance with this newest registration."""
        health = self._health_if_listed(entry)
        if unlisting := self._unlistings.get(entry.address[0]):
            breaker = self._breakers.get(entry.address)
            one = Instance(entry.registration, *health[:2], 0, 1, breaker=breaker)
            one = unlisting.shown(one)
            return health._replace(status=one.status, cause=one.cause)
        return health

    def _health_if_listed(self, entry: Entry) -> Health:
        for word, drain in (
            ("drained", self._drains.get(entry.address)),
            ("drained: maintenance", entry.maintenance),
        ):
            if drain is not None:
                cause = f"{word}: {drain.reason}" if drain.reason else word
                return Health(Status.DRAINING, cause, drain.at_ms)
        own = with_results(self._own[entry.identity], entry)
        records = [e for e in self._entries if not e.address[0]]
        machines = [
            self._by_machine(record)
            for record in sorted(records, key=lambda record: record.identity)
            if self._applies(record, entry)
        ]
        ranked = [m for m in machines if m.status is Status.DRAINING] + [own, *machines]
        return next((one for one in ranked if one.status is not Status.HEALTHY), own)

    def _by_machine(self, record: Entry) -> Health:
        health = self._health(record)
        cause = health.cause if ": " in health.cause else "waiting: not probed yet"
        named = f": machine {record.registration.machine[0]}: "
        return health._replace(cause=cause.replace(": ", named, 1)[:256])

    def _instance(self, identity: Identity) -> Instance:
        behind = self._behind(identity)
        status, cause, since_ms = self._health(behind[-1])
        return Instance(
            registration=behind[-1].registration,
            status=status,
            cause=cause,
            last_heartbeat_ms=max(entry.heartbeat_ms for entry in behind),
            registrations=len(behind),
            since_ms=since_ms,
            breaker=self._breakers.get(identity[0]),
            results=behind[-1].results,
        )

    def _representative(self, address: Address) -> Instance:
        """Return the newest healthy instance at an address, or else the newest."""
        found = [self._instance(identity) for identity in sorted(self._at(address))]
        healthy = [one for one in found if one.status is Status.HEALTHY]
        return max(healthy or found, key=lambda one: one.registration.generation)

    def _most(self, limit: int, uses_reserve: bool) -> int:
        return (
            math.ceil(limit * 11 / 10) if uses_reserve and self.schema >= 14 else limit
        )

    def _full(
        self,
        name: str,
        size: int,
        replaced: Entry | None,
        uses_reserve: bool,
        replaced_waiting: str = "",
    ) -> Code:
        others = [entry for entry in self._entries if entry is not replaced]
        sizes = [entry.size for entry in others]
        sizes += [n for i, (_, n) in self.waiting.items() if i != replaced_waiting]
        is_new = not replaced and replaced_waiting not in self.waiting
        if is_new and len(sizes) >= self._most(
            self._limits.registrations, uses_reserve
        ):
            return Code.TOO_MANY_REGISTRATIONS
        if (
            name
            and len({name, *self.names()})
            > self._most(self._limits.services, uses_reserve)
            and name not in self.names()
        ):
            return Code.TOO_MANY_SERVICES
        if size + sum(sizes) > self._most(self._limits.bytes, uses_reserve):
            return Code.TOO_MANY_BYTES
        return Code.OK
