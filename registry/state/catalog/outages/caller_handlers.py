"""Handlers of the commands about callers and outages."""

from msgspec.structs import replace

from registry.model import ServiceName
from registry.state.catalog.commands import Dismiss, NoteCallers
from registry.state.catalog.instances import leads
from registry.state.catalog.outages.callers import Pulse
from registry.state.catalog.outages.outage_kinds import ServiceState
from registry.state.catalog.outages.outages import Outage, idle_since
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.records import POSITION_BITS, When
from registry.state.catalog.state import State
from registry.state.catalog.stores import Stores
from registry.support.names.addresses import host_port
from registry.support.names.remote_names import is_remote


def note_callers(state: State, position: int, command: NoteCallers) -> Outcome:
    """Store the lookups that a replica has seen.

    Services for which callers keep getting no instance are marked as down.
    """
    callers, replica = state.callers, command.replica
    pulse = callers.pulses.get(replica)
    if command.expected != (pulse.position if pulse else 0):
        return Outcome(Code.STALE_GENERATION)
    for key in command.dropped:
        callers.drop(key)
    for dependency in command.dependencies:
        callers.note(dependency, position)
    if replica in callers.steady:
        seen_ms = command.steady_ms or callers.pulses[replica].seen_ms
        callers.pulses[replica] = Pulse(position, seen_ms)
    for name, index in command.missed:
        if (outage := missed_outage(state, name, index)) is not None:
            miss(state, name, outage, When(position, command.at_ms))
    return Outcome(Code.OK)


def miss(state: State, name: ServiceName, outage: Outage, when: When) -> None:
    """Mark a service as down, or renew its outage, because callers get no instance."""
    if outage.state is ServiceState.IDLE:
        outage = replace(outage, since_ms=when.at_ms)
    down = replace(
        outage, state=ServiceState.DOWN, renewed_at=when.position, was_missed=True
    )
    state.outages.put(name, down)
    state.setbacks.looks.drop(name)


def dismiss(state: State, position: int, command: Dismiss) -> Outcome:
    """Dismiss a service's problem, so that it is no longer shown.

    Usually the problem is an outage, or a name that no service has. It then stays
    dismissed until the service lists an instance.

    The command also clears the service's recent failures and lost instances. That works
    even while the service lists instances.

    It can also dismiss the warning that a service has no leader. It does that instead
    if the service has no outage record and ``command.expected`` is 0.
    """
    name = command.name
    if is_remote(name):
        return Outcome(Code.STALE_GENERATION)
    outage = state.outages.get(name)
    if outage is None and 0 < state.setbacks.last_failure(name) <= command.expected:
        state.setbacks.dismiss(name)
        return Outcome(Code.OK)
    if outage is None and not command.expected and state.elections.is_vacant(name):
        leads.end_election(state, name, When(position, command.at_ms))
        return Outcome(Code.OK)
    if outage is None and name not in state.services:
        outage = Outage(ServiceState.DISMISSED, 0, command.at_ms, "", "")
    if outage is None or outage.position != command.expected:
        return Outcome(Code.STALE_GENERATION)
    state.outages.put(name, replace(outage, state=ServiceState.DISMISSED))
    state.setbacks.dismiss(name)
    return Outcome(Code.OK)


def outage_of(state: Stores, name: str) -> Outage | None:
    """Return a service's outage record; None if it lists an instance or is unknown.

    A service has no stored record if it has listed nothing since before schema 11, or
    if the record was dropped. A record is then derived from the service's history or
    from one of its instances.
    """
    service = state.instances.service(name)
    if service is not None and service.lists_any:
        return None
    if (outage := state.outages.get(name)) is not None:
        return outage
    if service is not None:
        one = next(iter(service.shown.values()))
        address = host_port(one.registration.host, one.registration.port)
        # The log position at which this outage began is not known. Use that of the
        # service's last change, because the service may have listed an instance until
        # then.
        position = service.index << POSITION_BITS
        return Outage(ServiceState.IDLE, position, one.since_ms, one.cause, address)
    ends = (line for line in reversed(state.history.of(name)) if not line.after)
    return next(map(idle_since, ends), None)


def missed_outage(state: Stores, name: str, index: int) -> Outage | None:
    """Return a service's outage record, if a lookup that found nothing counts for it.

    Enough such lookups mark the service as down. ``index`` is the log index at the time
    of the lookup.

    Returns None if there is no outage, or if the lookup was made before the outage
    began. Also returns None if the outage is dismissed, or if the service may be empty,
    is failed over or is remote.
    """
    outage = outage_of(state, name)
    if outage is None or outage.state is ServiceState.DISMISSED:
        return None
    if state.may_be_empty(name) or name in state.failovers.entries or is_remote(name):
        return None
    return outage if index >= outage.position >> POSITION_BITS else None


def counts_in_failover(state: Stores, name: str) -> bool:
    """True if a service is failed over, and lookups that find nothing still count.

    They count if the service has an outage record that no operator has dismissed.
    Enough of them show that the failover does not serve all callers.
    """
    if name not in state.failovers.entries or not state.rules.misses_in_failover:
        return False
    outage = outage_of(state, name)
    return outage is not None and outage.state is not ServiceState.DISMISSED


HANDLERS = {NoteCallers: note_callers, Dismiss: dismiss}
