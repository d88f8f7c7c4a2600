"""The command handlers: one function for each command that changes the catalog.

A handler sees only the command, its log position and the state, so every replica gets
the same result (invariant I1). A refused command returns an outcome code and must leave
the state untouched (I2), so every handler makes all its checks before it changes
anything. The wall-clock times in commands never decide whether a lease expires.

``Suspect``, ``Opinion``, ``Outcomes``, ``NoteTraffic`` and ``NoteVersions`` have no
handler: the state machine only passes them to its listeners.

The copies of another datacenter's instances can be changed only by the link that
created them. All other commands treat these copies as unknown.
"""

from collections.abc import Iterator
from functools import partial
from hashlib import sha256
from itertools import islice

from msgspec.structs import replace

from registry.model import (
    CUT_OFF,
    MARK,
    NO_SERVICE,
    Breaker,
    BreakerState,
    CheckState,
    Registration,
    ServiceId,
    ServiceName,
    Status,
)
from registry.model import Drain as DrainRecord
from registry.state.catalog import event_log
from registry.state.catalog.causes import cause_texts
from registry.state.catalog.causes.cause_kinds import SAID, CauseKind, kind_of
from registry.state.catalog.commands import (
    UNUSED_ID,
    CheckExpiry,
    Deregister,
    Drain,
    Expire,
    ExpireChecks,
    Expiry,
    Forget,
    Key,
    Register,
    Renew,
    ReportCheck,
    Respell,
    Separate,
    Separation,
    SetBreaker,
    SetMaintenance,
    SetPolicy,
    SetStatus,
    Undrain,
)
from registry.state.catalog.indexes import former_canonical_host
from registry.state.catalog.instances import merging, named_checks
from registry.state.catalog.instances.tombstones import Gone, gone_of
from registry.state.catalog.interning import shared_description, shared_seconds
from registry.state.catalog.limits import (
    LINKS_SHARE,
    MAX_LOOKED_AT_TO_CLEAR,
    MAX_OUTPUT_LENGTH,
)
from registry.state.catalog.outages import following
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.policies.policy import max_ejected
from registry.state.catalog.policies.policy_history import NEVER_SET, PolicyChange
from registry.state.catalog.records import (
    Lease,
    PolicyRecord,
    SeparateSlot,
    Slot,
    StoredService,
    When,
    instance_key,
    key_of,
)
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.state import State
from registry.state.catalog.syncs import sync_handlers
from registry.support.names.addresses import host_port
from registry.support.names.prefix_patterns import matches
from registry.support.names.remote_names import is_remote

# The most registrations and drains that one Forget command removes. Removing that many
# takes one or two milliseconds.
FORGOTTEN_AT_ONCE = 1_000
# Before a heartbeat revives a registration, ``_is_replaced`` checks whether another
# service has taken the address. It examines at most this many instances, newest first.
OWNERS_LOOKED_AT = 100

# The values of ``before`` and ``after`` in history entries about breakers and policies.
BREAKER_PREFIX = "breaker:"
POLICY_DEFAULT = "policy:default"
POLICY_SET = "policy:set"


# Registrations


def register(
    state: State, position: int, command: Register, size_bytes: int
) -> Outcome:
    """Create a registration, or replace the one with the same id.

    A registration says that the instance is up. So the instance gets the command's
    ``initial_status`` with the cause ``registered``. For example, an unhealthy instance
    that restarts is no longer unhealthy.

    The instance keeps its status and cause in two cases: if it already has that status,
    or if it would go from healthy back to starting. Without the second case, a new
    process that starts at the address of a healthy instance would unlist that instance.
    """
    service_id = command.service_id
    known = state.leases.get(service_id)
    # An expired registration keeps its id while a heartbeat can revive it.
    gone = state.tombstones.gone.get(service_id) if known is None else None
    waiting = state.copies.waiting.get(service_id)
    claim, copy = known or gone, command.copy
    if copy is not None:
        is_by_holder = state.syncs.is_by_holder(copy.sync, command.fence)
        if not is_by_holder or not sync_handlers.fits_its_sync(command):
            return Outcome(Code.NOT_THE_HOLDER)
        if obstacle := sync_handlers.obstacle(state, command):
            return Outcome(obstacle)
    elif (
        MARK in service_id
        or MARK in command.name
        or ((owner := claim or waiting) and owner.registration.name != command.name)
    ):
        return Outcome(Code.SERVICE_ID_TAKEN)
    if command.expected == UNUSED_ID and state.rules.unused_ids:
        if claim is not None or service_id in state.tombstones.ended.entries:
            return Outcome(Code.STALE_GENERATION)
    elif command.expected not in (-1, known.registration.generation if known else 0):
        return Outcome(Code.STALE_GENERATION)
    size_bytes += len(command.checks) * MAX_OUTPUT_LENGTH
    replaced = known
    if copy is not None:
        replaced = known if known and known.registration.copy else waiting
    elif known is not None and state.would_wait(known, command):
        replaced = None
    full = _full_for(state, command.name, size_bytes, replaced, command.uses_reserve)
    if full is not None:
        return Outcome(full)
    when = When(position, command.at_ms)
    registration = _registration_of(state, position, command)
    if command.rights is not None and state.rules.guarded_names:
        registration = _within_permissions(state, registration, command.rights)
    if command.keeps_bars and known and known.registration.bars:
        bars = dict.fromkeys((*known.registration.bars, *registration.bars))
        registration = replace(registration, bars=tuple(bars))
    registration = _placed(state, registration, when)
    if registration.pod and claim and _shares_with_pods(claim, registration):
        registration = replace(registration, pod="")
    lease = Lease(registration, position, command.at_ms, size_bytes)
    if copy is not None and state.copies.must_wait(service_id, registration):
        state.syncs.advance(copy.sync, command.fence)
        state.tombstones.ended.forget(service_id)
        state.copies.keep_waiting(lease, position)
        if service_id in state.syncs.copies_of(copy.sync):
            state.end_copy(service_id, when, cause_texts.GAVE_WAY)
        return Outcome(Code.OK, position)
    status, cause = command.initial_status, cause_texts.REGISTERED
    slot = state.instances.slot(instance_key(registration))
    if slot is not None and _keeps(slot.status, status):
        status, cause = slot.status, slot.cause
    if copy is not None:
        state.syncs.advance(copy.sync, command.fence)
        first = sync_handlers.first_status(state, command, slot)
        status, cause = first or (status, cause)
    # An id may be in at most one of the three maps ``leases``, ``gone`` and ``ended``.
    if gone is not None:
        _take_back(state, service_id)
    elif known is None:
        state.tombstones.ended.forget(service_id)
    if state.events.needs_registrations:
        what = event_log.REGISTERED if claim is None else event_log.REGISTERED_AGAIN
        state.events.note(what, registration, when)
    state.place(lease, status, cause, when)
    if copy is not None:
        state.copies.drop_waiting(service_id, position)
    ends_all = registration.exclusive and not _was_here(state, claim, registration)
    if ends_all or registration.pod:
        _clear_address(state, registration, when, ends_all=ends_all)
    return Outcome(Code.OK, position)


def _registration_of(state: State, position: int, command: Register) -> Registration:
    ttl_s, rules = command.ttl_seconds, state.rules
    if not rules.separate_instances:
        command = replace(command, is_separate=False)
    if not rules.address_sharing:
        command = replace(command, shares_address=False)
    if not rules.machines:
        command = replace(command, machine=())
    if not rules.check_bodies:
        command = replace(command, origin="")
    # The version that wrote schema 1 did not store ``initial_status``. Ignore it in
    # such commands, so that replaying an old log gives the same state (I1).
    keeps_status = command.schema >= SchemaOf.own_checks
    service = state.instances.services.get(command.name)
    return Registration(
        *shared_description(command, service.name if service else command.name),
        service_id=command.service_id,
        generation=position,
        registered_at_ms=command.at_ms,
        ttl_seconds=ttl_s and shared_seconds(ttl_s),
        initial_status=command.initial_status if keeps_status else Status.HEALTHY,
        exclusive=command.exclusive and not command.shares_address,
        pod=command.pod if rules.pod_addresses and not command.shares_address else "",
    )


def _within_permissions(
    state: State, new: Registration, rights: tuple[str, ...]
) -> Registration:
    """Keep a new registration from taking another token's id or name.

    ``rights`` lists the other services that the registering token may register. Every
    service that this token may not register is protected in two ways:

    - If the new registration reuses the id of an ended registration of such a service,
      the record of that ended registration (its tombstone) is moved to an unused id.
    - The returned registration is blocked from each name that such a service had first.
    """
    ended = state.tombstones.ended.get(new.service_id)
    if ended and not matches((new.name, *rights), ended.registration.name):
        free_id = ServiceId(f"{new.service_id[:100]}~{new.generation:x}")
        waiting = state.copies.waiting
        taken = (
            state.leases,
            waiting,
            state.tombstones.gone.entries,
            state.tombstones.ended.entries,
        )
        while any(free_id in ids for ids in taken):
            free_id = ServiceId(f"{new.service_id[:100]}~{_digest(free_id)}")
        state.tombstones.ended.rename(new.service_id, free_id, new.generation)
    bars = state.claims.bars(new, rights)
    return replace(new, bars=bars) if bars else new


def _digest(text: str) -> str:
    return sha256(text.encode()).hexdigest()[:16]


def _placed(state: State, registration: Registration, when: When) -> Registration:
    """Return the registration in the form in which the catalog stores it.

    Since schema 6, the host is stored in its canonical spelling. An instance or a drain
    may still be stored under the spelling that this registration uses. Those are first
    moved to the canonical spelling, so that an existing drain still applies.

    Since schema 9, a registration with annotations becomes an instance of its own
    (``is_separate``). Annotations are set only by protocols that tell instances apart
    by id, not by address. This rule also covers an older registration that the
    upgrade's ``Separate`` commands have missed, because a heartbeat revived it
    afterwards.
    """
    if (
        registration.annotations
        and not registration.is_separate
        and state.rules.separate_instances
    ):
        registration = replace(registration, is_separate=True)
    if not state.rules.addresses_by_value:
        return registration
    key = key_of(registration)
    target = merging.canonical(key)
    if target is key:
        return registration
    merging.respell(state, key, when)
    # ``respell`` may have merged two instances. If they had too many registrations
    # together, it has ended some, perhaps the previous one with this id. Remove the
    # tombstone of that registration, because the id is now in use again.
    state.tombstones.ended.forget(registration.service_id)
    return replace(registration, host=target[1])


def _stored(state: State, key: Key) -> Key:
    """Return the key under which the instance or drain at an address is stored.

    Since schema 6, hosts are stored in their canonical spelling, so the host in ``key``
    is converted. But if an instance or a drain is still stored under ``key`` as it is
    spelled, ``key`` is returned unchanged.
    """
    drains = state.drains.entries
    if not state.rules.addresses_by_value or key in state.slots or key in drains:
        return key
    return merging.canonical(key)


def _at(
    state: State, host: str, port: int, *, is_newest_first: bool = False
) -> Iterator[Key]:
    """Yield the keys of all services' instances at a host and port.

    Since schema 6, all spellings of the same host match. Before that, hosts match only
    if they differ in no more than letter case and square brackets.
    """
    keys = state.instances.addresses.at(host, port)
    ordered = reversed(keys) if is_newest_first else iter(keys)
    if state.rules.addresses_by_value:
        return ordered
    meant = former_canonical_host(host)
    return (key for key in ordered if former_canonical_host(key[1]) == meant)


def _keeps(status: Status, asserted: Status) -> bool:
    """True if registering again leaves the instance's status and cause as they are."""
    return status is asserted or (
        status is Status.HEALTHY and asserted is Status.STARTING
    )


def _full_for(
    state: State,
    name: ServiceName,
    size_bytes: int,
    former: Lease | None,
    uses_reserve: bool,
) -> Code | None:
    """Return the code of the limit that a registration would exceed, or None.

    ``former`` is the lease that the registration replaces, if any.
    """
    limits = state.limits_for(uses_reserve)
    count = len(state.leases) + len(state.copies.waiting)
    # Datacenter links may fill only a share of each limit, to leave room for local
    # services. That share does not apply to an update of an existing copy, because the
    # update may be needed to mark the copy as unhealthy.
    share = LINKS_SHARE if former is None and MARK in name else 1
    if former is None and count >= limits.registrations * share:
        return Code.TOO_MANY_REGISTRATIONS
    is_new_service = name != NO_SERVICE and name not in state.services
    if is_new_service and len(state.services) >= limits.services * share:
        return Code.TOO_MANY_SERVICES
    growth = size_bytes - (0 if former is None else former.size_bytes)
    # A replacement that does not grow is always accepted, so that the services of a
    # full catalog can go on registering.
    if growth > 0 and state.instances.bytes + growth > limits.bytes * share:
        return Code.TOO_MANY_BYTES
    return None


def _was_here(state: State, claim: Lease | Gone | None, new: Registration) -> bool:
    """True if a registration is only returning to an address that it had before.

    An exclusive Register normally ends the registrations of other services at its
    address. Since schema 9, it does not if this function returns True.

    ``claim`` is the lease or tombstone of the previous registration with the same id.
    The result is True if that registration was at the same address, and either was
    already exclusive or was ended by another service. Both cases show that the services
    really run side by side at the address, so all of them stay.
    """
    if (
        claim is None
        or not state.rules.address_sharing
        or key_of(claim.registration) != key_of(new)
    ):
        return False
    if isinstance(claim, Gone):
        return kind_of(claim.cause) is CauseKind.REPLACED
    return claim.registration.exclusive


def _shares_with_pods(claim: Lease | Gone, new: Registration) -> bool:
    """True if a pod comes back to the address from which it was evicted.

    That shows that the pod is alive, and that several pods share the address, as with
    ``hostNetwork``. The calling code then clears the registration's ``pod``, so that
    the registration neither evicts other pods nor is evicted by them.
    """
    old = claim.registration
    is_evicted = isinstance(claim, Gone) and kind_of(claim.cause) is CauseKind.REPLACED
    return is_evicted and old.pod == new.pod and key_of(old) == key_of(new)


def _must_leave(other: Registration, owner: Registration, *, ends_all: bool) -> bool:
    if other.shares_address:
        return False
    return other.pod != owner.pod if other.pod and owner.pod else ends_all


def _clear_address(
    state: State, owner: Registration, when: When, *, ends_all: bool
) -> None:
    """End the registrations of other services at a new registration's address.

    If both the new and an existing registration name a pod, the existing registration
    ends unless the pods are the same. If either registration names no pod, the existing
    registration ends only if ``ends_all`` is True, which requires a token that may
    register all services.

    At most ``limits.cleared`` registrations end, oldest first. If the address has more,
    the next new exclusive registration ends another batch. Since schema 9, a heartbeat
    revives an ended registration: the heartbeat shows that one process serves both
    services.
    """
    name, host, port = key_of(owner)
    address = (
        host_port(host, port) if state.rules.addresses_by_value else f"{host}:{port}"
    )
    cause = cause_texts.replaced(address, name)
    keys = (key for key in _at(state, host, port) if key[0] != name)
    slots = (slot for key in keys for slot in state.instances.slots_at(key))
    found = ((state.leases[i].registration, s.status) for s in slots for i in s.ids)
    looked_at = islice(found, MAX_LOOKED_AT_TO_CLEAR)
    claims = [c for c in looked_at if _must_leave(c[0], owner, ends_all=ends_all)]
    for registration, status in claims[: state.limits.cleared]:
        service_id = registration.service_id
        maintenance = state.drains.maintenance.get(service_id)
        state.events.note(event_log.DEREGISTERED, registration, when, cause)
        lease = state.remove(service_id, when, cause)
        gone = gone_of(lease, status, cause, when)
        state.tombstones.remember(gone, can_revive=state.rules.address_sharing)
        if maintenance is not None and service_id in state.tombstones.gone.entries:
            state.tombstones.gone.maintenance[service_id] = maintenance


def _take_back(state: State, service_id: ServiceId) -> None:
    """Clean up after an ended registration has become active again.

    This removes its tombstone, the record that it had ended. If the tombstone has kept
    a maintenance of the registration, that maintenance applies again.
    """
    if (maintenance := state.tombstones.gone.maintenance.get(service_id)) is not None:
        state.drains.maintenance[service_id] = maintenance
    state.tombstones.gone.forget(service_id)


def deregister(state: State, position: int, command: Deregister) -> Outcome:
    """End a registration.

    If the registration has already expired, a heartbeat could still revive it. After
    this command, that is no longer possible.
    """
    when = When(position, command.at_ms)
    service_id = command.service_id
    lease, gone = state.leases.get(service_id), state.tombstones.gone.get(service_id)
    former = lease or gone or state.copies.waiting.get(service_id)
    if former is None or is_remote(service_id):
        return Outcome(Code.UNKNOWN_SERVICE_ID)
    registration = former.registration
    if command.name and registration.name != command.name:
        return Outcome(Code.UNKNOWN_SERVICE_ID)
    if lease is None and gone is None:
        state.copies.drop_waiting(service_id, position)
        return Outcome(Code.OK)
    cause, logged = cause_texts.DEREGISTERED, cause_texts.BY_REQUEST
    if command.crashed and state.rules.crashes:
        cause = logged = cause_texts.crashed(command.crashed)
    state.events.note(event_log.DEREGISTERED, registration, when, logged)
    if lease is not None:
        status = state.instances.slot_of(registration).status
        state.remove(service_id, when, cause)
        state.tombstones.remember(gone_of(lease, status, cause, when))
    elif gone is not None:
        state.vacate(key_of(registration), when, cause)
        state.tombstones.gone.forget(service_id)
        state.tombstones.ended.remember(
            replace(gone, at_ms=when.at_ms, position=position, cause=cause)
        )
    return Outcome(Code.OK)


# Status


def set_status(state: State, position: int, command: SetStatus) -> Outcome:
    """Change the status of an instance, or the cause of that status.

    A status that the service sends itself takes priority over its health check: the
    service's cause replaces the check's cause, even if the status is the same. But a
    status from the service does not renew the lease, and is refused as stale once the
    lease has expired.

    If the registration is a sync's copy, its status does not change while the sync's
    source says that the instance is unhealthy.
    """
    lease = state.leases.get(command.service_id)
    if lease is None or is_remote(command.service_id):
        return Outcome(Code.UNKNOWN_SERVICE_ID)
    registration = lease.registration
    slot = state.instances.slot_of(registration)
    by_check, status = command.by_check, command.status
    is_newest = slot.ids[-1] == command.service_id
    is_accepted = is_newest if by_check else not lease.expired
    if registration.generation != command.generation or not is_accepted:
        return Outcome(Code.STALE_GENERATION)
    if registration.copy is not None and registration.copy.trouble:
        return Outcome(Code.UNCHANGED)
    is_same = slot.status is status and not _has_new_cause(slot, command)
    is_proof_of_life = by_check and status is Status.HEALTHY
    when = When(position, command.at_ms)
    if (
        by_check
        and state.rules.refuses_late_verdicts
        and _is_overtaken(state, lease, command, when)
    ):
        return Outcome(Code.STALE_GENERATION)
    has_changed = by_check and state.results.take_findings(registration, command, when)
    if state.rules.check_bodies and (by_check or status is Status.HEALTHY):
        _keep_bodies(state, command)
    if is_same and not (is_proof_of_life and lease.expired):
        if not has_changed:
            return Outcome(Code.UNCHANGED)
        state.show(slot, when)
        return Outcome(Code.OK)
    if is_proof_of_life:
        state.leases[command.service_id] = Lease(
            registration,
            position,
            max(command.at_ms, lease.heartbeat_ms),
            lease.size_bytes,
        )
    elif lease.expired and _goes_on_failing(slot, command) and state.rules.replacements:
        state.show(replace(slot, cause=command.cause), when)
        return Outcome(Code.OK)
    alive_ms = command.alive_ms if state.rules.replacements else 0
    state.set_status(slot, status, command.cause, when, alive_ms)
    return Outcome(Code.OK)


def _goes_on_failing(slot: Slot, command: SetStatus) -> bool:
    """True if the command only gives a new cause for a check that still fails.

    The failure keeps its start time.
    """
    kinds = {kind_of(slot.cause), kind_of(command.cause)}
    return slot.status is command.status and kinds == {CauseKind.CHECK_FAILED}


def _is_overtaken(state: State, lease: Lease, command: SetStatus, when: When) -> bool:
    """True if a status from a leader's health checks is based on outdated results.

    This can happen after a change of leader: the old leader's last ``SetStatus`` can
    enter the log after those of the new leader.
    """
    registration = lease.registration
    former = state.results.entries.get(registration.service_id)
    if former is None:
        return False
    results = named_checks.with_findings(registration, former, command.findings, when)
    failing = {r.check_id for r in named_checks.failing_probes(registration, results)}
    if any(check_id and check_id not in failing for check_id, _ in command.bodies):
        return True
    if command.status is state.instances.slot_of(registration).status:
        return False
    if command.status is Status.HEALTHY:
        return bool(failing)
    # Passing results do not always prove the command's status wrong. A check without a
    # name stores no result at all, and a flapping check keeps its instance unhealthy
    # even while the check passes. In these two cases the command's status is accepted.
    has_single = registration.has_single_check
    is_failure = kind_of(command.cause) is CauseKind.CHECK_FAILED
    is_waiting = command.status is Status.STARTING
    return (is_failure or is_waiting) and not failing and not has_single


def _keep_bodies(state: State, command: SetStatus) -> None:
    """Store the response bodies of failing checks, without waking watchers."""
    bodies, service_id = state.results.bodies, command.service_id
    if not command.bodies:
        bodies.pop(service_id, None)
    elif service_id in bodies or len(bodies) < state.limits.bodies:
        bodies[service_id] = command.bodies


def _has_new_cause(slot: Slot, command: SetStatus) -> bool:
    """True if the command must replace the cause, although the status is the same."""
    # If the service has already reported a cause, a second report does not replace it.
    if command.by_service:
        return kind_of(slot.cause) not in SAID
    return command.by_check and slot.cause != command.cause


# Named checks


def report_check(state: State, position: int, command: ReportCheck) -> Outcome:
    """Store the result that was sent for a TTL check, and renew the lease.

    If the check was passing and passes again, the service's index does not change, even
    if the check's output is new. Sending a result does not revive an expired
    registration.
    """
    lease = _lease_of(state, command.service_id, command.name)
    if lease is None or lease.expired:
        return Outcome(Code.UNKNOWN_SERVICE_ID)
    registration, finding = lease.registration, command.finding
    place = named_checks.place_of(registration, finding.check_id)
    if place is None or not registration.checks[place].is_reported:
        return Outcome(Code.UNKNOWN_CHECK)
    _prolong(state, lease, position, command.at_ms)
    when = When(position, command.at_ms)
    _set_result(state, registration, place, finding.state, finding.output, when)
    return Outcome(Code.OK)


def expire_checks(state: State, position: int, command: ExpireChecks) -> Outcome:
    """Act on named checks whose timeout has run out; see ``ExpireChecks``.

    A check is skipped if it has got a new result since the leader noticed the timeout.
    """
    when = When(position, command.at_ms)
    codes = [_expire_check(state, item, when) for item in command.items]
    return Outcome(Code.OK, 0, tuple(codes))


def _expire_check(state: State, item: CheckExpiry, when: When) -> Code:
    lease = state.leases.get(item.service_id)
    if lease is None:
        return Code.UNKNOWN_SERVICE_ID
    registration = lease.registration
    place = named_checks.place_of(registration, item.check_id)
    if place is None:
        return Code.UNKNOWN_CHECK
    check = registration.checks[place]
    result = state.results.entries[item.service_id][place]
    if result.position != item.position:
        return Code.RENEWED_SINCE
    if result.state is not CheckState.FAILING:
        if not check.ttl_seconds:
            return Code.UNCHANGED
        output = named_checks.no_report_for(check.ttl_seconds)
        _set_result(state, registration, place, CheckState.FAILING, output, when)
        return Code.OK
    if not check.remove_after_seconds:
        return Code.UNCHANGED
    cause = cause_texts.failed_too_long(check.id, check.remove_after_seconds)
    state.events.note(event_log.DEREGISTERED, registration, when, cause)
    state.remove(item.service_id, when, cause)
    state.tombstones.remember(gone_of(lease, Status.UNHEALTHY, cause, when))
    return Code.OK


def _lease_of(state: State, service_id: ServiceId, name: ServiceName) -> Lease | None:
    lease = state.leases.get(service_id)
    is_meant = lease is not None and name in ("", lease.registration.name)
    return lease if is_meant and not is_remote(service_id) else None


def _set_result(
    state: State,
    registration: Registration,
    place: int,
    now: CheckState,
    output: str,
    when: When,
) -> None:
    results = state.results.entries[registration.service_id]
    former = results[place]
    result = named_checks.next_result(former, now, output, when)
    is_same = output == former.output
    if state.rules.any_note_fails and named_checks.awaits_report(result):
        result = named_checks.as_own_note(result)
        is_same = is_same and not named_checks.awaits_report(former)
    results = (*results[:place], result, *results[place + 1 :])
    state.results.update(registration.service_id, results)
    if now is former.state and (is_same or now is CheckState.PASSING):
        if output != former.output:
            state.changes.outputs.append(instance_key(registration))
        if registration.is_machine:
            state.put_slot(state.instances.slot_of(registration))
        else:
            state.instances.note_renewal(registration)
    else:
        state.show(state.instances.slot_of(registration), when)


# Leases


def renew(state: State, position: int, command: Renew) -> Outcome:
    """Renew active leases, and revive registrations that have expired.

    A revived registration gets a new generation. Its instance's status depends on the
    case:

    - If other registrations of the instance have not expired, the status stays.
    - If the registry probes the registration, it starts again with its
      ``initial_status``, because its last known status is at least one TTL old.
    - Otherwise it gets the status that it reported last.

    Before schema 9, a registration is not revived if another service has since
    registered at its address with ``exclusive``.
    """
    leases, at_ms = state.leases, command.at_ms
    renewed, codes = Code.OK, []
    for service_id in command.service_ids:
        lease = leases.get(service_id)
        if lease is not None and not lease.expired and MARK not in service_id:
            _prolong(state, lease, position, at_ms)
            codes.append(renewed)
        elif command.by_check:
            codes.append(Code.UNKNOWN_SERVICE_ID)
        else:
            codes.append(_revive(state, service_id, When(position, at_ms)))
    generation = position if Code.REVIVED in codes else 0
    return Outcome(Code.OK, generation, tuple(codes))


def _prolong(state: State, lease: Lease, position: int, at_ms: int) -> None:
    """Renew a lease. Neither the service's index nor its status changes."""
    registration, heartbeat_ms = lease.registration, lease.heartbeat_ms
    if at_ms > heartbeat_ms:
        heartbeat_ms = at_ms
    renewed = Lease(registration, position, heartbeat_ms, lease.size_bytes)
    state.leases[registration.service_id] = renewed
    if heartbeat_ms != lease.heartbeat_ms:
        state.instances.note_renewal(registration)


def _revive(state: State, service_id: ServiceId, when: When) -> Code:
    kept, gone = state.leases.get(service_id), state.tombstones.gone.get(service_id)
    former = kept or gone
    if former is None or is_remote(service_id):
        return Code.UNKNOWN_SERVICE_ID
    if not state.rules.address_sharing and _is_replaced(state, former.registration):
        return Code.UNKNOWN_SERVICE_ID
    if state.rules.guarded_names and state.claims.would_compete(former.registration):
        # Reviving the registration would take a name that another service has. That
        # needs a permission check, and only a Register command carries the token's
        # permissions. So the client must register again.
        return Code.UNKNOWN_SERVICE_ID
    full = _full_for(state, former.registration.name, former.size_bytes, kept, True)
    if full is not None:
        return full
    registration = replace(former.registration, generation=when.position)
    if registration.pod and _shares_with_pods(former, registration):
        registration = replace(registration, pod="")
    registration = _placed(state, registration, when)
    slot = state.instances.slot(instance_key(registration))
    if slot is not None and any(not state.leases[i].expired for i in slot.ids):
        # The instance's other registrations have kept it listed. A heartbeat says
        # nothing about the instance's health, so keep its status.
        status, cause = slot.status, slot.cause
    elif registration.is_probed:
        status, cause = registration.initial_status, cause_texts.REVIVED
        if slot is not None and _keeps(slot.status, status):
            status, cause = slot.status, slot.cause
    else:
        status = registration.initial_status if gone is None else gone.status
        cause = cause_texts.REVIVED
    _take_back(state, service_id)
    heartbeat_ms = max(when.at_ms, former.heartbeat_ms)
    lease = Lease(registration, when.position, heartbeat_ms, former.size_bytes)
    state.events.note(event_log.REVIVED, registration, when, cause_texts.REVIVED)
    state.place(lease, status, cause, when)
    return Code.REVIVED


def _is_replaced(state: State, former: Registration) -> bool:
    """True if another service has taken over the address of ``former``.

    That is the case if the other service has registered there with ``exclusive``, later
    than ``former`` did. A heartbeat must then not revive ``former``.

    This is checked when the heartbeat arrives, by comparing the registrations'
    generations. That is cheaper than searching all expired registrations on each
    exclusive Register.
    """
    name, host, port = key_of(former)
    newest_first = _at(state, host, port, is_newest_first=True)
    return any(
        claim.exclusive and claim.generation > former.generation
        for key in islice(newest_first, OWNERS_LOOKED_AT)
        if key[0] != name
        for claim in (state.leases[i].registration for i in state.slots[key].ids)
    )


def expire(state: State, position: int, command: Expire) -> Outcome:
    """End each lease that was not renewed after the leader saw it run out."""
    when = When(position, command.at_ms)
    # An Expire of schema 1 also removed registrations that have a check. Replaying an
    # old log must give the same state, so such a command still removes them (I1).
    keeps_checked = command.schema >= SchemaOf.own_checks
    codes = [
        _expire(state, item, when, keeps_checked=keeps_checked)
        for item in command.items
    ]
    return Outcome(Code.OK, 0, tuple(codes))


def _expire(state: State, item: Expiry, when: When, *, keeps_checked: bool) -> Code:
    lease = state.leases.get(item.service_id)
    if lease is None or is_remote(item.service_id):
        return Code.UNKNOWN_SERVICE_ID
    registration = lease.registration
    if registration.generation != item.generation:
        return Code.STALE_GENERATION
    if lease.renewed_at > item.renewed_at:
        return Code.RENEWED_SINCE
    slot = state.instances.slot_of(registration)
    cause = _cause_of_expiry(lease, item.after_s)
    others = (state.leases[i] for i in slot.ids if i != item.service_id)
    is_last = not lease.expired and all(other.expired for other in others)
    if keeps_checked and registration.is_probed and is_last:
        # Keep the registration, because its check may pass again, but mark it
        # unhealthy. Also set ``renewed_at`` to this command's position. A leader may
        # have proposed a second Expire before it saw this one, and the newer
        # ``renewed_at`` gets that duplicate refused.
        state.leases[item.service_id] = Lease(
            registration, when.position, lease.heartbeat_ms, lease.size_bytes, True
        )
        if slot.status is Status.UNHEALTHY:
            # Keep the previous cause too: it explains why no check passed.
            cause = cause_texts.with_former(cause, slot.cause)
        state.events.note(event_log.EXPIRED, registration, when, cause)
        if state.rules.failure_outlasts_expiry and _fails_its_check(slot):
            state.show(slot, when)  # Keep the failed check as the cause.
        else:
            state.set_status(slot, Status.UNHEALTHY, cause, when)
        return Code.OK
    state.events.note(event_log.EXPIRED, registration, when, cause)
    state.remove(item.service_id, when, cause)
    gone = gone_of(lease, slot.status, cause, when)
    if not keeps_checked:
        # This is an Expire of schema 1. Give the tombstone the position and cause that
        # it would have if it were restored from a snapshot of schema 1.
        gone = replace(
            gone, position=registration.generation, cause=cause_texts.EXPIRED
        )
    state.tombstones.remember(gone, can_revive=True)
    return Code.OK


def _fails_its_check(slot: Slot) -> bool:
    is_reported = kind_of(slot.cause) in SAID
    return slot.status is Status.UNHEALTHY and not is_reported


def _cause_of_expiry(lease: Lease, after_s: float) -> str:
    if lease.expired:
        return cause_texts.expired_again(after_s)
    has_check = lease.registration.is_probed
    return cause_texts.expired(after_s, has_check=has_check)


def forget(state: State, position: int, command: Forget) -> Outcome:
    """Remove a limited number of records older than log position ``before``.

    The oldest records go first. These kinds of records are removed: ended
    registrations, drains whose address has no instance, callers, outages, unused claims
    on names, addresses that failovers avoid, and the histories of removed policies.
    """
    # The outcome says how many records were removed, but it leaves out those of the
    # next five calls. The outcome must be the same on all replicas, and after an
    # upgrade the replicas may remember different ended registrations.
    state.tombstones.ended.forget_before(command.before, FORGOTTEN_AT_ONCE)
    state.outages.lapse_before(command.before, FORGOTTEN_AT_ONCE)
    state.callers.forget_before(command.before, FORGOTTEN_AT_ONCE, position)
    state.claims.forget_before(command.before, FORGOTTEN_AT_ONCE)
    state.policies.history.forget_before(command.before, FORGOTTEN_AT_ONCE)
    left = FORGOTTEN_AT_ONCE
    left -= state.tombstones.gone.forget_before(command.before, left)
    absent = [
        key
        for key, drain in state.drains.entries.items()
        if key not in state.slots and drain.idle_since < command.before
    ]
    for key in absent[:left]:
        del state.drains.entries[key]
        state.changes.addresses.append(key)
        left -= 1
    state.vacated_addresses.forget_before(
        command.before, FORGOTTEN_AT_ONCE, position, partial(_stays_vacated, state)
    )
    return Outcome(Code.OK, FORGOTTEN_AT_ONCE - left)


def _stays_vacated(state: State, key: Key) -> bool:
    """True if failovers must go on avoiding an address that has lost its instance.

    That is the case while the address is drained, or while its service has no available
    instance and may fail over.
    """
    name, service = key[0], state.services.get(key[0])
    if key in state.drains.entries:
        return True
    if service is not None and service.has_available:
        return False
    policy = state.policies.in_force(name)
    return bool(policy.failover or state.failovers.remote_spellings(name))


# Drains


def drain(state: State, position: int, command: Drain) -> Outcome:
    """Drain each instance. An existing drain of the same address is replaced."""
    when = When(position, command.at_ms)
    record = DrainRecord(command.reason, command.at_ms, position, command.limit_seconds)
    most = state.limits_for(command.uses_reserve).drains
    codes = tuple([_drain(state, k, record, when, most) for k in command.keys])
    return Outcome(Code.OK, 0, codes)


def _drain(state: State, key: Key, record: DrainRecord, when: When, most: int) -> Code:
    key = _stored(state, key)
    is_drained = key in state.drains.entries
    if not is_drained and (key not in state.slots or is_remote(key[0])):
        return Code.UNKNOWN_SERVICE_ID
    if not is_drained and len(state.drains.entries) >= most:
        return Code.TOO_MANY_DRAINS
    state.drains.entries[key] = record
    state.drains.entries.move_to_end(key)
    state.refresh(key, when)
    return Code.OK


def undrain(state: State, position: int, command: Undrain) -> Outcome:
    """End each drain. The instance shows its underlying status again.

    An operator's Undrain also ends a maintenance, but the end of a drain's time limit
    does not.
    """
    when = When(position, command.at_ms)
    codes = [_undrain(state, k, command, when) for k in command.keys]
    return Outcome(Code.OK, 0, tuple(codes))


def _undrain(state: State, key: Key, command: Undrain, when: When) -> Code:
    key = _stored(state, key)
    record = state.drains.get(key)
    slots = [] if command.drained_at else state.instances.slots_at(key)
    if command.service_id and state.rules.separate_instances:
        slots = [slot for slot in slots if command.service_id in slot.ids]
    maintenance = state.drains.maintenance
    in_maintenance = [i for slot in slots for i in slot.ids if i in maintenance]
    if record is None and not in_maintenance:
        return Code.NOT_DRAINED
    if record is not None and command.drained_at not in (0, record.position):
        return Code.STALE_GENERATION
    state.drains.entries.pop(key, None)
    state.vacated_addresses.follow_undrain(key)
    for service_id in in_maintenance:
        del state.drains.maintenance[service_id]
    state.refresh(key, when, command.cause)
    return Code.OK


def set_maintenance(state: State, position: int, command: SetMaintenance) -> Outcome:
    """Begin or end the maintenance of a registration.

    This does not end a drain that an operator has set on the same instance.
    """
    service_id = command.service_id
    lease = _lease_of(state, service_id, command.name)
    if lease is None:
        return Outcome(Code.UNKNOWN_SERVICE_ID)
    former = state.drains.maintenance.get(service_id)
    if (former and former.reason) == (command.reason if command.is_on else None):
        return Outcome(Code.UNCHANGED)
    why = ""
    if command.is_on:
        record = DrainRecord(command.reason, command.at_ms, position)
        state.drains.maintenance[service_id] = record
    else:
        del state.drains.maintenance[service_id]
        why = cause_texts.MAINTENANCE_OVER
    slot = state.instances.slot_of(lease.registration)
    state.show(slot, When(position, command.at_ms), why)
    return Outcome(Code.OK)


# Upgrades


def respell(state: State, position: int, command: Respell) -> Outcome:
    """Move instances and drains to the canonical spelling of their hosts."""
    when = When(position, command.at_ms)
    codes = [
        Code.OK if merging.respell(state, key, when) else Code.UNCHANGED
        for key in command.keys
    ]
    return Outcome(Code.OK, 0, tuple(codes))


def separate(state: State, position: int, command: Separate) -> Outcome:
    """Give each of these registrations an instance of its own.

    Before schema 9, all registrations of a service at one address shared an instance.
    """
    when = When(position, command.at_ms)
    codes = [_separate(state, item, when) for item in command.items]
    return Outcome(Code.OK, 0, tuple(codes))


def _separate(state: State, item: Separation, when: When) -> Code:
    lease = state.leases.get(item.service_id)
    if lease is None or is_remote(item.service_id):
        return Code.UNKNOWN_SERVICE_ID
    registration = lease.registration
    if registration.generation != item.generation:
        return Code.STALE_GENERATION
    key = key_of(registration)
    if registration.is_separate or merging.canonical(key) is not key:
        return Code.UNCHANGED
    _make_separate(state, lease, item.machine, when)
    return Code.OK


def _make_separate(
    state: State, lease: Lease, machine: tuple[str, ...], when: When
) -> None:
    """Turn a registration into an instance of its own. Its generation stays.

    Until now it may have shared an instance with other registrations. If that
    instance's status may have come from another registration, the new instance does not
    inherit the status. Instead, it starts as if its checks had never run.
    """
    former, keeps_status = lease.registration, _has_own_status(state, lease)
    service_id, slot = former.service_id, state.instances.slot_of(former)
    shared = state.instances.get(slot.key)
    registration = replace(former, is_separate=True, machine=machine)
    state.leases[service_id] = replace(lease, registration=registration)
    status, cause, since_ms = slot.status, slot.cause, slot.since_ms
    if not keeps_status:
        status, cause, since_ms = Status.HEALTHY, cause_texts.SEPARATED, when.at_ms
        if lease.expired:
            status, cause = Status.UNHEALTHY, cause_texts.ALL_EXPIRED
        elif registration.is_probed:
            status = Status.STARTING
        if results := state.results.entries.get(service_id):
            known = zip(former.checks, results, strict=True)
            begun = named_checks.first_results(former, status, when, known)
            # TTL checks keep their results, so their TTLs keep running.
            each = zip(former.checks, results, begun, strict=True)
            results = tuple([old if c.is_reported else new for c, old, new in each])
            state.results.update(service_id, results)
    own = SeparateSlot(slot.key, (service_id,), status, cause, since_ms)
    state.show(own, when, split_from=shared)
    state.leave(former, when, "")


def _has_own_status(state: State, lease: Lease) -> bool:
    """True if the instance's status certainly comes from this registration.

    An instance may have several registrations, and another one may have set the status.
    """
    registration = lease.registration
    service_id, slot = registration.service_id, state.instances.slot_of(registration)
    if slot.ids[-1] != service_id:
        return False
    if lease.expired:
        return slot.status is Status.UNHEALTHY
    if kind_of(slot.cause) in SAID:
        return len(slot.ids) == 1
    if registration.has_single_check:
        # The result of a check without a name is not stored, so the status cannot be
        # compared with it. Assume that the status comes from this check.
        return True
    results = state.results.entries.get(service_id, ())
    failing = named_checks.failing_probes(registration, results)
    return named_checks.status_by_results(failing)[0] is slot.status


# Breakers and policies


def set_breaker(state: State, position: int, command: SetBreaker) -> Outcome:
    """Apply the leader's decision to change an instance's circuit breaker.

    The leader judges the calls. Its decision may arrive late, so this handler checks
    two conditions. First, the instance's newest registration and its breaker must both
    be unchanged since the decision (I5). Second, the breakers must not eject more of
    the service's instances than its policy allows (R1). The outcome carries the
    breaker's new epoch, which is the log position of this command.

    The refusals are checked in this order: UNKNOWN_SERVICE_ID if there is no such
    instance, then STALE_GENERATION, then EJECTION_LIMIT.
    """
    key = _stored(state, command.key)
    slot = state.slots.get(key)
    if slot is None or is_remote(key[0]):
        return Outcome(Code.UNKNOWN_SERVICE_ID)
    registration = state.leases[slot.ids[-1]].registration
    former = state.breakers.get(key)
    epoch = 0 if former is None else former.epoch
    if (registration.generation, epoch) != (command.generation, command.epoch):
        return Outcome(Code.STALE_GENERATION)
    service = state.services[key[0]]
    was = BreakerState.CLOSED if former is None else former.state
    opens = command.state is BreakerState.OPEN and was not in CUT_OFF
    if opens and not _may_open(state, service, key):
        return Outcome(Code.EJECTION_LIMIT)
    state.breakers.put(key, _breaker_of(position, command))
    for each in state.instances.slots_at(key):
        state.put_slot(each)
        state.changes.announce(each)
    when = When(position, command.at_ms)
    service.index = when.index
    if (was, former and former.cause) != (command.state, command.cause):
        before = BREAKER_PREFIX + was.value
        after = BREAKER_PREFIX + command.state.value
        service_id = registration.service_id
        line = state.history.note(key, service_id, when, before, after, command.cause)
        state.events.add(event_log.BREAKER, key[0], line)
        following.follow_outage(state, service, line)
    return Outcome(Code.OK, position)


def _may_open(state: State, service: StoredService, key: Key) -> bool:
    """True if the policy allows one more instance to be ejected.

    The policy limits the ejected instances relative to the healthy ones. Instances that
    an operator has ejected by hand do not count toward that limit. Instances that were
    taken off the list because their version was rolled back count as healthy, because
    they are listed again once the other instances have been ejected.
    """
    policy = state.policies.in_force(service.name)
    ejected = service.ejected + (service.shown[key].status is Status.HEALTHY)
    unlisting = state.unlistings.entries.get(service.name)
    healthy = service.healthy + (len(unlisting.hidden) if unlisting else 0)
    return ejected <= max_ejected(healthy, policy.breaker)


def _breaker_of(position: int, command: SetBreaker) -> Breaker:
    return Breaker(
        command.state,
        command.cause,
        command.at_ms,
        position,
        command.ejections,
        command.open_ms,
        command.permits,
        command.limit_ms,
    )


def set_policy(state: State, position: int, command: SetPolicy) -> Outcome:
    """Set or remove a service's policy. The outcome has the new policy's log position.

    A policy belongs to the service's name. It may be set before the service has an
    instance, and it stays after the last instance has ended.

    The refusals are checked in this order: POLICY_CHANGED if the current policy is not
    the expected one, UNCHANGED if there is no policy to remove, TOO_MANY_POLICIES.
    """
    name, policy = command.name, command.policy
    former = state.policies.get(name)
    found = 0 if former is None else former.position
    if command.expected not in (-1, found):
        return Outcome(Code.POLICY_CHANGED)
    if policy is None:
        if former is None:
            return Outcome(Code.UNCHANGED)
        state.policies.remove(name)
        generation, after, cause = 0, POLICY_DEFAULT, cause_texts.POLICY_REMOVED
    else:
        most = state.limits_for(command.uses_reserve).policies
        if former is None and len(state.policies.entries) >= most:
            return Outcome(Code.TOO_MANY_POLICIES)
        state.policies.put(name, PolicyRecord(policy, position, command.at_ms))
        generation, after = position, POLICY_SET
        cause = cause_texts.POLICY_SET
        if former is not None:
            cause = cause_texts.POLICY_REPLACED
    when = When(position, command.at_ms)
    state.changes.policies.append(name)
    if state.rules.policy_history:
        if (release := command.release) and not state.rules.unlisting:
            release = replace(release, unlisted=())
        change = PolicyChange(
            position,
            command.at_ms,
            policy,
            by=command.by,
            is_automatic=command.is_automatic,
            release=release,
            restores=command.restores,
        )
        replaced = NEVER_SET if former is None else former.as_change()
        state.policies.history.add(name, change, replaced)
        state.follow_release(name)
        cause = cause_texts.policy_changed(cause, change, replaced.policy)
    service = state.services.get(name)
    if service is not None:
        service.index = when.index
        service.view = None
        state.changes.addresses.extend(service.shown)
    before = POLICY_DEFAULT if former is None else POLICY_SET
    # This history entry is about the whole service, so it has no address and no id.
    line = state.history.note((name, "", 0), ServiceId(""), when, before, after, cause)
    state.events.add(event_log.POLICY, name, line)
    return Outcome(Code.OK, generation)


HANDLERS = {
    Renew: renew,
    Deregister: deregister,
    SetStatus: set_status,
    Expire: expire,
    Forget: forget,
    Drain: drain,
    Undrain: undrain,
    SetBreaker: set_breaker,
    SetPolicy: set_policy,
    Respell: respell,
    Separate: separate,
    ReportCheck: report_check,
    ExpireChecks: expire_checks,
    SetMaintenance: set_maintenance,
}
