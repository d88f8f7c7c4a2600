"""Handlers of three commands that affect the states of services (since schema 12).

``Expect`` sets how many instances a service should have. ``NoteLooks`` counts lookups
that found no instance. ``Lapse`` removes expired records, such as those of past
failures.
"""

from msgspec import UNSET
from msgspec.structs import replace

from registry.state.catalog.commands import Expect, Lapse, NoteLooks
from registry.state.catalog.expiring import Retention
from registry.state.catalog.outages.caller_handlers import (
    counts_in_failover,
    miss,
    missed_outage,
)
from registry.state.catalog.outages.declarations import Expectation
from registry.state.catalog.outages.setbacks import LOOKS_OF_A_MISS, Looks
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.records import POSITION_BITS, When
from registry.state.catalog.state import State
from registry.support.names.remote_names import is_remote

# The most records that one ``Lapse`` command removes from each map. Removing that many
# takes a millisecond or two.
EXPIRED_AT_ONCE = 500


def expect(state: State, position: int, command: Expect) -> Outcome:
    """Set or remove an operator's expectation. The service need not exist."""
    name, declared = command.name, state.expectations.by_operator
    if is_remote(name):
        return Outcome(Code.UNKNOWN_SERVICE_ID)
    present = declared[name].instances if name in declared else None
    # Compare-and-set: if ``command.was`` is given, the stored number of instances must
    # equal it. The command is also accepted if the stored number already equals the new
    # one, so that the retry of an applied command succeeds.
    if command.was is not UNSET and present not in (command.was, command.instances):
        return Outcome(Code.EXPECTATION_CHANGED)
    may_have_been_empty = state.may_be_empty(name)
    most = state.limits_for(command.uses_reserve).expectations
    if command.instances is None:
        if declared.pop(name, None) is None:
            return Outcome(Code.UNCHANGED)
    elif name in declared or len(declared) < most:
        declared[name] = Expectation(command.instances, True, position)
    else:
        return Outcome(Code.TOO_MANY_EXPECTATIONS)
    if state.may_be_empty(name):
        state.outages.excuse(name)
        state.setbacks.dismiss(name)
        state.setbacks.looks.drop(name)
    elif may_have_been_empty and (service := state.services.get(name)):
        state.outages.reconsider(service, When(position, command.at_ms))
    return Outcome(Code.OK)


def note_looks(state: State, position: int, command: NoteLooks) -> Outcome:
    """Count lookups that found no instance. Enough of them mark a service as down."""
    looks = state.setbacks.looks
    for name, index in command.looks:
        outage = missed_outage(state, name, index)
        former = looks.get(name) or Looks(0, 0, command.at_ms)
        counts = outage is not None or counts_in_failover(state, name)
        # Skip a lookup that was made before the previous one had been counted. That
        # way, lookups that several replicas answered at the same time count as one.
        if not counts or index < former.position >> POSITION_BITS:
            continue
        if outage is None or former.count + 1 < LOOKS_OF_A_MISS:
            looks.put(name, replace(former, position=position, count=former.count + 1))
        else:
            miss(state, name, outage, When(position, former.since_ms))
    return Outcome(Code.OK)


def lapse(state: State, position: int, command: Lapse) -> Outcome:
    """Remove expired records: those written before the position ``command.before``.

    One command handles only the records whose retention is ``command.term_seconds``,
    and at most ``EXPIRED_AT_ONCE`` of each map.
    """
    term, relapses = Retention(command.term_seconds), state.setbacks.relapses
    for records in state.expiring():
        for name, record in records.take_before(term, command.before, EXPIRED_AT_ONCE):
            # Keep the record of repeated outages while the service is still down. A
            # crash loop then counts as one series, even if the delay between restarts
            # grows longer than the record's retention.
            if records is relapses and name in state.outages.down:
                relapses.put(name, replace(record, is_held=True))
    return Outcome(Code.OK)


HANDLERS = {NoteLooks: note_looks, Expect: expect, Lapse: lapse}
