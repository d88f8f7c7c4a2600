"""The state machine for keys and sessions. The same log gives the same state.

It decodes each command of a log entry, applies the command to the store through
``transactions`` or ``sessions``, and then notifies the listeners. See invariant I1 in
docs/internals/architecture.md.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable
from copy import copy
from typing import Any
from weakref import finalize

from registry.state.catalog import outcomes
from registry.state.catalog.commands import SCHEMA
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.rules import SchemaRules, rules_of
from registry.state.keys import sessions
from registry.state.keys.commands import (
    DestroySession,
    ExpireSessions,
    OpenSession,
    RenewSession,
    Transact,
    decode,
)
from registry.state.keys.limits import KEY_LIMITS, KeyLimits
from registry.state.keys.records import Pair
from registry.state.keys.store import Store
from registry.state.keys.transactions import Report, transact

_HANDLERS: dict[type, Callable[[Store, int, Any], Code]] = {
    RenewSession: sessions.renew,
    DestroySession: sessions.destroy,
    ExpireSessions: sessions.expire,
}
_ENCODED = {code: outcomes.encode(Outcome(code)) for code in Code}
# How many items of a replaced store are freed with each applied log entry.
_FREED_AT_ONCE = 500


class KeysListener(ABC):
    """Is notified of changes to keys and sessions.

    The rules of the catalog's ``Listener`` apply.
    """

    @abstractmethod
    def keys_restored(self) -> None:
        """Called when a snapshot has replaced the store. No differences are given."""

    def keys_changed(self, keys: list[str]) -> None:
        """Called after an entry, with the keys that it changed. Keys may repeat."""
        return

    def pairs_replaced(self, pairs: list[Pair]) -> None:
        """Called with the old key-value pairs that a log entry replaced or deleted."""
        return

    def sessions_changed(self, session_ids: list[str]) -> None:
        """Called with the ids of the sessions that a log entry has begun or ended.

        After a session ends, its keys may stay unavailable for locking for a while (the
        lock-delay). The session's id is passed again when that delay is over.
        """
        return

    def transacted(self, ticket: bytes, report: Report) -> None:
        """Called with the results of a transaction, whether it succeeded or failed.

        This applies to transactions that have a ``ticket``: an id by which the proposer
        finds their results. The call comes while the log entry is still being applied.
        """
        return


class KeysMachine:
    """Applies commands to ``store``. Restoring a snapshot replaces that object."""

    def __init__(
        self,
        limits: KeyLimits = KEY_LIMITS,
        rules: Callable[[], SchemaRules] = lambda: rules_of(SCHEMA),
    ) -> None:
        self._rules = rules
        self.store = Store(limits)
        # How large a store this replica's memory can hold, as a percentage of the
        # store's size limits. The value is not used directly when a command is applied.
        # Instead, this replica copies it into the commands that it proposes, and all
        # replicas use the value in the command. So they all reach the same result, even
        # if their memory differs.
        self.room_pct = 100
        self._listeners: list[KeysListener] = []
        self._replaced: Store | None = None

    def listen(self, listener: KeysListener) -> None:
        """Notify a listener of all changes from now on."""
        self._listeners.append(listener)

    def apply(self, position: int, encoded: bytes) -> bytes:
        """Apply one command.

        The result and errors are as in ``CatalogMachine.apply``.
        """
        command = decode(encoded)
        if isinstance(command, OpenSession):
            code = sessions.open_session(self.store, position, command, self._rules())
            return _ENCODED[code]
        if not isinstance(command, Transact):
            return _ENCODED[_HANDLERS[type(command)](self.store, position, command)]
        report = transact(
            self.store, position, command.operations, command.client, command.room_pct
        )
        if command.ticket:
            for listener in self._listeners:
                listener.transacted(command.ticket, report)
        return _ENCODED[report.code]

    def applied(self) -> None:
        """Notify listeners of the changes, once a log entry is completely applied."""
        store = self.store
        if keys := store.changed_keys:
            store.changed_keys = []
            for listener in self._listeners:
                listener.keys_changed(keys)
        if pairs := store.replaced_pairs:
            store.replaced_pairs = []
            for listener in self._listeners:
                listener.pairs_replaced(pairs)
        if session_ids := store.changed_sessions:
            store.changed_sessions = []
            for listener in self._listeners:
                listener.sessions_changed(session_ids)
        if self._replaced is not None:
            self.free_some()

    def free_some(self) -> bool:
        """Free a part of the old store that restoring a snapshot has left behind.

        Returns True if more is left to free.
        """
        if self._replaced is not None and self._replaced.discard(_FREED_AT_ONCE):
            self._replaced = None
        return self._replaced is not None

    def adopt(self, store: Store) -> None:
        """Replace the store with one that was loaded from a snapshot."""
        # The old store should be freed in small steps. But that cannot start yet,
        # because a reader that is paused halfway through a read may still use it. So
        # wait until the last reference to the old store is gone. A shallow copy keeps
        # the contents alive beyond that moment, and that copy is then freed in steps.
        finalize(self.store, self._free_in_steps, copy(self.store))
        self.store = store
        for listener in self._listeners:
            listener.keys_restored()

    def _free_in_steps(self, replaced: Store) -> None:
        # If the previously replaced store is not fully freed yet, this assignment frees
        # the rest of it at once. A short stall is better than running out of memory.
        self._replaced = replaced
