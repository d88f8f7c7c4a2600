"""The catalog's snapshot: what it holds, how it is written and read. Pure.

    chunk 1   Header: format and schema, the indices, how many items of each kind follow
    then      Services, Drains, Breakers, Results, Bodies, Maintenances, Leases, Slots,
              Gones, Ended, Transitions, Policies, Events, SyncRecords, OutageRecords,
              Pulses, Dependencies, LeftClaims, LaterClaims, in this order, each in as
              many chunks as needed

Each chunk is one msgpack array that begins with its kind. A snapshot holds everything
that decides; what is derived (what readers see, names, counters) is rebuilt. Equal
states give equal bytes: services are sorted by name, and the rest has the order of the
maps, which follows the log and is restored by ``Reader``.

A snapshot is written in the lowest schema that can hold it. Breakers and policies need
schema 3, but they only come from commands of schema 3, which wait until every member
knows it. So in the middle of an upgrade a member of the former version can still
install a snapshot from a new one.
"""

import sys
from collections.abc import Iterator
from typing import Any

import msgspec

from registry.catalog.callers import Pulse
from registry.catalog.commands import (
    GUARDED_NAMES,
    LENIENT_CHECKS,
    NAMED_CHECKS,
    OUTAGES,
    SEPARATE_INSTANCES,
    SYNC_RIGHTS,
    SYNCS,
    Dependency,
    Key,
)
from registry.catalog.event_log import NEVER_SHIPPED, CatalogEvent
from registry.catalog.interning import share, share_lease, share_transition
from registry.catalog.limits import Limits
from registry.catalog.name_claims import Claim
from registry.catalog.outages import Outage
from registry.catalog.records import Lease, PolicyRecord, SeparateSlot, Slot, key_of
from registry.catalog.state import State
from registry.catalog.syncs import SyncRecord
from registry.catalog.tombstones import Gone
from registry.model import (
    Breaker,
    CheckResult,
    Drain,
    Registration,
    ServiceId,
    ServiceName,
    Transition,
)

FORMAT = "registry-catalog"
# The newest snapshot schema that this version writes and understands.
SCHEMA = GUARDED_NAMES
# The schema of a state without breakers, policies and a shipped log.
PLAIN_SCHEMA = 2

MAX_CHUNK_BYTES = 1 << 20
# ``restore`` yields after each chunk, which takes about a millisecond.
ITEMS_PER_CHUNK = 250


class Header(msgspec.Struct, frozen=True, array_like=True, tag="header"):
    """The first chunk. Later schemas may append fields."""

    format: str
    schema: int
    index: int
    removal_index: int
    services: int
    registrations: int
    instances: int
    gone: int
    ended: int = 0
    drains: int = 0
    history: int = 0
    # Schema 3.
    breakers: int = 0
    # Schema 3.
    policies: int = 0
    # Schema 4.
    events: int = 0
    # Schema 4.
    events_lost: int = 0
    # Schema 4.
    shipped: int = NEVER_SHIPPED


class Services(msgspec.Struct, frozen=True, array_like=True, tag="services"):
    """Names, with the index of each service's last change."""

    items: list[tuple[ServiceName, int]]


class Leases(msgspec.Struct, frozen=True, array_like=True, tag="leases"):
    """Registrations, in the order in which their ids appeared."""

    items: list[Lease]


class Slots(msgspec.Struct, frozen=True, array_like=True, tag="slots"):
    """Records of machines, then instances by address, in the order of appearing."""

    items: list[Slot]


class Gones(msgspec.Struct, frozen=True, array_like=True, tag="gone"):
    """Expired registrations, in the order in which they expired."""

    items: list[Gone]


class Ended(msgspec.Struct, frozen=True, array_like=True, tag="ended"):
    """Registrations that ended otherwise, in the order in which they ended."""

    items: list[Gone]


class Drains(msgspec.Struct, frozen=True, array_like=True, tag="drains"):
    """Drains, in the order in which they began."""

    items: list[tuple[Key, Drain]]


class Transitions(msgspec.Struct, frozen=True, array_like=True, tag="history"):
    """Transitions, in the order in which they happened."""

    items: list[tuple[ServiceName, Transition]]


class Breakers(msgspec.Struct, frozen=True, array_like=True, tag="breakers"):
    """Breakers, in the order of their first transitions. Schema 3."""

    items: list[tuple[Key, Breaker]]


class Policies(msgspec.Struct, frozen=True, array_like=True, tag="policies"):
    """Policies, in the order in which their names got one. Schema 3."""

    items: list[tuple[ServiceName, PolicyRecord]]


class Events(msgspec.Struct, frozen=True, array_like=True, tag="notices"):
    """Events that may not be in a shipped log yet, oldest first. Schema 4."""

    items: list[CatalogEvent]


class Results(msgspec.Struct, frozen=True, array_like=True, tag="results"):
    """Results of named checks, in the order of their registering. Schema 7."""

    items: list[tuple[ServiceId, tuple[CheckResult, ...]]]


class Bodies(msgspec.Struct, frozen=True, array_like=True, tag="bodies"):
    """Bodies of the answers to failing checks. Schema 9."""

    items: list[tuple[ServiceId, tuple[tuple[str, str], ...]]]


class Maintenances(msgspec.Struct, frozen=True, array_like=True, tag="maintenances"):
    """Maintenances, in the order in which they began. Schema 7.

    Since schema 9 those of registrations that lost their address follow.
    """

    items: list[tuple[ServiceId, Drain]]


class SyncRecords(msgspec.Struct, frozen=True, array_like=True, tag="syncs"):
    """Syncs, in the order of their first reports. Schema 10."""

    items: list[tuple[str, SyncRecord]]


class OutageRecords(msgspec.Struct, frozen=True, array_like=True, tag="outages"):
    """Services that are down, dismissed, then idle; oldest first. Schema 11."""

    items: list[tuple[ServiceName, Outage]]


class Pulses(msgspec.Struct, frozen=True, array_like=True, tag="pulses"):
    """The pulses of the replicas, by name. Schema 11."""

    items: list[tuple[str, Pulse]]


class Dependencies(msgspec.Struct, frozen=True, array_like=True, tag="dependencies"):
    """Callers of services, in the order in which they were written. Schema 11."""

    items: list[Dependency]


class LeftClaims(msgspec.Struct, frozen=True, array_like=True, tag="left_claims"):
    """Claims on names, with the position at which they lost their last registration.

    Schema 12.
    """

    items: list[tuple[Claim, int]]


class LaterClaims(msgspec.Struct, frozen=True, array_like=True, tag="later_claims"):
    """Claims on names, with the position at which they joined a rival. Schema 12."""

    items: list[tuple[Claim, int]]


Chunk = (
    Header
    | Services
    | Drains
    | Leases
    | Slots
    | Gones
    | Ended
    | Transitions
    | Breakers
    | Policies
    | Events
    | Results
    | Bodies
    | Maintenances
    | SyncRecords
    | OutageRecords
    | Pulses
    | Dependencies
    | LeftClaims
    | LaterClaims
)

_encoder = msgspec.msgpack.Encoder()


def write(state: State) -> Iterator[bytes]:
    """Copy the state now, and return an iterator that encodes the chunks.

    The copies hold immutable values, so another thread may use the iterator.
    """
    slots = _slots_of(state)
    header = Header(
        FORMAT,
        _schema(state),
        state.index,
        state.removal_index,
        len(state.services),
        len(state.leases),
        len(slots),
        len(state.gone),
        len(state.ended),
        len(state.drains),
        len(state.history),
        len(state.breakers),
        len(state.policies),
        len(state.events.entries),
        state.events.lost,
        state.events.shipped,
    )
    names = list(state.services)
    indices = [service.index for service in state.services.values()]
    sections: list[tuple[type[Any], list[Any]]] = [
        # Before the slots, because what readers see of a slot depends on them.
        (Drains, list(state.drains.items())),
        (Breakers, list(state.breakers.items())),
        (Results, list(state.results.entries.items())),
        (Bodies, list(state.bodies.items())),
        (Maintenances, [*state.maintenance.items(), *state.gone.maintenance.items()]),
        (Leases, list(state.leases.values())),
        (Slots, slots),
        (Gones, list(state.gone.entries.values())),
        (Ended, list(state.ended.entries.values())),
        (Transitions, list(state.history.entries.values())),
        (Policies, list(state.policies.items())),
        (Events, list(state.events.entries)),
        (SyncRecords, list(state.syncs.records.items())),
        (OutageRecords, list(state.outages.items())),
        (Pulses, sorted(state.callers.pulses.items())),
        (Dependencies, list(state.callers.entries.values())),
        (LeftClaims, list(state.claims.left.items())),
        (LaterClaims, list(state.claims.since.items())),
    ]
    return _chunks(header, names, indices, sections)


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


def _schema(state: State) -> int:
    if any(record.report.unrenewed for record in state.syncs.records.values()):
        return SYNC_RIGHTS
    if state.claims.since or state.claims.left:
        return GUARDED_NAMES
    if state.outages or state.callers:
        return OUTAGES
    if state.syncs.records:
        return SYNCS
    if state.bodies or state.gone.maintenance:
        return SEPARATE_INSTANCES
    if state.results or state.maintenance:
        return NAMED_CHECKS
    if state.events.shipped != NEVER_SHIPPED:
        return 4
    return 3 if state.breakers or state.policies else PLAIN_SCHEMA


def _schema_of(registration: Registration) -> int:
    if registration.bars:
        return GUARDED_NAMES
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


def _chunks(
    header: Header,
    names: list[ServiceName],
    indices: list[int],
    sections: list[tuple[type[Any], list[Any]]],
) -> Iterator[bytes]:
    # Here, as it looks at every registration: too long for the event loop.
    needed = {
        _schema_of(item.registration)
        for kind, items in sections
        if kind in (Leases, Gones, Ended)
        for item in items
    }
    header = msgspec.structs.replace(header, schema=max({header.schema, *needed}))
    yield _encoder.encode(header)
    yield from _section(Services, sorted(zip(names, indices, strict=True)))
    for kind, items in sections:
        yield from _section(kind, items)


def _section(kind: type[Any], items: list[Any]) -> Iterator[bytes]:
    for start in range(0, len(items), ITEMS_PER_CHUNK):
        yield from _split(kind, items[start : start + ITEMS_PER_CHUNK])


def _split(kind: type[Any], items: list[Any]) -> Iterator[bytes]:
    """Yield the items as one chunk, or as several if one would be too large.

    One item of the largest size (see ``limits``) is far smaller than a chunk may be.
    """
    chunk = _encoder.encode(kind(items))
    if len(chunk) <= MAX_CHUNK_BYTES or len(items) == 1:
        yield chunk
        return
    half = len(items) // 2
    yield from _split(kind, items[:half])
    yield from _split(kind, items[half:])


_decoder = msgspec.msgpack.Decoder(Chunk)


class Reader:
    """Builds a new state from the chunks of a snapshot.

    Raises ValueError for a chunk that it does not understand, for a newer schema, and
    for a snapshot that is incomplete or contradicts itself. The storage has checked
    before that the bytes are undamaged.
    """

    def __init__(self, limits: Limits) -> None:
        self._state = State(limits)
        self._header: Header | None = None
        self._ids = 0

    def take(self, data: bytes) -> None:
        """Add the next chunk."""
        try:
            chunk = _decoder.decode(data)
        except msgspec.DecodeError as error:
            raise ValueError(f"a snapshot chunk is not understood: {error}") from error
        if isinstance(chunk, Header):
            self._take_header(chunk)
        elif self._header is None:
            raise ValueError("a snapshot does not begin with its header")
        elif isinstance(chunk, Services):
            for name, index in chunk.items:
                self._state.open_service(name, index)
        elif isinstance(chunk, Leases):
            for lease in chunk.items:
                self._take_lease(lease)
        elif isinstance(chunk, Slots):
            for slot in chunk.items:
                self._take_slot(slot)
        elif isinstance(chunk, Drains):
            self._state.drains.update(chunk.items)
        elif isinstance(chunk, Breakers):
            self._state.breakers.load(chunk.items)
        elif isinstance(chunk, Results):
            for service_id, results in chunk.items:
                self._state.results.add(service_id, results)
        elif isinstance(chunk, Bodies):
            self._state.bodies.update(chunk.items)
        elif isinstance(chunk, Maintenances):
            self._state.maintenance.update(chunk.items)
        elif isinstance(chunk, Policies):
            self._state.policies.update(chunk.items)
        elif isinstance(chunk, SyncRecords):
            self._state.syncs.records.update(chunk.items)
        elif isinstance(chunk, OutageRecords):
            for name, outage in chunk.items:
                self._state.outages.put(name, outage)
        elif isinstance(chunk, Pulses):
            self._state.callers.pulses.update(chunk.items)
        elif isinstance(chunk, Dependencies):
            for dependency in chunk.items:
                self._state.callers.put(dependency)
        elif isinstance(chunk, LeftClaims):
            for claim, position in chunk.items:
                self._state.claims.load_left(claim, position)
        elif isinstance(chunk, LaterClaims):
            for claim, position in chunk.items:
                self._state.claims.note_later(claim, position)
        elif isinstance(chunk, Events):
            self._state.events.entries.extend(chunk.items)
        elif isinstance(chunk, Transitions):
            self._take_history(chunk)
        else:
            self._take_gone(chunk)

    def finish(self) -> State:
        """Return the complete state."""
        state, header = self._state, self._header
        if header is None:
            raise ValueError("a snapshot is empty")
        promised = (
            header.services,
            header.registrations,
            header.instances,
            header.gone,
            header.ended,
            header.drains,
            header.history,
            header.breakers,
            header.policies,
            header.events,
        )
        found = (
            len(state.services),
            len(state.leases),
            len(_slots_of(state)),
            len(state.gone),
            len(state.ended),
            len(state.drains),
            len(state.history),
            len(state.breakers),
            len(state.policies),
            len(state.events.entries),
        )
        if found != promised:
            raise ValueError(f"a snapshot promises {promised} items, but holds {found}")
        if self._ids != header.registrations:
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
        if not state.syncs.ids.keys() <= state.syncs.records.keys():
            raise ValueError("a snapshot holds a copy without its sync")
        return state

    def _take_header(self, header: Header) -> None:
        if self._header is not None:
            raise ValueError("a snapshot has a second header")
        if header.format != FORMAT:
            raise ValueError(f"not a snapshot of a catalog but of {header.format!r}")
        if header.schema > SCHEMA:
            raise ValueError(
                f"a snapshot has schema {header.schema}; this version knows {SCHEMA}"
            )
        self._header = header
        self._state.index = header.index
        self._state.removal_index = header.removal_index
        self._state.events.shipped = header.shipped
        self._state.events.lost = header.events_lost

    # The decoder makes a copy of a value for each place where it occurs. Sharing one
    # copy again saves a third of the memory.

    def _take_lease(self, lease: Lease) -> None:
        registration = share_lease(lease).registration
        results = self._state.results.entries.get(registration.service_id, ())
        if len(results) != len(registration.checks):
            raise ValueError("a snapshot holds a check without its result")
        self._state.leases[lease.registration.service_id] = lease
        self._state.bytes += lease.size_bytes
        self._state.syncs.add(registration)
        self._state.claims.add(registration, 0)
        if registration.annotations:
            self._state.substitutes.add(registration)
            self._state.annotated.add(registration)

    def _take_slot(self, slot: Slot) -> None:
        state = self._state
        name = slot.key[0]
        if (name and name not in state.services) or not slot.ids:
            raise _without_registration(slot)
        ids = []
        for service_id in slot.ids:
            lease = state.leases.get(service_id)
            if lease is None or (key := key_of(lease.registration)) != slot.key:
                raise _without_registration(slot)
            if lease.registration.is_separate and len(slot.ids) > 1:
                raise _without_registration(slot)
            ids.append(lease.registration.service_id)
        self._ids += len(ids)
        assert lease is not None
        since_ms, at_ms = slot.since_ms, lease.registration.registered_at_ms
        kind = SeparateSlot if lease.registration.is_separate else Slot
        shared = kind(
            key,
            tuple(ids),
            slot.status,
            sys.intern(slot.cause),
            at_ms if since_ms == at_ms else since_ms,
        )
        state.put_slot(shared)

    def _take_gone(self, chunk: Gones | Ended) -> None:
        gone_list = self._state.gone
        if isinstance(chunk, Ended):
            gone_list = self._state.ended
        for item in chunk.items:
            gone = item
            share(gone.registration)
            if not gone.position:  # Schema 1. Every replica must choose the same (I1).
                generation = gone.registration.generation
                gone = msgspec.structs.replace(gone, position=generation)
            gone_list.add(gone)

    def _take_history(self, chunk: Transitions) -> None:
        history, leases = self._state.history, self._state.leases
        for name, transition in chunk.items:
            shared = share_transition(transition, leases.get(transition.service_id))
            history.add(ServiceName(sys.intern(name)), shared)


def _without_registration(slot: Slot) -> ValueError:
    return ValueError(
        f"a snapshot holds the instance {slot.key} without its registrations"
    )
