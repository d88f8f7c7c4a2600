"""The state machine for locks. The same log always gives the same state.

    free --take--> held --release, or no renewal for a TTL--> free
                    |
                    +--broken, or its instance is not listed--> delayed --> free

A lock is stored as a session whose id is the lock's name. The log position at which it
was granted is its fence (fencing token). Locks have a separate store from the keys, so
Consul's API cannot reach them.

K1  A lock gets a new holder only after its holder has released it, or a full TTL after
    the holder's last renewal. A lock that was taken from its holder is therefore
    "delayed" (unavailable) for the rest of the TTL.
K2  Fences only grow, even across a restore, because log positions do.
"""

from collections.abc import Callable

from msgspec.structs import replace

from registry.model import LockEnd
from registry.state.catalog import outcomes
from registry.state.catalog.instances import leads
from registry.state.catalog.limits import with_reserve
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.records import POSITION_BITS, When
from registry.state.catalog.state import State
from registry.state.catalog.views import Catalog
from registry.state.keys import sessions
from registry.state.keys.limits import KEY_LIMITS
from registry.state.keys.machine import KeysMachine
from registry.state.keys.records import LockDelay, Session
from registry.state.keys.store import Store
from registry.state.locks.commands import (
    BreakLock,
    ExpireLocks,
    ReleaseLock,
    RenewLock,
    TakeLock,
    decode,
)
from registry.state.locks.limits import (
    ELECTION_PREFIX,
    MAX_LOCKS,
    MAX_TTL_S,
    elected_service,
)

# After a restore, no lock can be taken for a while. That waiting time is stored as one
# ``LockDelay`` with this id, which applies to all locks. No real lock has this name.
EVERY_LOCK = "*"


class LocksMachine(KeysMachine):
    """Applies the commands that take, renew, release, break and expire locks.

    A service elects its leader with a lock. When such a lock is granted or ends, this
    class also updates the service's leader in the catalog.
    """

    def __init__(self, catalog: Catalog, state: Callable[[], State]) -> None:
        super().__init__(KEY_LIMITS)
        self.max_locks = MAX_LOCKS
        self.max_ttl_s = MAX_TTL_S
        self._catalog = catalog
        self._state = state
        # Called while a log entry is applied, whenever a lock is granted or ends. The
        # second argument is None for a grant, and the cause for an end.
        self.observe: Callable[[Session, LockEnd | None, When], None] = lambda *_: None

    def delay_of(self, name: str) -> LockDelay | None:
        """Return the delay that keeps a lock from being granted, if there is one."""
        return self.store.delays.get(EVERY_LOCK) or self.store.delays.get(name)

    def obstacle(self, command: TakeLock) -> Code | None:
        """Return the code with which a ``TakeLock`` would be refused now, or None."""
        store, name, terms = self.store, command.session_id, command.terms
        if (held := store.sessions.get(name)) and held.terms.owner == terms.owner:
            is_same = (held.terms.lasts_s, held.terms.ties) == (
                terms.lasts_s,
                terms.ties,
            )
            return None if is_same else Code.SESSION_ID_TAKEN
        if not all(self._catalog.lists(t.listed_in, t.service_id) for t in terms.ties):
            return Code.NOT_LISTED
        if held is not None:
            return Code.KEY_LOCKED
        if self.delay_of(name) is not None:
            return Code.LOCK_DELAYED
        uses_reserve = command.uses_reserve and self._catalog.rules.reserves
        most = with_reserve(self.max_locks, uses_reserve)
        is_full = len(store.sessions) + len(store.delays) >= most
        return Code.TOO_MANY_SESSIONS if is_full and not terms.ties else None

    def apply(self, position: int, encoded: bytes) -> bytes:
        match command := decode(encoded):
            case RenewLock():
                code = sessions.renew(self.store, position, command)
            case TakeLock():
                code = self.obstacle(command) or self._take(position, command)
            case ReleaseLock():
                code = self._release(When(position, command.at_ms), command)
            case BreakLock():
                code = self._break(When(position, command.at_ms), command)
            case ExpireLocks():
                code = self._expire(When(position, command.at_ms), command)
        return outcomes.encode(Outcome(code))

    def end_moved_leads(self) -> None:
        """End the leadership of elected instances whose address has changed.

        This takes the lock of the service's election away from each such instance.
        """
        moved = self._state().elections.moved
        while moved:
            service, when = moved.pop()
            if held := self.store.sessions.get(ELECTION_PREFIX + service):
                self._end(held, LockEnd.NOT_LISTED, when)

    def begin_cluster_at(self, position: int) -> None:
        """End all locks after a restore, and block new ones for the longest TTL.

        The former cluster may have granted any lock after the snapshot was taken. The
        waiting time lets all those grants expire.

        The waiting time is recorded as starting at log position 0, which the Raft
        leader reads as "the time at which I started". This matters when an upgrade
        turns locks on in a cluster that was restored long ago: that cluster does not
        wait again.
        """
        self.store = store = Store(self.store.limits)
        every = (EVERY_LOCK,)
        store.load_delay(
            LockDelay(EVERY_LOCK, 0, self.max_ttl_s, every, cause=LockEnd.RESTORED)
        )
        store.sessions_changed_at = position
        store.changed_sessions.append(EVERY_LOCK)

    def _take(self, position: int, command: TakeLock) -> Code:
        store, name, terms = self.store, command.session_id, command.terms
        if name in store.sessions:
            renewal = RenewLock(session_id=name, client=terms.owner)
            return sessions.renew(store, position, renewal)
        when = When(position, command.at_ms)
        store.open(Session(name, terms, position, position, command.at_ms))
        self.observe(store.sessions[name], None, when)
        for tie in terms.ties:
            leads.elect(self._state(), tie.service_id, command.rights, when)
        return Code.OK

    def _release(self, when: When, command: ReleaseLock) -> Code:
        """Release a lock at the request of its holder.

        This also works for a former holder that has lost the lock because its instance
        was no longer listed. Such a lock is unavailable for the rest of its TTL, but
        the release makes it available at once.
        """
        held = self.store.sessions.get(command.name)
        if held is not None and held.terms.owner == command.owner:
            self._end(held, LockEnd.RELEASED, when)
            return Code.OK
        delay = self.store.delays.get(command.name)
        if delay is None or LockEnd(delay.cause) is not LockEnd.NOT_LISTED:
            return Code.NOT_HELD
        if delay.former is None or delay.former.terms.owner != command.owner:
            return Code.NOT_HELD
        self._end_delay(command.name, when)
        return Code.OK

    def _break(self, when: When, command: BreakLock) -> Code:
        """Take a lock from its holder. The lock is unavailable until its TTL ends.

        The holder may have lost the lock already, because its instance is no longer
        listed. It could then still release the lock, to make it available before the
        TTL ends. Breaking the lock prevents that.
        """
        store, name = self.store, command.name
        held = store.sessions.get(name)
        if held is not None and held.created_at == command.fence:
            self._end(held, LockEnd.BROKEN, when)
            return Code.OK
        delay = store.delays.get(name)
        if not (delay and delay.former and delay.former.created_at == command.fence):
            return Code.NOT_HELD
        if LockEnd(delay.cause) is LockEnd.BROKEN:
            return Code.UNCHANGED
        store.delays[name] = replace(delay, cause=LockEnd.BROKEN)
        store.sessions_changed_at = when.position
        store.changed_sessions.append(name)
        return Code.OK

    def _expire(self, when: When, command: ExpireLocks) -> Code:
        store = self.store
        for name, renewed_at in command.silent:
            if (held := store.sessions.get(name)) and held.renewed_at == renewed_at:
                self._end(held, LockEnd.NOT_RENEWED, when)
        for name in command.failed:
            held = store.sessions.get(name)
            if held and held.created_at >> POSITION_BITS <= command.seen:
                self._end(held, LockEnd.NOT_LISTED, when)
        for name in command.delays:
            delay = store.delays.get(name)
            if delay and delay.ended_at >> POSITION_BITS <= command.seen:
                self._end_delay(name, when)
        return Code.OK

    def _end(self, held: Session, end: LockEnd, when: When) -> None:
        name = held.id
        if end in (LockEnd.BROKEN, LockEnd.NOT_LISTED):
            self.store.load_delay(
                LockDelay(name, held.renewed_at, held.terms.lasts_s, (name,), held, end)
            )
        self.store.close(name, when.position)
        self.observe(held, end, when)
        if service := elected_service(name):
            leads.end_lead(self._state(), service, end, when)

    def _end_delay(self, name: str, when: When) -> None:
        self.store.end_delay(name)
        self.store.sessions_changed_at = when.position


def check_elections(store: Store, state: State) -> None:
    """Raise ValueError unless the catalog and the locks agree on each leader."""
    leaders = {
        ELECTION_PREFIX + name: election.service_id
        for name, election in state.elections.entries.items()
        if election.end is None
    }
    holders = {
        name: tie.service_id
        for name, held in store.sessions.items()
        for tie in held.terms.ties
    }
    if leaders != holders:
        raise ValueError("the leaders in a snapshot are not the holders of its locks")
