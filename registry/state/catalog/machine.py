"""The catalog's Raft state machine. The same log always gives the same state (I1).

    bytes -> decoding -> handlers (what each command does) -> state -> views (readers)
          -> new_instances (most registrations, as a batch) --^

The catalog may only be used on the event loop. No other task may run between a log
entry's first command and the call of ``applied``, because readers would see a
half-applied entry.
"""

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from registry.model import MARK, LockEnd, ServiceName, Status
from registry.state.catalog import handlers, outcomes, past
from registry.state.catalog.commands import (
    AnyCommand,
    InstanceKey,
    Key,
    NoteTraffic,
    NoteVersions,
    Opinion,
    Outcomes,
    Register,
    Renew,
    Suspect,
    decode,
)
from registry.state.catalog.event_log import CatalogEvent, EventLog
from registry.state.catalog.failovers import failing_over
from registry.state.catalog.instances import leads
from registry.state.catalog.instances.new_instances import is_register, register_new
from registry.state.catalog.limits import LIMITS, Limits
from registry.state.catalog.outages import caller_handlers, state_handlers
from registry.state.catalog.outages.setbacks import InstanceFailure
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.records import POSITION_BITS, When
from registry.state.catalog.rules import rules_of
from registry.state.catalog.snapshots import snapshot
from registry.state.catalog.state import State
from registry.state.catalog.stores import STORES
from registry.state.catalog.syncs import sync_handlers
from registry.state.catalog.tokens.entries import TokenEntry
from registry.state.catalog.views import Catalog

# After a restore, the old state is freed in steps. Each applied log entry frees this
# many items of the old state, which takes a fraction of a millisecond.
_FREED_AT_ONCE = 500
# At most this many replaced states may wait to be freed in steps. They pile up if
# snapshots arrive faster than log entries. Beyond this limit, the oldest is freed at
# once.
_MAX_REPLACED = 2

Handler = Callable[[State, int, Any], Outcome]


def _of_store(name: str, handle: Callable[..., Outcome]) -> Handler:
    return lambda state, position, sent: handle(getattr(state, name), position, sent)


# Register is not in this table, because its handler also needs the command's size.
_HANDLERS: dict[type, Handler] = {
    command: _of_store(name, handle)
    for name, store in STORES.items()
    for command, handle in store.HANDLERS.items()
}
for _module in (handlers, sync_handlers, caller_handlers, state_handlers, past):
    _HANDLERS |= _module.HANDLERS


class Listener(ABC):
    """Is notified of catalog changes, on every replica and also during log replay.

        within an entry      renewed, suspected, opined, heard, counted,
                             versions_counted
        after an entry       policy_changed, vacated_changed, changed,
                             instances_changed, outputs_changed, instances_failed,
                             tokens_changed, applied
        after a snapshot     restored

    1. These calls announce every change that a reader can see. Only changes to the
       following are not announced: the time of the last heartbeat; the response bodies
       of checks; the reports and reserved names of syncs; callers; outages;
       ``setbacks``; expectations; the last use of tokens; and the flags of the token
       store.
    2. A listener may read the catalog but never another listener, so the order of
       ``CatalogMachine.listeners`` does not matter. But during the calls listed as
       "within an entry", it must not even read the catalog.
    3. The calls run on the event loop. A listener must not raise, and must not change
       the catalog or the arguments. It should only record the change and return, and do
       any real work later.

    A subclass must implement ``restored``. All other methods are optional.
    """

    @abstractmethod
    def restored(self) -> None:
        """A snapshot has replaced the catalog. The differences are not announced."""

    def policy_changed(self, name: ServiceName) -> None:
        """This service's policy was set or removed. The service need not exist."""
        return

    def vacated_changed(self, name: ServiceName) -> None:
        """A remote instance has changed at an address that this service must avoid.

        If a service's instance was lost, or ended while drained, its address is called
        *vacated*. The service's failovers avoid remote instances at that address.

        This method is called only for services whose policy has a failover. For those
        services, ``changed`` is also called when an address becomes vacated or stops
        being vacated.
        """
        return

    def changed(self, keys: list[Key]) -> None:
        """Instances at these addresses were added, changed or removed.

        An address may occur several times. The list includes the instances of a service
        with a new policy, and those that were listed or delisted because their service
        entered or left panic mode. It also has the addresses of remote services, and of
        remote instances that are listed during a failover; see ``failovers``.
        """
        return

    def instances_changed(self, keys: list[InstanceKey]) -> None:
        """The instances with these keys were added, changed or removed.

        This is the alternative to ``changed`` for a listener that tracks single
        instances. ``keys`` has all the addresses that ``changed`` gets. It also has the
        keys of changed machine records, and of changed instances that are identified by
        their id (``SeparateKey``). So if several instances share an address, the
        listener need not examine them all. A key may belong to an instance that does
        not exist.
        """
        return

    def outputs_changed(self, keys: list[InstanceKey]) -> None:
        """Passing checks of these instances or machines have a new output text.

        The service's index does not change, and no other call announces the new output.
        """
        return

    def instances_failed(self, failures: list[InstanceFailure]) -> None:
        """These instances have crashed or failed, by the rules of ``setbacks``."""
        return

    def tokens_changed(self, entries: list[TokenEntry]) -> None:
        """These stored tokens were added, changed or removed."""
        return

    def applied(self, index: int, events: list[CatalogEvent]) -> None:
        """The log entry at ``index`` was applied, and caused ``events``, if any."""
        return

    def renewed(self, command: Renew) -> None:
        """Heartbeats or passed checks have arrived, to renew some leases.

        The command may also contain ids that the catalog does not know.
        """
        return

    def suspected(self, position: int, command: Suspect) -> None:
        """The leader asks the other replicas to probe instances with failing checks."""
        return

    def opined(self, position: int, command: Opinion) -> None:
        """A replica has sent the results of the probes that the leader asked for."""
        return

    def heard(self, position: int, command: Outcomes) -> None:
        """A replica has reported the outcomes of calls, for the circuit breakers."""
        return

    def counted(self, command: NoteTraffic) -> None:
        """A replica has counted the reported calls of each caller."""
        return

    def versions_counted(self, command: NoteVersions) -> None:
        """A replica has counted the reported calls of each version and instance."""
        return


class CatalogMachine:
    """Applies commands to the catalog, and saves and restores it.

    ``catalog`` is the read side. ``restore`` replaces neither that object nor the
    ``listeners``.
    """

    def __init__(self, limits: Limits = LIMITS) -> None:
        self.listeners = ()
        self._state = State(limits)
        self._replaced: deque[State] = deque()
        # The services that were in panic mode after the last entry. In panic mode, all
        # healthy instances are ejected, so they are listed anyway.
        self._panicking: set[ServiceName] = set()
        self.catalog = Catalog(self._state)

    @property
    def listeners(self) -> tuple[Listener, ...]:
        """The listeners that are notified of the catalog's changes."""
        return self._listeners

    @listeners.setter
    def listeners(self, listeners: tuple[Listener, ...]) -> None:
        self._listeners = listeners
        # For each frequently called method, keep only the listeners that override it.
        # Calling a dozen listeners that do nothing would cost a microsecond per log
        # entry.
        self._on_renewed = _overriding(Listener.renewed, listeners)
        self._on_changed = _overriding(Listener.changed, listeners)
        self._on_instances = _overriding(Listener.instances_changed, listeners)
        self._on_outputs = _overriding(Listener.outputs_changed, listeners)
        self._on_applied = _overriding(Listener.applied, listeners)

    def listen(self, listener: Listener) -> None:
        """Add a listener, which is notified of every change from now on."""
        self.listeners += (listener,)

    @property
    def state(self) -> State:
        """The state itself. Only tests read it, to check the invariants."""
        return self._state

    @property
    def events(self) -> EventLog:
        """The events not yet confirmed as shipped to a durable log. Read-only."""
        return self._state.events

    def log_registrations(self, *, is_on: bool) -> None:
        """Set whether this replica creates events for registrations, to log them."""
        self._state.events.logs_registrations = is_on

    def apply_all(
        self, position: int, commands: list[bytes], answered: list[bytes]
    ) -> None:
        """Apply the remaining commands of an entry; append outcomes to ``answered``.

        ``answered`` holds the outcomes of the commands that are already applied.
        ``position`` is the log position of the entry's first command. This method
        raises the same exceptions as ``apply``. The command that failed is then the
        first one without an outcome.
        """
        while (place := len(answered)) < len(commands):
            if is_register(commands[place]):
                answered += register_new(self._state, position, commands, place)
                if (place := len(answered)) == len(commands):
                    return
            answered.append(self.apply(position + place, commands[place]))

    def apply(self, position: int, command: bytes) -> bytes:
        """Apply one encoded command, and return its encoded outcome.

        Raises UnknownCommandError if the command is from a newer version. Any other
        exception is deterministic: every replica raises it for the same command.
        """
        decoded, state = decode(command), self._state
        marks = failing_over.marks_of(state) if state.failovers.records else None
        handle = _HANDLERS.get(type(decoded))
        if handle is not None:
            outcome = handle(state, position, decoded)
            if type(decoded) is Renew:
                for listener in self._on_renewed:
                    listener.renewed(decoded)
        elif isinstance(decoded, Register):
            outcome = handlers.register(state, position, decoded, len(command))
        else:
            self._pass_on(position, decoded)
            outcome = Outcome(Code.OK)
        if state.unlistings.due:
            state.relist(When(position, decoded.at_ms))
        if marks is not None:
            failing_over.follow(state, marks, When(position, decoded.at_ms))
        return outcomes.encode(outcome)

    def _pass_on(self, position: int, command: AnyCommand) -> None:
        for listener in self.listeners:
            match command:
                case Suspect():
                    listener.suspected(position, command)
                case Opinion():
                    listener.opined(position, command)
                case Outcomes():
                    listener.heard(position, command)
                case NoteTraffic():
                    listener.counted(command)
                case NoteVersions():
                    listener.versions_counted(command)

    def applied(self, index: int) -> None:
        """Note that the entry at ``index`` is fully applied; advance the index."""
        state, changes = self._state, self._state.changes
        state.index = index
        if state.claims.changed:
            failing_over.follow_claims(state)
        if changes.policies:
            for name in changes.policies:
                for listener in self.listeners:
                    listener.policy_changed(name)
            changes.policies = []
        if state.vacated_addresses.changed or state.failovers.records:
            self._announce_vacated()
        if keys := changes.addresses:
            if self._panicking or state.breakers:
                for key in self._changed_by_panic(keys):
                    for slot in state.instances.slots_at(key):
                        changes.announce(slot)
            changes.addresses = []
            for listener in self._on_changed:
                listener.changed(keys)
        if keys or changes.separate:
            each: list[InstanceKey] = [*keys, *changes.separate]
            changes.separate.clear()
            for listener in self._on_instances:
                listener.instances_changed(each)
        if changes.outputs:
            each, changes.outputs = changes.outputs, []
            for listener in self._on_outputs:
                listener.outputs_changed(each)
        if failures := state.setbacks.fresh:
            state.setbacks.fresh = []
            for listener in self.listeners:
                listener.instances_failed(failures)
        if entries := state.tokens.changed:
            state.tokens.changed = []
            for listener in self.listeners:
                listener.tokens_changed(entries)
        events, state.events.fresh = state.events.fresh, []
        for listener in self._on_applied:
            listener.applied(index, events)
        if self._replaced:
            self.free_some()

    def _announce_vacated(self) -> None:
        state, vacated = self._state, self._state.vacated_addresses
        if not (vacated.entries or vacated.changed):
            return
        remote = {key[1:] for key in state.changes.addresses if MARK in key[0]}
        names = {name for at in remote for name in vacated.services_at.get(at, ())}
        for name, host, port in vacated.changed:
            if state.policies.in_force(name).failover:
                state.changes.addresses.append((name, host, port))
                others = self.catalog.remote_failovers(name)
                is_shared = any((one.name, host, port) in one.shown for one in others)
                if is_shared or (host, port) in remote:
                    names.add(name)
        vacated.changed.clear()
        for name in sorted(names):
            if state.policies.in_force(name).failover:
                for listener in self.listeners:
                    listener.vacated_changed(name)

    def free_some(self) -> bool:
        """Free a part of the old states that restoring snapshots has left behind.

        Returns True if more is left to free.
        """
        if self._replaced and self._replaced[0].discard(_FREED_AT_ONCE):
            self._replaced.popleft()
        return bool(self._replaced)

    def _changed_by_panic(self, keys: list[Key]) -> list[Key]:
        """Return the ejected instances of services that entered or left panic mode."""
        found: list[Key] = []
        for name in {key[0]: None for key in keys}:
            if self.catalog.is_panic(name) == (name in self._panicking):
                continue
            self._panicking ^= {name}
            if (service := self._state.services.get(name)) is not None:
                found += [
                    key
                    for key, instance in service.shown.items()
                    if instance.status is Status.HEALTHY and instance.is_ejected
                ]
        return found

    def agreed(self, schema: int) -> None:
        """Follow the rules of a schema from the next command on."""
        self.catalog.rules = self._state.rules = rules_of(schema)

    def snapshot(self) -> Iterable[bytes]:
        """Copy the state now. The chunks may be encoded later, in any thread."""
        return snapshot.write(self._state)

    def restore(self, chunks: Iterator[bytes]) -> Iterator[None]:
        """Load a snapshot in steps. The last step replaces the current state.

        Raises ValueError if the chunks are not a complete snapshot that this version
        can read.
        """
        reader = snapshot.Reader(self._state.limits)
        for chunk in chunks:
            reader.take(chunk)
            yield
        self._adopt(reader.finish())

    def _adopt(self, restored: State) -> None:
        # The restored state may have the rules of an older schema than the one that the
        # cluster has agreed on. ``agreed`` sets the rules again later, but the
        # listeners read the catalog before that. So in that case, keep the current
        # rules.
        if restored.rules.schema < self._state.rules.schema:
            restored.rules = self._state.rules
        restored.events.logs_registrations = self._state.events.logs_registrations
        self._replaced.append(self._state)
        if len(self._replaced) > _MAX_REPLACED:
            # Free the oldest replaced state at once: a short stall is better than
            # running out of memory.
            self._replaced.popleft()
        self._state = restored
        self.catalog.adopt(restored)
        with_breakers = {key[0] for key in restored.breakers}
        self._panicking = set(filter(self.catalog.is_panic, with_breakers))
        for listener in self.listeners:
            listener.restored()

    def begin_cluster_at(self, index: int, saved_ms: int = 0) -> None:
        """Make this state the beginning of a new cluster.

        Every service counts as changed at ``index``. Clients of the former cluster may
        have seen changes that the restore has lost, so their blocking queries must
        return. ``saved_ms`` is the time of the backup, if the state comes from one.
        """
        state = self._state
        state.index = state.instances.removal_index = index
        state.tokens.begin_cluster_at(index << POSITION_BITS, saved_ms)
        # Forget the backup times. Otherwise a cluster that was restored for another
        # purpose, such as staging, would be expected to have a backup job.
        if saved_ms:
            state.backups.saved_ms.clear()
        empty = [failover.empty for failover in state.failovers.entries.values()]
        for service in (*state.services.values(), *empty):
            service.index = index
            service.view = None
        for name, election in list(state.elections.entries.items()):
            if election.end is None:
                leads.end_lead(
                    state, name, LockEnd.RESTORED, When(index << POSITION_BITS, 0)
                )


def _overriding(
    method: Callable[..., None], listeners: Iterable[Listener]
) -> list[Listener]:
    name = method.__name__
    return [each for each in listeners if getattr(type(each), name) is not method]
