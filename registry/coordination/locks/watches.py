"""Wakes the clients that wait for locks, and tracks when each lock last changed.

A blocking read of a lock needs the log position of that lock's last change. The store
knows that position only while the lock is held. So this module remembers it for the
other locks: those that are free, and those that are "delayed", which cannot be taken
until their former holder has certainly stopped. Otherwise a blocking read of such a
lock would have to use the position of the whole store, and would return whenever any
other lock changes.
"""

from collections import OrderedDict
from collections.abc import Callable

from registry.coordination.keys.watches import KeyWatches
from registry.state.locks.machine import EVERY_LOCK, LocksMachine

MAX_REMEMBERED = 20_000


class LockWatches(KeyWatches):
    """Wakes the blocking reads of locks.

    Invariant: a lock that is not in ``_changed_at`` has not changed after the log
    position ``_known_at``.
    """

    def __init__(self, locks: LocksMachine, is_fresh: Callable[[], bool]) -> None:
        super().__init__(locks, is_fresh)
        self._locks = locks
        # The position of each lock's last change, oldest first.
        self._changed_at: OrderedDict[str, int] = OrderedDict()
        self._known_at = locks.store.sessions_changed_at

    def changed_at(self, name: str) -> int:
        """Return a log position since which the lock is unchanged.

        Renewals do not count as changes.
        """
        if (held := self._locks.store.sessions.get(name)) is not None:
            return held.created_at
        return self._changed_at.get(name, self._known_at)

    def keys_restored(self) -> None:
        self._changed_at.clear()
        self._known_at = self._locks.store.sessions_changed_at
        super().keys_restored()

    def sessions_changed(self, session_ids: list[str]) -> None:
        if EVERY_LOCK in session_ids:
            self.keys_restored()
            return
        for name in session_ids:
            self._changed_at[name] = self._locks.store.sessions_changed_at
            self._changed_at.move_to_end(name)
        while len(self._changed_at) > MAX_REMEMBERED:
            _, self._known_at = self._changed_at.popitem(last=False)
        super().sessions_changed(session_ids)
