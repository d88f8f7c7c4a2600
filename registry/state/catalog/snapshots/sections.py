"""The order of a snapshot's sections, and the sections that span several stores.

Each store declares its own sections. Their order is part of the snapshot format. The
sections in ``_RELEASED_ORDER`` come first. All others follow, sorted by their schema
and then by the order of the stores.
"""

from collections.abc import Iterator
from functools import partial
from sys import intern

from registry.model import Drain, ServiceId, ServiceName
from registry.state.catalog.failovers import failing_over
from registry.state.catalog.failovers.failovers import StoredFailover
from registry.state.catalog.instances.elections import Election
from registry.state.catalog.instances.tombstones import schema_of_registration
from registry.state.catalog.interning import share_lease
from registry.state.catalog.records import Lease, SeparateSlot, Slot, is_machine, key_of
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.state import State
from registry.state.catalog.store import Section

# The order matters for loading. Loading "slots" derives each instance from the sections
# before it, and loading "failovers" also needs "vacated".
_RELEASED_ORDER = (
    "services", "drains", "breakers", "results", "bodies", "elections", "maintenances",
    "leases", "slots", "gone", "ended", "history", "policies", "notices", "syncs",
    "outages", "pulses", "dependencies", "left_claims", "later_claims", "losses",
    "failures", "crashes", "relapses", "looks", "left_expectations", "expectations",
    "contacts", "reservations", "waiting_copies", "policy_history", "remote_history",
    "vacated", "failovers",
)  # fmt: skip


def _slots_of(state: State) -> list[Slot]:
    """Return all slots. Machine records come first, as instances depend on them."""
    slots = list(state.slots.values())
    crowded = {key for service in state.services.values() for key in service.crowds}
    if crowded:
        slots = [
            each
            for slot in slots
            for each in (
                state.instances.slots_at(slot.key) if slot.key in crowded else (slot,)
            )
        ]
    return [*state.machines.slots.values(), *slots]


# The decoder creates a new object for each occurrence of a value. The functions below
# intern equal values again, which saves a third of the memory.


def _load_lease(state: State, lease: Lease) -> None:
    registration = share_lease(lease).registration
    results = state.results.entries.get(registration.service_id, ())
    if len(results) != len(registration.checks):
        raise ValueError("a snapshot holds a check without its result")
    state.leases[registration.service_id] = lease
    state.instances.weigh(lease, 1)
    state.syncs.add(registration)
    state.claims.add(registration, 0)
    if registration.annotations:
        state.instances.substitutes.add(registration)
        state.instances.annotated.add(registration)


def _load_slot(state: State, slot: Slot) -> None:
    if not (slot.key[0] in state.services or is_machine(slot.key)) or not slot.ids:
        raise _without_registration(slot)
    ids = []
    for service_id in slot.ids:
        lease = state.leases.get(service_id)
        if lease is None or (key := key_of(lease.registration)) != slot.key:
            raise _without_registration(slot)
        if lease.registration.is_separate and len(slot.ids) > 1:
            raise _without_registration(slot)
        ids.append(lease.registration.service_id)
    assert lease is not None
    since_ms, at_ms = slot.since_ms, lease.registration.registered_at_ms
    kind = SeparateSlot if lease.registration.is_separate else Slot
    shared = kind(
        key,
        tuple(ids),
        slot.status,
        intern(slot.cause),
        at_ms if since_ms == at_ms else since_ms,
    )
    state.put_slot(shared)


def _without_registration(slot: Slot) -> ValueError:
    return ValueError(
        f"a snapshot holds the instance {slot.key} without its registrations"
    )


def _load_election(state: State, name: ServiceName, election: Election) -> None:
    if election.end is None or name in state.services:
        state.elections.put(name, election, 0)
    else:
        state.outages.elections[name] = election


def sections_of(state: State) -> list[Section]:
    """Return all sections, in the order in which they are written and loaded."""
    found = [
        *_spanning(state),
        *(s for each in state.stores() for s in each.sections()),
    ]
    places = {tag: place for place, tag in enumerate(_RELEASED_ORDER)}
    return sorted(found, key=lambda s: (places.get(s.tag, len(places)), s.schema))


def _spanning(state: State) -> Iterator[Section]:
    """Yield the sections that fill several stores."""
    maintenance, failovers = state.drains.maintenance, state.failovers.entries
    # Each item is a service's name and the log index of its last change.
    yield Section(
        "services",
        tuple[ServiceName, int],
        SchemaOf.own_checks,
        items=lambda: [(name, one.index) for name, one in state.services.items()],
        load=state.open_service,
        is_sorted=True,
    )
    yield Section(
        "elections",
        tuple[ServiceName, Election],
        SchemaOf.elections,
        items=lambda: (state.elections.entries | state.outages.elections).items(),
        load=partial(_load_election, state),
    )
    # This section has the maintenance modes of current registrations, and also those
    # that are remembered for ended registrations (tombstones). Loading puts them all
    # into one map. ``connect_sections`` then moves those of ended registrations back to
    # the tombstones.
    yield Section(
        "maintenances",
        tuple[ServiceId, Drain],
        SchemaOf.named_checks,
        items=lambda: [
            *maintenance.items(),
            *state.tombstones.gone.maintenance.items(),
        ],
        load=maintenance.__setitem__,
    )
    yield Section(
        "leases",
        Lease,
        SchemaOf.own_checks,
        items=state.leases.values,
        load=partial(_load_lease, state),
        schema_of=schema_of_registration,
    )
    slots = partial(_slots_of, state)
    yield Section("slots", Slot, SchemaOf.own_checks, slots, partial(_load_slot, state))
    yield Section(
        "failovers",
        tuple[ServiceName, StoredFailover],
        SchemaOf.links,
        items=lambda: [(name, one.stored()) for name, one in failovers.items()],
        load=partial(failing_over.load, state),
    )


def connect_sections(state: State) -> None:
    """Finish a loaded state. Raises ValueError if it contradicts itself."""
    if sum([len(slot.ids) for slot in _slots_of(state)]) != len(state.leases):
        raise ValueError("a snapshot holds a registration without its instance")
    if not all(service.shown for service in state.services.values()):
        raise ValueError("a snapshot holds a service without instances")
    if not all(key in state.slots for key in state.breakers):
        raise ValueError("a snapshot holds a breaker without its instance")
    maintenance, gone = state.drains.maintenance, state.tombstones.gone
    for service_id in [i for i in maintenance if i in gone.entries]:
        gone.maintenance[service_id] = maintenance.pop(service_id)
    owners = (*state.results.entries, *state.results.bodies, *maintenance)
    if not all(service_id in state.leases for service_id in owners):
        raise ValueError("a snapshot holds the state of an unknown registration")
    if not {*state.syncs.ids, *state.syncs.waiting.ids} <= state.syncs.records.keys():
        raise ValueError("a snapshot holds a copy without its sync")
    state.failovers.load_links(state.syncs.records)
    for name in state.policies.history.releases:
        state.follow_release(name)
    state.relist(None)
