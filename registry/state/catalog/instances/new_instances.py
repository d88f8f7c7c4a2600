"""A fast path that applies a log entry's registrations of new instances as a batch.

Most registrations are of this kind: the id is unknown, the service has no instance or
drain at the address yet, and no limit is reached. ``handlers.register`` makes thirty
function calls to find that out and to store one registration. This module looks up the
state's maps once per batch, and updates the indexes, the history and the events in
bulk.

The resulting state and outcomes must be exactly those of ``handlers.register``
(invariant I1), because replicas that run other versions have only that path. A
registration is left to that handler if it is not clearly new, or if another store, such
as the drains, affects it (see ``Store.concerns``).
"""

from itertools import compress
from sys import intern

import msgspec

from registry.model import (
    MARK,
    Check,
    Instance,
    NamedCheck,
    Registration,
    ServiceId,
    ServiceName,
    Status,
    Transition,
)
from registry.state.catalog import outcomes
from registry.state.catalog.causes.cause_texts import REGISTERED
from registry.state.catalog.commands import SCHEMA, UNUSED_ID, Key
from registry.state.catalog.instances.named_checks import shown_status
from registry.state.catalog.interning import (
    decoded_metadata,
    shared_check,
    shared_host,
    shared_seconds,
    shared_tags,
)
from registry.state.catalog.limits import MAX_OUTPUT_LENGTH
from registry.state.catalog.outages import following
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.records import (
    POSITION_BITS,
    Lease,
    SeparateSlot,
    Slot,
    When,
)
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.state import State
from registry.support.names.addresses import canonical_host

# The bytes by which an encoded Register command is recognized: its field "type" with
# the value "register". They come right after the msgpack map header, which is 1 or 3
# bytes long.
_TAG = b"\xa4type\xa8register"


class _PlainRegister(
    msgspec.Struct,
    gc=False,
    kw_only=True,
    forbid_unknown_fields=True,
    tag_field="type",
    tag="register",
):
    """The fields of ``Register`` that this fast path understands.

    A command with any other field fails to decode and takes the normal path, so a new
    field needs no change here.
    """

    schema: int = 1
    service_id: ServiceId
    name: ServiceName
    host: str
    port: int
    at_ms: int
    ttl_seconds: float
    health_endpoint: str = ""
    # Kept raw, so that recently seen metadata need not be decoded again.
    metadata: msgspec.Raw = msgspec.Raw(b"\x80")
    tags: tuple[str, ...] = ()
    zone: str = ""
    weight: int = 1
    version: str = ""
    check: Check | None = None
    initial_status: Status = Status.HEALTHY
    exclusive: bool = False
    origin: str = ""
    is_separate: bool = False
    rights: tuple[str, ...] | None = None
    # The fast path accepts the following fields only together with ``is_separate``,
    # which makes the registration an instance of its own, even at a shared address.
    checks: tuple[NamedCheck, ...] = ()
    annotations: tuple[tuple[str, str], ...] = ()
    machine: tuple[str, ...] = ()
    expected: int = -1


_decode = msgspec.msgpack.Decoder(_PlainRegister).decode


def is_register(command: bytes) -> bool:
    """Tell a Register from other commands, at a fraction of the cost of decoding."""
    return command.startswith(_TAG, 3) or command.startswith(_TAG, 1)


def register_new(
    state: State, position: int, commands: list[bytes], first: int
) -> list[bytes]:
    """Apply the commands from ``first`` on, as long as they register new instances.

    ``position`` is the log position of the entry's first command. Returns the encoded
    outcomes of the commands that were applied.
    """
    leases, slots, services = state.leases, state.slots, state.services
    gone, ended = state.tombstones.gone.entries, state.tombstones.ended.entries
    instances, rules = state.instances, state.rules
    losses, shortfalls = state.setbacks.losses.entries, state.replacements.entries
    room = state.limits.registrations - len(leases) - len(state.copies.waiting)
    room_bytes = state.limits.bytes - instances.bytes
    healthy, index = Status.HEALTHY, position >> POSITION_BITS
    separates, keeps_origin = rules.separate_instances, rules.check_bodies
    claims, guards_names = state.claims, rules.guarded_names
    # Some stores, such as the drains, can affect a new instance and so rule out this
    # fast path. Only non-empty stores need to be asked. Usually all are empty, and they
    # stay empty during this batch.
    maps = state.concerned_while
    stores = [*compress(state.concerned, maps)] if any(maps) else ()
    position += first
    keys: list[Key] = []
    transitions: list[tuple[ServiceName, Transition]] = []
    for command in commands[first : first + max(0, room)]:
        try:
            sent = _decode(command)
            metadata = decoded_metadata(bytes(sent.metadata))
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            break
        service_id, service = sent.service_id, services.get(sent.name)
        if service is None:
            break
        name, host, port = key = (service.name, shared_host(sent.host), sent.port)
        size_bytes, is_separate = len(command), sent.is_separate
        if is_separate:
            size_bytes += len(sent.checks) * MAX_OUTPUT_LENGTH
            if not separates or sent.expected not in (-1, 0, UNUSED_ID):
                break
        elif sent.checks or sent.annotations or sent.machine or sent.expected != -1:
            break
        is_concerned = False
        for store in stores:
            is_concerned = is_concerned or store.concerns(key, service_id, is_separate)
        if (
            is_concerned
            or key in slots
            or service_id in leases
            or service_id in gone
            or service_id in ended
            or size_bytes > room_bytes
            or MARK in service_id
            or sent.exclusive
            or sent.schema > SCHEMA
            or canonical_host(host) != host
        ):
            break
        at_ms, status, ttl_s = sent.at_ms, sent.initial_status, sent.ttl_seconds
        registration = Registration(
            name,
            host,
            port,
            intern(sent.health_endpoint),
            metadata,
            sent.tags and shared_tags(sent.tags),
            intern(sent.zone),
            sent.weight,
            intern(sent.version),
            sent.check and shared_check(sent.check),
            sent.checks,
            sent.annotations,
            is_separate,
            machine=sent.machine and tuple(map(shared_host, sent.machine)),
            origin=shared_host(sent.origin) if sent.origin and keeps_origin else "",
            service_id=service_id,
            generation=position,
            registered_at_ms=at_ms,
            ttl_seconds=ttl_s and shared_seconds(ttl_s),
            initial_status=healthy if sent.schema < SchemaOf.own_checks else status,
        )
        if sent.annotations or not claims.join(name, sent.tags):
            rights = sent.rights if guards_names else None
            if rights is not None and claims.bars(registration, rights):
                break
            claims.add(registration, position if guards_names else 0)
        leases[service_id] = Lease(registration, position, at_ms, size_bytes)
        instances.footprint.count(registration, 1)
        if is_separate:
            shown = _separate(state, key, registration, status)
            status = shown.status
        else:
            slots[key] = Slot(key, (service_id,), status, REGISTERED, at_ms)
            shown = Instance(registration, status, REGISTERED, at_ms, 1, at_ms)
        service.shown[key] = shown
        service.index, service.view = index, None
        may_be_down = service.healthy == service.cut_off
        if status is healthy:
            service.healthy += 1
            instances.healthy += 1
        after = status._value_
        noted = Transition(
            position, at_ms, service_id, host, port, "", after, shown.cause
        )
        is_short = status is Status.UNHEALTHY or (shortfalls and name in shortfalls)
        if may_be_down or is_short or (losses and name in losses):
            following.follow_outage(state, service, noted)
        transitions.append((name, noted))
        keys.append(key)
        room_bytes -= size_bytes
        position += 1
    if not keys:
        return []
    instances.bytes = state.limits.bytes - room_bytes
    instances.addresses.add_all(keys)
    state.history.own.add_all(transitions)
    state.events.add_registered(transitions)
    state.changes.addresses += keys
    done, encode = Code.OK, outcomes.encode
    return [encode(Outcome(done, p)) for p in range(position - len(keys), position)]


def _separate(state: State, key: Key, new: Registration, status: Status) -> Instance:
    """Store a new registration that has ``is_separate`` set, and return its instance.

    Such a registration is an instance of its own, even if other registrations have the
    same address. This stores the instance's record (its slot) and its check results,
    and adds it to the indexes.
    """
    service_id, at_ms, cause = new.service_id, new.registered_at_ms, REGISTERED
    if new.checks:
        when = When(new.generation, at_ms)
        status, cause = state.results.begin(new, None, None, status, cause, when)
    slot = state.slots[key] = SeparateSlot(key, (service_id,), status, cause, at_ms)
    if results := state.results.entries.get(service_id, ()):
        status, cause, _ = shown_status(slot, new, results)
    state.instances.substitutes.add(new)
    state.instances.annotated.add(new)
    if new.machine:
        state.machines.guests.add(new)
    state.changes.separate.append((*key, service_id))
    return Instance(new, status, cause, at_ms, 1, at_ms, None, results)
