"""Updates a service's outage and failure records after one of its instances changed."""

from itertools import islice

from msgspec.structs import replace

from registry.model import MARK, Instance, ServiceName, Status, Transition
from registry.state.catalog.causes.cause_kinds import CauseKind, is_unlisted, kind_of
from registry.state.catalog.records import Lease, StoredService, When
from registry.state.catalog.stores import Stores

# When a registration expires, ``was_restarted`` examines the other registrations at its
# address, to tell a restarted program from programs that share the address. It examines
# at most this many, oldest first.
SHARERS_LOOKED_AT = 16
# If an instance ends with one of these causes, it was dead already. The catalog had
# kept it as unhealthy, and now removes it for good.
_CLEARED = (CauseKind.UNHEALTHY_TOO_LONG, CauseKind.REPLACED)


def follow_outage(
    state: Stores,
    service: StoredService,
    line: Transition,
    before: Instance | None = None,
    alive_ms: int = 0,
) -> None:
    """Update a service's outage and its recent failures after a transition.

    ``before`` is the instance as it was, if its status has changed or it has ended.
    ``alive_ms`` is the time of the instance's last heartbeat or passing check, or 0 if
    that is unknown.
    """
    if MARK in service.name:  # A remote service is judged by its own datacenter.
        return
    if not state.rules.service_states:
        if state.rules.outages:
            state.outages.follow(service, line)
        return
    name, outages, setbacks = service.name, state.outages, state.setbacks
    is_loss = None
    if before is not None and not line.after and kind_of(line.cause) in _CLEARED:
        is_loss = state.replacements.is_loss(service, before)
    if is_loss is False:
        setbacks.follow_replaced_end(name)
    elif before is not None:
        # Readers see an instance of a rolled-back version as draining, and a draining
        # instance is not counted as lost. But no operator has drained this one, so
        # treat it as healthy. It can then count as lost.
        if is_unlisted(before):
            before = replace(before, status=Status.HEALTHY)
        is_job = state.may_be_empty(name)
        setbacks.follow_instance(
            service, line, before, alive_ms, state.rules, is_job=is_job,
            is_unreplaced=bool(is_loss),
        )  # fmt: skip
    setbacks.follow_size(service, line.position)
    if state.rules.replacements:
        state.replacements.follow(service, line, before, alive_ms)
    # Instances that a rollback has hidden count as listed here, because they are listed
    # again at the end of this command if the service has no other instance.
    unlistings = state.unlistings.entries
    if service.lists_any or (name in unlistings and unlistings[name].hidden):
        setbacks.follow_listed(name, outages.down.get(name), line.position)
        outages.drop(name)
        return
    is_drained = line.after == Status.DRAINING
    if before is not None and before.status is Status.DRAINING and not line.after:
        line, is_drained = replace(line, cause=before.cause), True
    if state.may_be_empty(name):
        outages.follow_excused(service, line)
    elif is_drained:
        outages.follow_drained(service, line)
    elif not line.after:
        outages.follow_end(service, line)
    else:
        outages.follow(service, line)


def is_settled(state: Stores, service: StoredService) -> bool:
    """True if draining an instance, or listing it again, changes no outage records.

    The same goes for the service's records of recent failures, so the caller can skip
    updating both. Rely on the result only if the service also lists some other
    instance.
    """
    name, setbacks = service.name, state.setbacks
    if MARK in name or not state.rules.service_states:
        return False
    losses, relapses = setbacks.losses.get(name), setbacks.relapses.get(name)
    return not (
        state.outages.has(name)
        or name in state.replacements.entries
        or setbacks.looks.get(name) is not None
        or (losses is not None and losses.count and len(service.shown) > losses.level)
        or (relapses is not None and relapses.is_held)
    )


def was_restarted(state: Stores, ended: Lease, cause: str) -> bool:
    """True if a program was killed, and then registered again within its lease.

    A registration that never sent a heartbeat does not count, as its client may just
    register again and again.
    """
    r, leases = ended.registration, state.instances.leases
    service, key = state.instances.services.get(r.name), (r.name, r.host, r.port)
    if service is None or key not in service.shown:
        return False
    if service.shown[key].status is not Status.HEALTHY or key in state.syncs.at:
        return False
    is_expiry = kind_of(cause) is CauseKind.LEASE_EXPIRED
    if not is_expiry or ended.renewed_at == r.generation:
        return False
    crowd = service.crowds.get(key)
    slots = (
        (s for s, _ in crowd.members.values())
        if crowd
        else (state.instances.slots[key],)
    )
    oldest = islice((one for slot in slots for one in slot.ids), SHARERS_LOOKED_AT)
    restart = min(leases[one].registration.generation for one in oldest)
    if restart < ended.renewed_at or state.may_be_empty(r.name):
        return False
    return not state.setbacks.was_off(key, restart)


def suspend_election(state: Stores, name: ServiceName, when: When) -> None:
    """Put aside a service's election record after its last instance has ended.

    Nothing happens if the service still has a leader. Otherwise the record is removed
    from ``elections``. If the service is down, the record is saved with its outage, and
    is put back when the service has an instance again.
    """
    if state.elections.is_vacant(name):
        if name in state.outages.down:
            state.outages.elections[name] = state.elections.entries[name]
        state.elections.drop(name, when.position)
