"""Makes an instance its service's leader, and ends its leadership.

``elections`` has the rules.
"""

from msgspec.structs import replace

from registry.model import LockEnd, ServiceId, ServiceName
from registry.state.catalog.causes.cause_texts import lead_ended, lead_taken
from registry.state.catalog.instances.elections import ELECTED, VACANT, Election
from registry.state.catalog.outages import following
from registry.state.catalog.records import When
from registry.state.catalog.state import State
from registry.support.names.addresses import host_port
from registry.support.names.leader_tag import is_leader_tag


def elect(
    state: State, service_id: ServiceId, rights: tuple[str, ...] | None, when: When
) -> None:
    """Record that a registration has been elected as its service's leader.

    ``rights`` are the other services that the leader's token may register; None means
    all services. They decide whether the leader may use the DNS name ``leader.SERVICE``
    if another service had that name first.
    """
    leader = state.leases[service_id].registration
    name, address = leader.name, host_port(leader.host, leader.port)
    elections = state.elections
    hides = name not in elections.entries and elections.may_have_own_tags(name)
    bars = elections.bars_of(leader, rights)
    elected = Election(service_id, address, when.at_ms, bars)
    elections.put(name, elected, when.position)
    if hides:
        _show_own_leader_tags(state, name, when)
    state.show(state.instances.slot_of(leader), when)
    state.relist(when)
    cause = lead_taken(address, service_id, when.position)
    state.history.note((name, "", 0), ServiceId(""), when, VACANT, ELECTED, cause)


def end_lead(state: State, name: ServiceName, end: LockEnd, when: When) -> None:
    """Record that a service's leader no longer leads, and remove its leader tag."""
    election = replace(state.elections.entries[name], end=end, since_ms=when.at_ms)
    lease = state.leases.get(election.service_id)
    leader = lease and lease.registration.name == name and lease.registration
    # Before schema 13, the leader may have changed its address since its election.
    # Record its current address.
    if leader and not state.rules.lead_stays_at_address:
        election = replace(election, address=host_port(leader.host, leader.port))
    state.elections.put(name, election, when.position)
    if leader:
        state.show(state.instances.slot_of(leader), when)
        state.relist(when)
    # A restore has no wall time. So if a restore ends a leadership, no history entry is
    # written.
    if end is not LockEnd.RESTORED:
        cause = lead_ended(election.address, end)
        state.history.note((name, "", 0), ServiceId(""), when, ELECTED, VACANT, cause)
    if name not in state.services:
        following.suspend_election(state, name, when)


def end_election(state: State, name: ServiceName, when: When) -> None:
    """Stop tracking leader elections for a service, unless it has a leader now."""
    if state.elections.is_vacant(name):
        state.elections.drop(name, when.position)
        if state.elections.may_have_own_tags(name):
            _show_own_leader_tags(state, name, when)


def _show_own_leader_tags(state: State, name: ServiceName, when: When) -> None:
    """Refresh the instances that put the leader tag into their own registration.

    Readers see the tag on those instances only while the service has no election.
    """
    service = state.services.get(name)
    for key in list(service.shown) if service else ():
        for slot in state.instances.slots_at(key):
            if any(map(is_leader_tag, state.leases[slot.ids[-1]].registration.tags)):
                state.show(slot, when)
