"""Wakes the blocking reads of keys, trees and sessions.

There is one future for each key, tree or session that is being watched.
"""

import asyncio
from collections.abc import Callable, Iterator
from enum import Enum, auto
from functools import partial

from sortedcontainers import SortedSet

from registry.state.keys.machine import KeysListener, KeysMachine
from registry.state.keys.store import common_prefix

# How often to check that this replica is still in contact with the leader. The checks
# start when a read that does not accept stale data begins to wait. They stop when no
# read is waiting.
CHECK_LEADER_EACH_S = 0.2


class Kind(Enum):
    """The kind of thing that a blocking read watches."""

    KEY = auto()
    TREE = auto()
    SESSION = auto()
    ALL_SESSIONS = auto()


# What a read watches, as a pair. The first item is the kind. Depending on the kind, the
# second item is a key, the prefix of a tree, or a session id.
Subject = tuple[Kind, str]
ALL_SESSIONS: Subject = (Kind.ALL_SESSIONS, "")


class KeyWatches(KeysListener):
    """Tells blocking reads when the key, tree or session that they watch changes.

    Invariant: for each tree that is watched in ``_changes``, ``_prefixes`` holds the
    tree's prefix.
    """

    def __init__(self, keys: KeysMachine, is_fresh: Callable[[], bool]) -> None:
        """``is_fresh()`` returns True if this replica has a leader and does not lag."""
        self._is_fresh = is_fresh
        self._changes: dict[Subject, asyncio.Future[None]] = {}
        self._prefixes: SortedSet[str] = SortedSet()
        self._leader_check: asyncio.TimerHandle | None = None
        keys.listen(self)

    def change(self, subject: Subject) -> asyncio.Future[None]:
        """Return a future that is done when ``subject`` may have changed.

        All reads of one subject must share this future, through a single owner. That
        owner must cancel the future when no read is waiting any more.
        """
        change = self._changes[subject] = asyncio.get_running_loop().create_future()
        change.add_done_callback(partial(self._forget, subject))
        if subject[0] is Kind.TREE:
            self._prefixes.add(subject[1])
        return change

    def wake_when_partitioned(self) -> None:
        """Start checking that this replica is still in contact with the leader.

        If it loses contact, all waiting reads are woken once, and then fail with an
        error. For a client that holds a lock, that error is the only way to learn that
        its replica is partitioned.
        """
        if self._leader_check is None:
            loop = asyncio.get_running_loop()
            self._leader_check = loop.call_later(
                CHECK_LEADER_EACH_S, self._check_leader
            )

    def keys_restored(self) -> None:
        self._wake_all()

    def keys_changed(self, keys: list[str]) -> None:
        for key in keys if self._changes else ():
            self._wake((Kind.KEY, key))
            for prefix in list(self._prefixes_of(key)) if self._prefixes else ():
                self._wake((Kind.TREE, prefix))

    def sessions_changed(self, session_ids: list[str]) -> None:
        self._wake(ALL_SESSIONS)
        for session_id in session_ids:
            self._wake((Kind.SESSION, session_id))

    def _prefixes_of(self, key: str) -> Iterator[str]:
        """Yield the watched prefixes of a key, longest first."""
        rest = key
        while True:
            nearest = next(self._prefixes.irange(maximum=rest, reverse=True), None)
            if nearest is None:
                return
            if not rest.startswith(nearest):
                rest = common_prefix(rest, nearest)
                continue
            yield nearest
            if not nearest:
                return
            rest = nearest[:-1]

    def _check_leader(self) -> None:
        self._leader_check = None
        if not self._is_fresh():
            self._wake_all()
        elif self._changes:
            self.wake_when_partitioned()

    def _wake_all(self) -> None:
        for subject in list(self._changes):
            self._wake(subject)

    def _wake(self, subject: Subject) -> None:
        if (change := self._changes.get(subject)) is not None:
            self._forget(subject, change)
            if not change.done():
                change.set_result(None)

    def _forget(self, subject: Subject, change: asyncio.Future[None]) -> None:
        if self._changes.get(subject) is change:
            del self._changes[subject]
            if subject[0] is Kind.TREE:
                self._prefixes.remove(subject[1])
