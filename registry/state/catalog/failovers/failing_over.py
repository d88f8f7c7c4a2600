"""Begins, updates and ends failovers after each command.

The rules are in ``failovers``.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from registry.model import ServiceId, ServiceName, Status, Transition
from registry.state.catalog import event_log
from registry.state.catalog.causes import cause_texts
from registry.state.catalog.commands import InstanceKey, Key
from registry.state.catalog.failovers.failovers import (
    AT_HOME,
    FAILED_OVER,
    Failover,
    StoredFailover,
    copies_at,
)
from registry.state.catalog.instances.name_claims import barred_by
from registry.state.catalog.outages.caller_handlers import outage_of
from registry.state.catalog.outages.outage_kinds import ServiceState
from registry.state.catalog.outages.outages import idle_since
from registry.state.catalog.records import StoredService, When
from registry.state.catalog.state import State
from registry.support.names.remote_names import plain_name, remote_name

# The state appends each change to one of four lists; see ``marks_of``. ``Marks`` holds
# the lengths of these lists before a command is applied. Afterwards, the entries beyond
# those lengths are the changes that the command has made.
Marks = tuple[int, int, int, int]


def marks_of(state: State) -> Marks:
    """Return the lengths of the lists of changes, to be passed to ``follow`` later."""
    changes, vacated = state.changes, len(state.vacated_addresses.changed)
    return len(changes.addresses), len(changes.separate), len(changes.policies), vacated


def follow(state: State, marks: Marks, when: When) -> None:
    """Begin, update or end failovers according to a command's changes."""
    failovers, changes = state.failovers, state.changes
    changed: dict[ServiceName, list[InstanceKey]] = {}
    addresses, separate = changes.addresses[marks[0] :], changes.separate[marks[1] :]
    for key in (*addresses, *separate, *state.vacated_addresses.changed[marks[3] :]):
        changed.setdefault(plain_name(key[0]), []).append(key)
    policies = changes.policies[marks[2] :]
    if not (changed or policies or failovers.is_relinked):
        return
    if failovers.barren:
        _revise_barren(state, changed)
    names = {*changed, *policies}
    if failovers.is_relinked:
        failovers.is_relinked = False
        names.update(map(ServiceName, failovers.sources))
    doubtful = {one for name in names for one in failovers.spelled(name)}
    for name in sorted(doubtful.union(filter(failovers.entries.__contains__, names))):
        former = failovers.entries.get(name)
        if former is not None:
            _update(state, former, changed.get(name, ()), when)
            if name in policies:
                _announce(state, former, former.addresses, when.index)
        there = _datacenter_for(state, name, former)
        if there != (former.datacenter if former else ""):
            _switch(state, name, there, when)


def follow_claims(state: State) -> None:
    """Notify listeners of stand-ins that a log entry may have blocked or unblocked.

    A stand-in is a remote instance that is listed during a failover. It is blocked from
    a name if another local service had that name first; see ``name_claims``.
    """
    claims, failovers = state.claims, state.failovers
    names: set[ServiceName] = set()
    for lower in claims.changed if failovers.entries else ():
        names.update(failovers.spelled(lower), claims.of_copies.get(lower, ()))
    claims.changed.clear()
    for failover in filter(None, map(failovers.entries.get, sorted(names))):
        failover.forget_all()
        index = state.index if state.rules.index_follows_bars else None
        _announce(state, failover, failover.addresses, index)


def load(state: State, name: ServiceName, stored: StoredFailover) -> Failover:
    """Add a failover and derive its stand-ins, without notifying listeners."""
    failover = Failover(name, stored, state.claims, state.syncs.records)
    state.failovers.entries[name] = failover
    own, source = state.services.get(name), state.services.get(failover.source)
    if source is None:
        raise ValueError("a snapshot holds a failover without its copies")
    failover.addresses.update(_free_addresses(state, source))
    if own is None:
        state.instances.names.add(name)
    return failover


def _datacenter_for(state: State, name: ServiceName, now: Failover | None) -> str:
    """Return the datacenter that a service must fail over to, or "" for none."""
    own, failovers = state.services.get(name), state.failovers
    if own and (own.has_available if state.rules.panic_fails_over else own.lists_any):
        return ""
    if _has_listing_spelling(state, name):
        return ""
    for there in failovers.datacenters_for(name):
        if now is not None and there == now.datacenter:
            if now.addresses:
                return there
            continue
        source = state.services.get(remote_name(name, there))
        if source and source.healthy and source.name not in failovers.barren:
            if any(_free_addresses(state, source)):
                return there
            failovers.barren.add(source.name)
    return ""


def _has_listing_spelling(state: State, name: ServiceName) -> bool:
    """True if another spelling of a service's name has listed instances.

    For example, the instances of ``Shop`` keep ``shop`` from failing over. But
    instances do not count if they are blocked from the shared name. Otherwise a token
    that may register only ``Shop`` could prevent the failover of ``shop``.
    """
    services = map(state.services.get, state.claims.spellings_of(name))
    return any(
        not barred_by(one.registration)
        for service in services
        if service is not None and service.lists_any and service.name != name
        for one in service.every()
    )


def _is_free(state: State, source_name: ServiceName, here: Key) -> bool:
    """True if the remote service provides a stand-in at the address ``here``."""
    source = state.services.get(source_name)
    representative = (
        source.shown.get((source_name, here[1], here[2])) if source else None
    )
    is_healthy = representative is not None and representative.status is Status.HEALTHY
    return is_healthy and not _is_ours(state, here)


def _free_addresses(state: State, source: StoredService) -> Iterator[Key]:
    """Yield the addresses at which a remote service has a stand-in."""
    name = plain_name(source.name)
    for (_, host, port), copy in source.shown.items():
        if copy.status is Status.HEALTHY and not _is_ours(state, (name, host, port)):
            yield name, host, port


def _is_ours(state: State, key: Key) -> bool:
    return key in state.slots or key in state.vacated_addresses.entries


def _revise_barren(state: State, changed: dict[ServiceName, list[InstanceKey]]) -> None:
    """Remove the remote services that now have a usable stand-in from ``barren``.

    ``barren`` caches the remote services that have no usable stand-in, because each of
    their healthy addresses is also an address of the local service. Without the cache,
    every change would scan all instances of such a remote service again.
    """
    barren = state.failovers.barren
    for name, keys in changed.items():
        for source in barren.intersection(
            state.failovers.sources.get(name.lower(), ())
        ):
            plain = plain_name(source)
            if any(_is_free(state, source, (plain, key[1], key[2])) for key in keys):
                barren.remove(source)


def _update(
    state: State, failover: Failover, keys: Iterable[InstanceKey], when: When
) -> None:
    """Update a failover's stand-ins after the local or remote ``keys`` have changed."""
    name, addresses = failover.empty.name, failover.addresses
    # For each changed address: whether it had a stand-in before this update.
    had: dict[Key, bool] = {}
    for key in keys:
        if key[0] not in (name, failover.source):
            continue
        here = (name, key[1], key[2])
        was = had.setdefault(here, here in addresses)
        now = _is_free(state, failover.source, here)
        (addresses.add if now else addresses.discard)(here)
        if key[0] == name:
            _announce(state, failover, (here,) if was != now else (), when.index)
        elif len(key) == 4:
            # The key of a copy has a fourth element: the registration's id.
            failover.forget(key[3])
            if was or now:
                state.changes.addresses.append(here)
                state.changes.separate.append((*here, key[3]))
                _touch(state, failover, when.index)


def _switch(state: State, name: ServiceName, there: str, when: When) -> None:
    """Begin a service's failover, end it, or switch it to another datacenter."""
    if (former := state.failovers.entries.pop(name, None)) is not None:
        _announce(state, former, former.addresses, when.index)
        if name not in state.services:
            state.instances.names.remove(name)
            state.instances.removal_index = when.index
    if there:
        since_ms = former.since_ms if former else when.at_ms
        begun = load(state, name, StoredFailover(there, since_ms, when.index))
        _announce(state, begun, begun.addresses, when.index)
        cause = cause_texts.failed_over(there)
    else:
        assert former is not None
        cause = cause_texts.failover_ended(former.datacenter)
    before, after = (FAILED_OVER if one else AT_HOME for one in (former, there))
    line = state.history.note((name, "", 0), ServiceId(""), when, before, after, cause)
    state.events.add(event_log.FAILOVER, name, line)
    if state.rules.misses_in_failover:
        _restart_misses(state, name, line)


def _restart_misses(state: State, name: ServiceName, line: Transition) -> None:
    """Update the outage record of a service that runs only in other datacenters.

    When a failover of such a service ends, the service gets an outage record in the
    state "idle", provided that it has callers or an expected number of instances.
    Lookups that find no instance can then mark the service as down. The next failover
    removes the record, unless an operator has dismissed it.

    The record's address is empty, because no local instance has ended.
    """
    outage = outage_of(state, name)
    is_wanted = name in state.callers.of_service or state.expectation(name)
    if line.after == FAILED_OVER:
        state.setbacks.looks.drop(name)
        if outage and not outage.address and outage.state is not ServiceState.DISMISSED:
            state.outages.drop(name)
    elif outage is None and name not in state.services and is_wanted:
        state.outages.put(name, replace(idle_since(line), address=""))


def _announce(
    state: State, failover: Failover, addresses: Iterable[Key], index: int | None
) -> None:
    """Queue a change for listeners about all stand-ins at these addresses."""
    source = state.services.get(failover.source)
    for key in sorted(addresses):
        state.changes.addresses.append(key)
        for copy in copies_at(source, key) if source else ():
            state.changes.separate.append((*key, copy.registration.service_id))
    _touch(state, failover, index)


def _touch(state: State, failover: Failover, index: int | None) -> None:
    """Mark a failed-over service as changed.

    This drops the cached view of its instances. It also stores ``index`` as the log
    index of the service's last change, unless ``index`` is None.
    """
    for service in (failover.empty, state.services.get(failover.empty.name)):
        if service is not None:
            service.index = service.index if index is None else index
            service.view = None
