"""What a snapshot holds: one row of ``SECTIONS`` for each kind of state. Pure.

Tags, the types of items and the order of the rows are a stored format. A new row goes
to the end. An empty section is not written, so a new row changes no existing snapshot.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from msgspec.structs import replace

from registry.catalog.commands import (
    BREAKERS_AND_POLICIES,
    ELECTIONS,
    GUARDED_NAMES,
    LENIENT_CHECKS,
    LINKS,
    NAMED_CHECKS,
    OUTAGES,
    OWN_CHECKS,
    RELEASES,
    SEPARATE_INSTANCES,
    SERVICE_STATES,
    SHIPPED_EVENTS,
    SYNC_PARTS,
    SYNC_RIGHTS,
    SYNCS,
    Dependency,
    Key,
)
from registry.catalog.event_log import CatalogEvent
from registry.catalog.expiring import ExpiringMap
from registry.catalog.failovers import failing_over
from registry.catalog.failovers.failovers import StoredFailover
from registry.catalog.instances.elections import Election
from registry.catalog.instances.name_claims import Claim
from registry.catalog.instances.named_checks import MarkedResult
from registry.catalog.instances.tombstones import Gone, GoneList
from registry.catalog.interning import intern, share, share_lease, share_transition
from registry.catalog.outages.callers import Pulse
from registry.catalog.outages.declarations import Contact, Expectation
from registry.catalog.outages.outages import Outage
from registry.catalog.outages.setbacks import Crashes, Failures, Looks, Losses, Relapses
from registry.catalog.policies.policy_history import PolicyChange
from registry.catalog.records import (
    Lease,
    PolicyRecord,
    SeparateSlot,
    Slot,
    is_machine,
    key_of,
)
from registry.catalog.state import Bodies, State
from registry.catalog.syncs.syncs import SyncRecord
from registry.model import (
    Breaker,
    Drain,
    ServiceId,
    ServiceName,
    Transition,
)

T = TypeVar("T")

# The lowest schema that is written.
PLAIN_SCHEMA = OWN_CHECKS


@dataclass(frozen=True, slots=True)
class Section(Generic[T]):
    """How one kind of state is saved and restored."""

    tag: str
    # The type of one item. It must be immutable, as another thread encodes it.
    item: type[T]
    # The schema that a snapshot with such items needs.
    schema: int
    # Returns the items. Their order must be the same on every replica, also after
    # ``load``. The order of a map is, if only commands change the map.
    items: Callable[[State], Collection[object]]
    # Adds the items of one chunk. The rows above are loaded. May raise ValueError.
    load: Callable[[State, list[T]], None]
    # True if the items have no such order, and must be sorted for writing.
    is_sorted: bool = False
    # Returns the schema of one item, where fields were added before schema 12.
    schema_of: Callable[[T], int] | None = None

    def schema_for(self, items: list[T]) -> int:
        """Return the lowest schema that can hold these items."""
        if self.schema_of is None:
            return self.schema
        return max({self.schema, *map(self.schema_of, items)})


def _each(load: Callable[[State, T], object]) -> Callable[[State, list[T]], None]:
    """Make a ``Section.load`` of a function that adds one item."""

    def load_all(state: State, items: list[T]) -> None:
        for item in items:
            load(state, item)

    return load_all


def _expiring(
    tag: str, item: type[T], records: Callable[[State], ExpiringMap[Any]]
) -> Section[Any]:
    """Make the section of a map whose records lapse."""

    def load(state: State, pair: Any) -> None:
        records(state).put(*pair)

    return Section(
        tag,
        item,
        SERVICE_STATES,
        items=lambda state: list(records(state).items()),
        load=_each(load),
    )


def _slots_of(state: State) -> list[Slot]:
    """Return all slots: first those that readers' views of the others depend on."""
    slots = list(state.slots.values())
    crowded = {key for service in state.services.values() for key in service.crowds}
    if crowded:
        slots = [
            each
            for slot in slots
            for each in (state.slots_at(slot.key) if slot.key in crowded else (slot,))
        ]
    return [*state.machines.slots.values(), *slots]


def _schema_of_registration(item: Lease | Gone) -> int:
    registration = item.registration
    if registration.copy is not None:
        return SYNCS
    if (
        registration.is_separate
        or registration.shares_address
        or registration.machine
        or registration.origin
    ):
        return SEPARATE_INSTANCES
    if registration.has_lenient_check:
        return LENIENT_CHECKS
    is_plain = not registration.annotations and not registration.checks
    return PLAIN_SCHEMA if is_plain else NAMED_CHECKS


# The decoder makes a copy of a value for each place where it occurs. The functions
# below share one copy again, which saves a third of the memory.


def _load_lease(state: State, lease: Lease) -> None:
    registration = share_lease(lease).registration
    results = state.results.entries.get(registration.service_id, ())
    if len(results) != len(registration.checks):
        raise ValueError("a snapshot holds a check without its result")
    state.leases[registration.service_id] = lease
    state.bytes += lease.size_bytes
    state.syncs.add(registration)
    state.claims.add(registration, 0)
    if registration.annotations:
        state.substitutes.add(registration)
        state.annotated.add(registration)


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


def _load_tombstone(tombstones: GoneList, gone: Gone) -> None:
    share(gone.registration)
    if not gone.position:  # Schema 1. Every replica must choose the same (I1).
        gone = replace(gone, position=gone.registration.generation)
    tombstones.add(gone)


def _load_election(state: State, item: tuple[ServiceName, Election]) -> None:
    name, election = item
    if election.end is None or name in state.services:
        state.elections.put(name, election, 0)
    else:
        state.outages.elections[name] = election


def _load_transition(state: State, item: tuple[ServiceName, Transition]) -> None:
    name, transition = item
    shared = share_transition(transition, state.leases.get(transition.service_id))
    state.history_of(name).add(ServiceName(intern(name)), shared)


SECTIONS: tuple[Section[Any], ...] = (
    # Each name with the index of its service's last change.
    Section(
        "services",
        tuple[ServiceName, int],
        PLAIN_SCHEMA,
        items=lambda state: [(name, s.index) for name, s in state.services.items()],
        load=_each(lambda state, item: state.open_service(*item)),
        is_sorted=True,
    ),
    # What readers see of a slot depends on the rows from here to the leases.
    Section(
        "drains",
        tuple[Key, Drain],
        PLAIN_SCHEMA,
        items=lambda state: state.drains.items(),
        load=lambda state, items: state.drains.update(items),
    ),
    Section(
        "breakers",
        tuple[Key, Breaker],
        BREAKERS_AND_POLICIES,
        items=lambda state: state.breakers.items(),
        load=lambda state, items: state.breakers.load(items),
    ),
    Section(
        "results",
        tuple[ServiceId, tuple[MarkedResult, ...]],
        NAMED_CHECKS,
        items=lambda state: state.results.entries.items(),
        load=_each(lambda state, item: state.results.load(*item)),
    ),
    Section(
        "bodies",
        tuple[ServiceId, Bodies],
        SEPARATE_INSTANCES,
        items=lambda state: state.bodies.items(),
        load=lambda state, items: state.bodies.update(items),
    ),
    Section(
        "elections",
        tuple[ServiceName, Election],
        ELECTIONS,
        items=lambda state: (state.elections.entries | state.outages.elections).items(),
        load=_each(_load_election),
    ),
    # ``connect_sections`` gives the tombstones their maintenances back.
    Section(
        "maintenances",
        tuple[ServiceId, Drain],
        NAMED_CHECKS,
        items=lambda state: [
            *state.maintenance.items(),
            *state.gone.maintenance.items(),
        ],
        load=lambda state, items: state.maintenance.update(items),
    ),
    Section(
        "leases",
        Lease,
        PLAIN_SCHEMA,
        items=lambda state: state.leases.values(),
        load=_each(_load_lease),
        schema_of=_schema_of_registration,
    ),
    Section(
        "slots",
        Slot,
        PLAIN_SCHEMA,
        items=_slots_of,
        load=_each(_load_slot),
    ),
    Section(
        "gone",
        Gone,
        PLAIN_SCHEMA,
        items=lambda state: state.gone.entries.values(),
        load=_each(lambda state, gone: _load_tombstone(state.gone, gone)),
        schema_of=_schema_of_registration,
    ),
    Section(
        "ended",
        Gone,
        PLAIN_SCHEMA,
        items=lambda state: state.ended.entries.values(),
        load=_each(lambda state, gone: _load_tombstone(state.ended, gone)),
        schema_of=_schema_of_registration,
    ),
    Section(
        "history",
        tuple[ServiceName, Transition],
        PLAIN_SCHEMA,
        items=lambda state: state.history.entries.values(),
        load=_each(_load_transition),
    ),
    Section(
        "policies",
        tuple[ServiceName, PolicyRecord],
        BREAKERS_AND_POLICIES,
        items=lambda state: state.policies.items(),
        load=lambda state, items: state.policies.update(items),
    ),
    # Events that may not be in a shipped log yet.
    Section(
        "notices",
        CatalogEvent,
        SHIPPED_EVENTS,
        items=lambda state: state.events.entries,
        load=lambda state, items: state.events.entries.extend(items),
    ),
    Section(
        "syncs",
        tuple[str, SyncRecord],
        SYNCS,
        items=lambda state: state.syncs.records.items(),
        load=lambda state, items: state.syncs.records.update(items),
    ),
    Section(
        "outages",
        tuple[ServiceName, Outage],
        OUTAGES,
        items=lambda state: list(state.outages.items()),
        load=_each(lambda state, item: state.outages.put(*item)),
    ),
    Section(
        "pulses",
        tuple[str, Pulse],
        OUTAGES,
        items=lambda state: state.callers.pulses.items(),
        load=lambda state, items: state.callers.pulses.update(items),
        is_sorted=True,
    ),
    Section(
        "dependencies",
        Dependency,
        OUTAGES,
        items=lambda state: state.callers.entries.values(),
        load=_each(lambda state, item: state.callers.put(item)),
    ),
    # Claims on names, with the position at which they lost their last registration.
    Section(
        "left_claims",
        tuple[Claim, int],
        GUARDED_NAMES,
        items=lambda state: state.claims.left.items(),
        load=_each(lambda state, item: state.claims.load_left(*item)),
    ),
    # Claims on names, with the position at which they joined a rival.
    Section(
        "later_claims",
        tuple[Claim, int],
        GUARDED_NAMES,
        items=lambda state: state.claims.since.items(),
        load=_each(lambda state, item: state.claims.note_later(*item)),
    ),
    _expiring("losses", tuple[ServiceName, Losses], lambda s: s.setbacks.losses),
    _expiring("failures", tuple[ServiceName, Failures], lambda s: s.setbacks.failures),
    _expiring("crashes", tuple[ServiceName, Crashes], lambda s: s.setbacks.crashes),
    _expiring("relapses", tuple[ServiceName, Relapses], lambda s: s.setbacks.relapses),
    _expiring("looks", tuple[ServiceName, Looks], lambda s: s.setbacks.looks),
    _expiring(
        "left_expectations",
        tuple[ServiceName, Expectation],
        lambda state: state.expectations.left,
    ),
    Section(
        "expectations",
        tuple[ServiceName, Expectation],
        SERVICE_STATES,
        items=lambda state: state.expectations.by_operator.items(),
        load=lambda state, items: state.expectations.by_operator.update(items),
    ),
    Section(
        "contacts",
        tuple[ServiceName, Contact],
        SERVICE_STATES,
        items=lambda state: state.outages.contacts.items(),
        load=lambda state, items: state.outages.contacts.update(items),
    ),
    Section(
        "reservations",
        tuple[str, ServiceName, str, str],
        SYNC_PARTS,
        items=lambda state: state.reservations.items(),
        load=_each(lambda state, item: state.reservations.put(*item)),
    ),
    Section(
        "waiting_copies",
        Lease,
        SYNC_RIGHTS,
        items=lambda state: state.syncs.waiting.leases.values(),
        load=_each(lambda state, lease: state.keep_waiting(share_lease(lease), 0)),
    ),
    Section(
        "policy_history",
        tuple[ServiceName, tuple[PolicyChange, ...]],
        RELEASES,
        items=lambda state: state.policy_history.entries.items(),
        load=_each(lambda state, item: state.policy_history.put(*item)),
    ),
    Section(
        "remote_history",
        tuple[ServiceName, Transition],
        LINKS,
        items=lambda state: state.remote_history.entries.values(),
        load=_each(_load_transition),
    ),
    Section(
        "failovers",
        tuple[ServiceName, StoredFailover],
        LINKS,
        items=lambda state: [
            (name, failover.stored())
            for name, failover in state.failovers.entries.items()
        ],
        load=_each(lambda state, item: failing_over.load(state, *item)),
    ),
)


def connect_sections(state: State) -> None:
    """Finish a loaded state. Raises ValueError if it contradicts itself."""
    if sum([len(slot.ids) for slot in _slots_of(state)]) != len(state.leases):
        raise ValueError("a snapshot holds a registration without its instance")
    if not all(service.shown for service in state.services.values()):
        raise ValueError("a snapshot holds a service without instances")
    if not all(key in state.slots for key in state.breakers):
        raise ValueError("a snapshot holds a breaker without its instance")
    for service_id in [i for i in state.maintenance if i in state.gone.entries]:
        state.gone.maintenance[service_id] = state.maintenance.pop(service_id)
    owners = (*state.results.entries, *state.bodies, *state.maintenance)
    if not all(service_id in state.leases for service_id in owners):
        raise ValueError("a snapshot holds the state of an unknown registration")
    if not {*state.syncs.ids, *state.syncs.waiting.ids} <= state.syncs.records.keys():
        raise ValueError("a snapshot holds a copy without its sync")
    state.failovers.load_links(state.syncs.records)
