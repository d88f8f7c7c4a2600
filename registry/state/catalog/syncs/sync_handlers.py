"""Handlers of the commands of syncs. The rules are in ``syncs``."""

from collections.abc import Iterable
from heapq import nsmallest
from itertools import islice

from msgspec.structs import replace

from registry.model import InstanceDescription, ServiceId, Status
from registry.state.catalog.causes import cause_texts
from registry.state.catalog.commands import (
    SAME_CLIENT,
    EndCopies,
    EndSync,
    Register,
    ReportSync,
)
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.records import Slot, When, key_of
from registry.state.catalog.state import State
from registry.state.catalog.stores import Stores
from registry.state.catalog.syncs.syncs import SyncRecord
from registry.support.names.remote_names import datacenter_of, is_remote


def report_sync(state: State, position: int, command: ReportSync) -> Outcome:
    """Renew a sync's lease, or let a new process take the sync over.

    The outcome's ``generation`` is the term: the log position of the last takeover.
    """
    records, report = state.syncs.records, command.report
    former, term, step = records.get(command.name), position, 0
    if command.expected == SAME_CLIENT:
        is_expected = former is None or former.report.client == report.client
    else:
        is_expected = command.expected == (0 if former is None else former.position)
    if not is_expected:
        return Outcome(Code.STALE_GENERATION)
    if former is None and len(records) >= state.limits_for(command.uses_reserve).syncs:
        return Outcome(Code.TOO_MANY_SYNCS)
    if former is not None and former.is_held_by(report):
        term, step = former.term, former.step
    records[command.name] = SyncRecord(report, position, command.at_ms, term, step)
    if is_remote(command.name):
        state.failovers.relink(command.name, records[command.name])
        if former is not None and bool(former.report.client) != bool(report.client):
            # Token authentication was turned on or off. During a failover, remote
            # instances are blocked from the names of other local services, but not if
            # the cluster runs without tokens. So those blocks must be evaluated again
            # for all failed-over services.
            state.claims.changed.update(map(str.lower, state.failovers.entries))
    return Outcome(Code.OK, term)


def end_copies(state: State, position: int, command: EndCopies) -> Outcome:
    """End the command's registrations, skipping any that are not this sync's copies."""
    name = command.name
    if not state.syncs.is_by_holder(name, command.fence):
        return Outcome(Code.NOT_THE_HOLDER)
    state.syncs.advance(name, command.fence)
    when, cause = When(position, command.at_ms), cause_texts.left_source(name)
    if command.crashed and state.rules.crashes:
        cause = cause_texts.crashed(command.crashed)
    for service_id in command.service_ids:
        if state.syncs.has(name, service_id):
            _end(state, service_id, when, cause)
    return Outcome(Code.OK)


def end_sync(state: State, position: int, command: EndSync) -> Outcome:
    """End a sync, and a bounded number of its copies."""
    name, syncs = command.name, state.syncs
    record, when = syncs.records.get(name), When(position, command.at_ms)
    if record is not None and command.only_unrenewed:
        for lease in record.report.unrenewed:
            if lease.position == command.expected:
                cause = cause_texts.sync_lost_right(name, lease.ttl_seconds)
                ids = syncs.all_in(name, lease.services)
                return Outcome(Code.OK, _end_some(state, ids, when, cause))
        return Outcome(Code.RENEWED_SINCE)
    if record is None or record.position != command.expected:
        return Outcome(Code.RENEWED_SINCE)
    report = record.report
    if record.term and state.rules.empty_syncs and not state.copies.has_undrained(name):
        report = replace(report, ended_empty=True)
        first = min(syncs.copies_of(name), default=None)
        # Skip links, because this cluster's drains do not apply to a link's copies.
        if first and not is_remote(name):
            copy = state.leases[first].registration
            drained = key_of(copy), copy.machine or (copy.host,)
            report = replace(report, ended_drained=(drained,))
    syncs.records[name] = replace(record, report=report, term=0)
    cause = cause_texts.sync_expired(name, record.report.ttl_seconds)
    if command.removes_record:
        cause = cause_texts.sync_removed(name)
    due = _first_of_link(state, name) if is_remote(name) else syncs.all_of(name)
    ended = _end_some(state, due, when, cause)
    if command.removes_record and not syncs.all_of(name):
        del syncs.records[name]
    if is_remote(name):
        state.failovers.relink(name, syncs.records.get(name))
    return Outcome(Code.OK, ended)


def _first_of_link(state: State, name: str) -> Iterable[ServiceId]:
    """Return the link's next copies to end, without scanning all its copies."""
    most = state.limits.copies_ended
    names = nsmallest(most, state.syncs.services.get(name, ()))
    every = (one for each in names for one in state.services[each].every())
    return islice((one.registration.service_id for one in every), most)


def _end_some(state: State, ids: Iterable[ServiceId], when: When, cause: str) -> int:
    some = nsmallest(state.limits.copies_ended, ids)
    return sum([_end(state, service_id, when, cause) for service_id in some])


def _end(state: State, service_id: ServiceId, when: When, cause: str) -> bool:
    """End a copy. Return False if it was hidden, since readers then see no change."""
    if service_id in state.copies.waiting:
        state.copies.drop_waiting(service_id, when.position)
        return False
    state.end_copy(service_id, when, cause)
    return True


def fits_its_sync(command: Register) -> bool:
    """True if a Register command for a copy is valid for its kind of sync.

    The copy's service name and id must belong to the same datacenter as its sync.

    A copy from another datacenter must also set ``is_separate``. And it must have no
    check, TTL, machine or ``exclusive`` flag, because this cluster would act on those
    fields, for example by probing the remote instance or expiring it.
    """
    there = command.datacenter
    if not there:
        return not is_remote(command.name) and not is_remote(command.service_id)
    is_judged = command.has_any_check or command.ttl_seconds or command.machine
    return (
        datacenter_of(command.name) == there == datacenter_of(command.service_id)
        and command.is_separate
        and not (is_judged or command.exclusive)
    )


def obstacle(state: Stores, copy: Register) -> Code | None:
    """Return the error code if another registration conflicts with this copy."""
    assert copy.copy is not None
    sync, service_id = copy.copy.sync, copy.service_id
    waits = state.copies.must_wait(service_id, copy)
    if waits and not state.rules.waiting_copies:
        return Code.SELF_REGISTERED
    for ids in (state.instances.leases, state.tombstones.gone, state.copies.waiting):
        if (owner := ids.get(service_id)) is None:
            continue
        if (other := owner.registration).copy is not None:
            may_share = other.copy.sync == sync
        else:
            may_share = waits and other.name == copy.name
        if not may_share:
            is_needless = state.copies.is_registered(copy)
            return Code.SELF_REGISTERED if is_needless else Code.SERVICE_ID_TAKEN
    return None


def first_status(
    state: State, command: Register, slot: Slot | None
) -> tuple[Status, str] | None:
    """Return the status and cause with which a sync's copy is registered.

    If the sync's source reports trouble with the instance, that decides the status.
    Otherwise, a probed copy that is registered again with the same checks keeps its
    current status, because registering it again says nothing about its health. In all
    other cases the result is None, and the rules for normal registrations apply.
    """
    assert command.copy is not None
    if command.copy.trouble:
        status = Status.UNHEALTHY
        if command.datacenter and command.initial_status is not Status.HEALTHY:
            status = command.initial_status
        return status, cause_texts.by_source(command.copy.trouble, status)
    former = None if slot is None else state.leases[command.service_id].registration
    if slot and former and former.is_probed and _checks(former) == _checks(command):
        return slot.status, slot.cause
    return None


def _checks(instance: InstanceDescription) -> object:
    return instance.health_endpoint, instance.check, instance.checks


HANDLERS = {ReportSync: report_sync, EndCopies: end_copies, EndSync: end_sync}
