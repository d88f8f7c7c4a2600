"""The services that list no instance, and which of them are down (since schema 11).

    up --its last listed instance goes--> idle --a failure, a miss--> down
                                            ^---a day without a miss---/ \\--> dismissed

1. There is one map for each of the states idle, down and dismissed. A service is in at
   most one map, and in none while it lists an instance.
2. A *failure* is an instance that turns unhealthy, or ends without deregistering. A
   *miss* is a caller whose lookups keep finding no instance. A sync's copy that is only
   starting or stopping does not count as a failure. Since schema 12, a drained instance
   never counts as a failure, no matter how it ends, and a service that is allowed to be
   empty is never down.
3. Programs often turn unhealthy while they shut down. Therefore, if the last unhealthy
   instance deregisters and there was no miss, the service goes back from down to idle.
   Since schema 12, that also happens if drained instances remain.
4. A full map drops its oldest record. Each map has its own limit, so that the idle
   records of finished jobs cannot push out an outage or a dismissal.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterator

import msgspec
from msgspec.structs import replace

from registry.model import Instance, ServiceName, Status, Transition
from registry.state.catalog.causes.cause_kinds import (
    BY_SOURCE,
    IN_TRANSITION,
    LOSSES,
    CauseKind,
    kind_of,
)
from registry.state.catalog.groups import Groups
from registry.state.catalog.instances.elections import Election
from registry.state.catalog.outages.declarations import NO_CONTACT, Contact
from registry.state.catalog.outages.outage_kinds import Reason, ServiceState
from registry.state.catalog.records import StoredService, When
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.store import Section, Store, free, of_map
from registry.support.names.addresses import host_port


class Outage(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """A period in which a service lists no instance."""

    state: ServiceState
    # The log position at which the outage began. Commands use it as the outage's id: a
    # command that gives another position has no effect.
    #
    # An operator can also dismiss a name that no service has. The position of that
    # record is 0, and the record ends when a service registers under the name.
    position: int
    since_ms: int
    # Why the instance at ``address`` changed its status or ended.
    cause: str
    address: str
    reason: Reason = Reason.MISSED
    # The log position of the latest empty lookup or failure that renewed the outage.
    renewed_at: int = 0
    was_missed: bool = False


def idle_since(line: Transition) -> Outage:
    """Return the record of a service that has listed nothing since this transition."""
    address = host_port(line.host, line.port)
    return Outage(ServiceState.IDLE, line.position, line.at_ms, line.cause, address)


class Outages(Store):
    """The record of each service that lists no instance, by service name.

    The records in ``down`` are ordered by ``renewed_at``.
    """

    def __init__(self, max_each: int) -> None:
        self._max_each = max_each
        self.down: OrderedDict[ServiceName, Outage] = OrderedDict()
        self._by_state = {
            ServiceState.DOWN: self.down,
            ServiceState.DISMISSED: OrderedDict(),
            ServiceState.IDLE: OrderedDict(),
        }
        self._all: dict[str, Outage] = {}
        self.get = self._all.get
        # Maps a lower-case name to its spellings in ``_all`` that have a capital
        # letter.
        self._by_lower: Groups[str, ServiceName] = Groups()
        # Schema 12: the owner and runbook (the *contact*) from each service's last
        # instance. A contact is removed together with the service's outage record.
        self.contacts: dict[ServiceName, Contact] = {}
        # Since schema 12: the saved election records of services that are down and have
        # no instance. A record becomes active again when its service gets an instance.
        # It is dropped if the service stops being down before that.
        self.elections: dict[ServiceName, Election] = {}

    def items(self) -> Iterator[tuple[ServiceName, Outage]]:
        """Yield all records, in the order in which ``put`` restores them."""
        for records in self._by_state.values():
            yield from records.items()

    def spelled(self, name: str) -> tuple[ServiceName, ...]:
        """Return the stored service names that equal ``name`` in any letter case."""
        lower = ServiceName(name.lower())
        plain = [lower] if lower in self._all else []
        return tuple(sorted([*plain, *self._by_lower.get(lower, ())]))

    def put(self, name: ServiceName, outage: Outage) -> None:
        """Store a record, as the newest of the records that have the same state."""
        if (former := self._all.get(name)) is not None:
            del self._by_state[former.state][name]
        if outage.state is not ServiceState.DOWN:
            self.elections.pop(name, None)
        records = self._by_state[outage.state]
        records[name] = self._all[name] = outage
        if (lower := name.lower()) != name:
            self._by_lower.add(lower, name)
        if len(records) > self._max_each:
            self.drop(next(iter(records)))

    def has(self, name: ServiceName) -> bool:
        """True if the service has a record, whether idle, down or dismissed."""
        return name in self._all

    def drop(self, name: ServiceName) -> None:
        """Remove a record, if there is one."""
        if (former := self._all.pop(name, None)) is not None:
            del self._by_state[former.state][name]
            self.contacts.pop(name, None)
            self.elections.pop(name, None)
            if (lower := name.lower()) != name:
                self._by_lower.remove(lower, name)

    def drop_oldest(self) -> None:
        """Remove the oldest record of the state that has the most records."""
        records = max(self._by_state.values(), key=len)
        self.drop(next(iter(records)))

    def follow(self, service: StoredService, line: Transition) -> None:
        """Update the record of a service after a transition of one of its instances."""
        former = self._all.get(service.name)
        if service.lists_any:
            self.drop(service.name)
        elif outage := _after(line, former, service, is_last=not service.shown):
            self.put(service.name, outage)

    def follow_end(self, service: StoredService, line: Transition) -> None:
        """Update a service's outage record after an undrained instance has ended.

        If that was the last unhealthy instance, and it ended without deregistering, the
        service stays down until it lists an instance again. That holds even if the
        service still has starting or drained instances.
        """
        former, is_last = self._all.get(service.name), False
        if former is not None and former.reason is Reason.FAILING:
            is_lost = kind_of(line.cause) in LOSSES
            is_last = not _has(service, _is_ill if is_lost else _is_undrained)
        if outage := _after(line, former, service, is_last=is_last):
            self.put(service.name, outage)

    def follow_drained(self, service: StoredService, line: Transition) -> None:
        """Update a service's outage record after a change of a drained instance.

        The instance is now drained, or has ended while it was drained. In both cases,
        ``line.cause`` must be the cause of the drain.
        """
        former = self.down.get(service.name)
        if not former or former.reason is not Reason.FAILING or _has(service, _is_ill):
            self.follow(service, line)
        elif former.was_missed:
            said = idle_since(line)
            missed = replace(former, reason=Reason.MISSED, renewed_at=line.position)
            self.put(
                service.name, replace(missed, cause=said.cause, address=said.address)
            )
        else:
            self.put(service.name, replace(idle_since(line), position=former.position))

    def excuse(self, name: ServiceName) -> None:
        """Make a service idle if it is down."""
        if (o := self.down.get(name)) is not None:
            idle = Outage(ServiceState.IDLE, o.position, o.since_ms, o.cause, o.address)
            self.put(name, idle)

    def follow_excused(self, service: StoredService, line: Transition) -> None:
        """Update the record of a service that lists nothing, but is allowed to.

        Such a service is never down. It becomes idle, unless an operator has dismissed
        its outage.
        """
        former, idle = self._all.get(service.name), idle_since(line)
        if former is None or not former.position:
            self.put(service.name, idle)
        elif former.state is not ServiceState.DISMISSED:
            self.put(service.name, replace(idle, position=former.position))

    def reconsider(self, service: StoredService, when: When) -> None:
        """Mark an idle service as down if it has an unhealthy instance."""
        former, ill = self._all.get(service.name), _first_ill(service)
        if former is not None and former.state is ServiceState.IDLE and ill is not None:
            address = host_port(ill.registration.host, ill.registration.port)
            began = (former.position, when.at_ms, ill.cause, address)
            down = Outage(ServiceState.DOWN, *began, Reason.FAILING, when.position)
            self.put(service.name, down)

    def keep_contact(self, name: ServiceName, contact: Contact) -> None:
        """Save a service's owner and runbook when its last instance ends.

        They are saved only if the service has an outage record, and are removed
        together with that record.
        """
        self.contacts.pop(name, None)
        if contact != NO_CONTACT and name in self._all:
            self.contacts[name] = contact

    def oldest(self) -> int:
        """Return the log position of the outage that was renewed longest ago.

        An outage is renewed by a failure, or by lookups that find no instance. Returns
        0 if no service is down.
        """
        return next(iter(self.down.values())).renewed_at if self.down else 0

    def lapse_before(self, position: int, count: int) -> None:
        """Change up to ``count`` services from down to idle, if their outage is old.

        An outage is old if its last failure or empty lookup came before ``position``.
        """
        for _ in range(count):
            if not 0 < self.oldest() < position:
                return
            self.excuse(next(iter(self.down)))

    def popitem(self) -> None:
        """Remove one record, so that ``free`` can empty the store in small steps."""
        self.drop(ServiceName(next(reversed(self._all))))

    def sections(self) -> Iterator[Section]:
        item, contact = tuple[ServiceName, Outage], tuple[ServiceName, Contact]
        yield Section(
            "outages", item, SchemaOf.outages, lambda: [*self.items()], self.put
        )
        yield of_map("contacts", contact, SchemaOf.service_states, self.contacts)

    def discard(self, count: int) -> bool:
        return free(count, self)

    def __len__(self) -> int:
        return len(self._all)


def fails(status: str, cause: str) -> bool:
    """True for an unhealthy instance that is not just starting or ending."""
    return status == Status.UNHEALTHY and kind_of(cause) not in IN_TRANSITION


def _first_ill(service: StoredService) -> Instance | None:
    return next(filter(_is_ill, service.shown.values()), None)


def _is_ill(instance: Instance) -> bool:
    return fails(instance.status, instance.cause)


def _is_undrained(instance: Instance) -> bool:
    return instance.status is not Status.DRAINING


def _has(service: StoredService, test: Callable[[Instance], bool]) -> bool:
    """True if any instance passes ``test``.

    Instances often change one after the other, oldest first or newest first. Searching
    from both ends at once finds a match quickly in either case.
    """
    instances = service.shown.values()
    pairs = zip(instances, reversed(instances), strict=True)
    return any(test(older) or test(newer) for older, newer in pairs)


def _after(
    line: Transition, former: Outage | None, service: StoredService, *, is_last: bool
) -> Outage | None:
    """Compute a service's outage record after the transition ``line``.

    The service must list no instance. Returns None if the record ``former`` stays as it
    is.

    If the service is down because instances are unhealthy (the reason FAILING), its
    record does not change until the last of those instances is gone. The caller passes
    ``is_last=True`` once that has happened. In all other cases, ``is_last`` is ignored.
    """
    new, reason, kind = idle_since(line), None, kind_of(line.cause)
    # When a sync's copy fails to start, its status stays unhealthy and only its cause
    # changes. That counts as a change, too.
    is_change = line.after != line.before or kind in BY_SOURCE
    if not line.after and kind in LOSSES:
        reason = Reason.ENDED
    elif is_change and fails(line.after, line.cause):
        reason = Reason.FAILING
    if former is None or not former.position:
        if reason is None and (other := _first_ill(service)):
            reason, r = Reason.FAILING, other.registration
            new = replace(new, cause=other.cause, address=host_port(r.host, r.port))
    elif former.state is ServiceState.IDLE:
        new = replace(new, position=former.position)
    elif former.state is ServiceState.DISMISSED or former.reason is Reason.ENDED:
        return None
    elif former.reason is Reason.MISSED:
        if reason is None:
            return None
        new = replace(former, cause=new.cause, address=new.address)
    elif not is_last:
        return None
    elif kind is CauseKind.CRASHED:
        new = replace(former, cause=new.cause, address=new.address)
    elif reason is Reason.ENDED or former.was_missed:
        # Keep the cause of the original failure. It tells the operator more than the
        # cause of the removal, such as "unhealthy for too long".
        new, reason = former, reason or Reason.MISSED
    else:
        new = replace(new, position=former.position)
    if reason is None:
        return new
    return replace(
        new, state=ServiceState.DOWN, reason=reason, renewed_at=line.position
    )
