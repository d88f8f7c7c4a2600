"""A leader task that ends expired locks, in the same way as sessions.

It also ends their lock-delays: the time after a lock's end during which the lock cannot
be taken again.
"""

from registry.health.leases.sessions.expiry import LastRenewals, SessionExpiry
from registry.state.keys.commands import ExpireSessions
from registry.state.keys.machine import KeysMachine
from registry.state.keys.records import Session
from registry.state.locks.commands import ExpireLocks


class LockExpiry(SessionExpiry):
    _NAME = "locks"

    def _machine(self) -> KeysMachine:
        return self._context.locks

    def _command(
        self, silent: LastRenewals, failed: tuple[str, ...], delays: tuple[str, ...]
    ) -> ExpireSessions:
        context = self._context
        return ExpireLocks(
            silent=silent,
            failed=failed,
            delays=delays,
            seen=context.catalog.index,
            at_ms=context.clock.wall_ms(),
        )

    def _note_end(self, session: Session, *, has_failed: bool) -> None:
        """Do nothing: ``LockMeter`` counts and logs every end of a lock."""
