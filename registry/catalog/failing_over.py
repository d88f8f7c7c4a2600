"""Begins, updates and ends failovers after each command. Pure.

The rules are in ``failovers``.
"""

from collections.abc import Iterable

from registry.catalog import cause_texts, event_log
from registry.catalog.commands import InstanceKey, Key
from registry.catalog.failovers import (
    AT_HOME,
    FAILED_OVER,
    Failover,
    StoredFailover,
    copies_at,
    free_addresses,
)
from registry.catalog.records import When
from registry.catalog.state import State
from registry.model import ServiceId, ServiceName, Status
from registry.remote_names import is_remote, plain_name, remote_name

# How much the lists of changes of a state held before a command.
Marks = tuple[int, int, int]


def marks_of(state: State) -> Marks:
    """Return what ``follow`` needs to tell the changes of the next command."""
    return (
        len(state.changed),
        len(state.changed_separately),
        len(state.changed_policies),
    )


def follow(state: State, marks: Marks, when: When) -> None:
    """Make the failovers fit what a command has changed."""
    failovers = state.failovers
    changed: dict[ServiceName, list[InstanceKey]] = {}
    for key in (*state.changed[marks[0] :], *state.changed_separately[marks[1] :]):
        changed.setdefault(plain_name(key[0]), []).append(key)
    policies = state.changed_policies[marks[2] :]
    if not (changed or policies or failovers.is_relinked):
        return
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
                _announce(state, former, former.addresses, when)
        there = _datacenter_for(state, name, former)
        if there != (former.datacenter if former else ""):
            _switch(state, name, there, when)


def load(state: State, name: ServiceName, stored: StoredFailover) -> Failover:
    """Add a failover, and derive its stand-ins. No listener is told."""
    failover = state.failovers.entries[name] = Failover(name, stored)
    own, source = state.services.get(name), state.services.get(failover.source)
    if source is None:
        raise ValueError("a snapshot holds a failover without its copies")
    failover.addresses.update(free_addresses(source, own))
    if own is None:
        state.names.add(name)
    return failover


def _datacenter_for(state: State, name: ServiceName, now: Failover | None) -> str:
    """Return where a service must fail over to; empty: nowhere."""
    services = state.services
    for spelling in (name, *state.claims.spellings_of(name)):
        if (listing := services.get(spelling)) is not None and listing.lists_any:
            return ""
    for there in state.failovers.datacenters_for(name):
        if now is not None and there == now.datacenter:
            if now.addresses:
                return there
        elif (source := services.get(remote_name(name, there))) and source.healthy:
            own = services.get(name)
            is_larger = source.healthy > (len(own.shown) if own else 0)
            if is_larger or any(free_addresses(source, own)):
                return there
    return ""


def _update(
    state: State, failover: Failover, keys: Iterable[InstanceKey], when: When
) -> None:
    """Follow changes of the service's own instances, and of the copies."""
    name, source = failover.empty.name, state.services.get(failover.source)
    # Each address, and whether it has been or is that of a stand-in.
    is_concerned: dict[Key, bool] = {}
    for key in keys:
        if key[0] not in (name, failover.source):
            continue
        here = (name, key[1], key[2])
        if here not in is_concerned:
            speaker = source.shown.get((source.name, *here[1:])) if source else None
            is_healthy = speaker is not None and speaker.status is Status.HEALTHY
            was, now = (
                here in failover.addresses,
                is_healthy and here not in state.slots,
            )
            (failover.addresses.add if now else failover.addresses.discard)(here)
            is_concerned[here] = was or now
            if was != now:
                _announce(state, failover, (here,), when)
            elif now:
                state.changed.append(here)
        if not is_remote(key[0]) or is_concerned[here]:
            _touch(state, failover, when)
        if is_remote(key[0]) and len(key) == 4:
            failover.forget(key[3])
            if is_concerned[here]:
                state.changed_separately.append((*here, key[3]))


def _switch(state: State, name: ServiceName, there: str, when: When) -> None:
    """End the failover of a service, begin one, or both."""
    if (former := state.failovers.entries.pop(name, None)) is not None:
        _announce(state, former, former.addresses, when)
        if name not in state.services:
            state.names.remove(name)
            state.removal_index = when.index
    if there:
        since_ms = former.since_ms if former else when.at_ms
        begun = load(state, name, StoredFailover(there, since_ms, when.index))
        _announce(state, begun, begun.addresses, when)
        cause = cause_texts.failed_over(there)
    else:
        assert former is not None
        cause = cause_texts.failover_ended(former.datacenter)
    before, after = (FAILED_OVER if one else AT_HOME for one in (former, there))
    line = state.history.note((name, "", 0), ServiceId(""), when, before, after, cause)
    state.events.add(event_log.FAILOVER, name, line)


def _announce(
    state: State, failover: Failover, addresses: Iterable[Key], when: When
) -> None:
    """Have the listeners told that all stand-ins at some addresses have changed."""
    source = state.services.get(failover.source)
    for key in sorted(addresses):
        state.changed.append(key)
        for copy in copies_at(source, key) if source else ():
            state.changed_separately.append((*key, copy.registration.service_id))
    _touch(state, failover, when)


def _touch(state: State, failover: Failover, when: When) -> None:
    for service in (failover.empty, state.services.get(failover.empty.name)):
        if service is not None:
            service.index, service.view = when.index, None
