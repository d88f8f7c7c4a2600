"""Reads the machines that one reader may see, and builds machine records.

``registry.state.catalog.instances.machines`` describes how the records are stored.
"""

import shlex
from collections.abc import Collection, Iterable
from itertools import chain

import msgspec

from registry.discovery.hidden_names import Sees
from registry.limits.budgets.pacer import Lane
from registry.model import (
    NO_SERVICE,
    Drain,
    Instance,
    Registration,
    RegistrationRequest,
    ServiceId,
    Status,
)
from registry.state.catalog.causes import cause_kinds
from registry.state.catalog.commands import InstanceKey
from registry.state.catalog.indexes import host_value
from registry.state.catalog.instances import machines
from registry.state.catalog.views import Catalog
from registry.support.names.addresses import canonical_host, is_loopback
from registry.support.names.prefix_patterns import matches

# The maximum number of machines that a request can select by one address.
MAX_AT_AN_ADDRESS = 100
_MAX_LOOKED_AT = 1_000
# How many instances are processed before yielding to the event loop. A machine has more
# instances than this only if stale registrations pile up.
AT_ONCE = 1_000
# The id suffix of a record that puts a machine into maintenance.
MAINTENANCE = "/maintenance"
# The name of an annotation on a machine record. Its value lists the services that the
# client that wrote the record may register, separated by spaces. The annotation is set
# if the record itself covers just some of those services. This name is stored in the
# log, so it must not change.
WRITER = "machine.writer"


class Record(msgspec.Struct, frozen=True):
    """One record of a machine, as one reader sees it."""

    shown: Instance
    # The services that the record applies to, limited to those the reader may see.
    services: tuple[str, ...]
    # True if the reader may see all services that the record applies to.
    is_whole: bool
    maintenance: Drain | None


class Machine(msgspec.Struct, frozen=True):
    """A machine as one reader sees it."""

    name: str
    # Sorted with the worst record first: in maintenance, failing, not probed yet,
    # healthy.
    records: tuple[Record, ...]
    instances: tuple[Instance, ...]

    @property
    def status(self) -> Status:
        """The status of the machine's worst record."""
        return self.records[0].shown.status if self.records else Status.HEALTHY

    @property
    def addresses(self) -> list[str]:
        """The addresses in all of the machine's records."""
        return addresses_in(record.shown.registration for record in self.records)

    def holds(self, instance: Instance) -> bool:
        """True if this machine is the reason why the instance is not healthy."""
        return instance.status is not Status.HEALTHY and any(
            cause_kinds.is_from_machine(instance.cause, record.shown)
            for record in self.records
        )


_WORST_FIRST = (Status.DRAINING, Status.UNHEALTHY, Status.STARTING, Status.HEALTHY)


async def instances_on(
    catalog: Catalog, names: Collection[str], sees: Sees, lane: Lane
) -> list[Instance]:
    """Like ``Instances.on_machine``, but yield to the event loop while searching.

    Services that the reader may not see are left out. An instance that is added or
    removed during the search may or may not be in the result.
    """
    values, named = set(map(host_value, names)), catalog.machines.guests.entries
    guests = dict.fromkeys(chain(*(named.get(name, ()) for name in values)))
    keys = list(chain(*map(catalog.instances.addresses.of_host, values)))
    slots = (slot for key in keys for slot in catalog.instances.slots_at(key))
    candidates = chain(guests, (slot.instance_key for slot in slots))
    found: dict[InstanceKey, Instance] = {}
    async for part in lane.slices(candidates, AT_ONCE):
        instances = catalog.instances
        for key in sorted(part):  # Sorting each slice makes the final sort fast.
            if sees(key[0]) and (slot := instances.slot(key)) is not None:
                machine = instances.newest_lease(slot).registration.machine
                if (key in guests or not machine) and (one := instances.get(key)):
                    found[key] = one
    return [found[key] for key in sorted(found)]


async def machine_named(catalog: Catalog, name: str, sees: Sees, lane: Lane) -> Machine:
    """Return the machine with this name. It may have no records, and no instances.

    A record is visible to a reader who may see one of the record's services, or an
    instance that the record applies to.
    """
    records: list[Record] = []
    guests: dict[tuple[str, ...], list[Instance]] = {}
    seen: dict[ServiceId, Instance] = {}
    async for shown in lane.paced(catalog.machines.find(name)):
        r = shown.registration
        if not is_named(r, name):
            continue
        if r.machine not in guests:
            guests[r.machine] = await instances_on(catalog, r.machine, sees, lane)
        open_to = list(filter(sees, r.tags))
        reached = [
            service
            for service in sorted({i.registration.name for i in guests[r.machine]})
            if matches(r.tags, service) and not matches(open_to, service)
        ]
        if services := (*open_to, *reached):
            is_whole = len(open_to) == len(r.tags)
            maintenance = catalog.maintenance(r.service_id)
            records.append(Record(shown, services, is_whole, maintenance))
            seen |= {i.registration.service_id: i for i in guests[r.machine]}
    if not records:
        return Machine(name, (), tuple(await instances_on(catalog, [name], sees, lane)))
    name = records[0].shown.registration.machine[0]
    records.sort(key=lambda record: _WORST_FIRST.index(record.shown.status))
    return Machine(name, tuple(records), tuple(seen.values()))


async def nodes_at(
    catalog: Catalog, word: str, sees: Sees, lane: Lane, limit: int
) -> list[Machine]:
    """Return up to ``limit`` machines that have the address ``word``.

    A machine whose name is ``word`` is left out.
    """
    records = (each.registration for each in catalog.machines.find(word))
    wanted = host_value(word)
    names = sorted({host_value(r.machine[0]) for r in records} - {wanted})
    found: list[Machine] = []
    async for name in lane.paced(names[:_MAX_LOOKED_AT]):
        machine = await machine_named(catalog, name, sees, lane)
        if wanted in map(host_value, machine.addresses):
            found.append(machine)
        if len(found) == limit:
            break
    return found


async def machines_known_as(
    catalog: Catalog, word: str, sees: Sees, lane: Lane, limit: int = 5
) -> list[Machine]:
    """Return the machines that have ``word`` as their name or address.

    The machine with that name comes first, followed by up to ``limit`` machines with
    that address. If no machine record matches, but instances run on a host called
    ``word``, that host is returned as a machine.
    """
    named = await machine_named(catalog, word, sees, lane)
    others = await nodes_at(catalog, word, sees, lane, limit)
    is_known = named.records or (named.instances and not others)
    return [named, *others] if is_known else others


def as_one(word: str, found: list[Machine]) -> Machine:
    """Merge the result of ``machines_known_as`` into a single machine."""
    if len(found) == 1:
        return found[0]
    records = [record for machine in found for record in machine.records]
    records.sort(key=lambda record: _WORST_FIRST.index(record.shown.status))
    guests = {i.registration.service_id: i for one in found for i in one.instances}
    return Machine(word, tuple(records), tuple(guests.values()))


def maintenance_warnings(catalog: Catalog, made: Registration | None) -> list[str]:
    """Return warnings for a new registration whose machine is in maintenance."""
    if made is None or made.is_machine or not catalog.machines.has_trouble:
        return []
    return [
        f"the instance is not listed while the machine {name} is in maintenance:"
        f" `registry machine maintenance {shlex.quote(name)} --end` ends that"
        for name in dict.fromkeys(
            record.registration.machine[0]
            for record in catalog.machines.over(made)
            if record.status is Status.DRAINING
        )
    ]


def is_named(record: Registration, name: str) -> bool:
    """True if ``name`` is the machine's name, and not just one of its addresses."""
    return host_value(record.machine[0]) == host_value(name)


def addresses_in(records: Iterable[Registration]) -> list[str]:
    """Return the addresses of these records, without duplicates."""
    found = (address for r in records for address in (r.host, *r.machine[1:]))
    return list(dict.fromkeys(filter(None, found)))


def record_request(
    name: str, services: Collection[str], addresses: Iterable[str] = ()
) -> RegistrationRequest:
    """Build the request that registers a machine record, with no health checks.

    The calling code can add further fields. If it adds probed checks, it must also set
    ``initial_status`` to starting.

    The first of ``addresses`` is the machine's main address. A loopback address
    identifies no machine, so instances at a loopback address do not count as being on
    this machine.
    """
    hosts = [canonical_host(address) for address in addresses if address]
    others = (h for h in hosts if not is_loopback(h) and h != host_value(name))
    return RegistrationRequest(
        NO_SERVICE,
        hosts[0] if hosts else "",
        0,
        tags=tuple(sorted(services)),
        is_separate=True,
        machine=(name, *dict.fromkeys(others)),
        service_id=machines.record_id(name, services),
        ttl_seconds=0.0,
        initial_status=Status.HEALTHY,
    )


def is_maintenance(record: Registration) -> bool:
    """True if a record exists only for a maintenance, not to describe a machine."""
    return record.service_id.endswith(MAINTENANCE)


def is_within(record: Registration, services: Collection[str]) -> bool:
    """True if a client that may register these services may change the record."""
    needed = (*record.tags, *dict(record.annotations).get(WRITER, "").split())
    return all(matches(services, pattern) for pattern in needed)
