"""Stores keys and sessions, with the log positions that blocking queries compare.

Each response to a read has a position, which must increase whenever the response
changes, including by a delete. A tombstone for each deleted key would need a cleanup.
Instead, a delete is recorded on a folder as a *stamp*, which holds the delete's log
position. A *tree* is the set of keys with a given prefix.

1. A delete stamps the deepest folder above the key that still has keys. The root, which
   is the empty string, always counts as such a folder.
2. When a folder's last key is deleted, the folder's stamp is removed, and a folder
   further up is stamped instead.
3. The position of a tree is the highest of these: the positions of its keys, the stamps
   within the tree, and the stamp of the folder in which its prefix ends.
4. The position of an absent key or an empty tree is the highest stamp among the folders
   above it.
"""

from collections.abc import Iterable, Iterator
from itertools import islice
from operator import attrgetter
from os.path import commonprefix

from msgspec.structs import replace
from sortedcontainers import SortedDict, SortedKeyList

from registry.state.keys.limits import KeyLimits
from registry.state.keys.records import LockDelay, Pair, Session

# The position of every response from a store that was never used. It is not 0, because
# clients read 0 as "no position".
NEVER_CHANGED = 1
ROOT = ""

_LAST_CHARACTER = "\U0010ffff"
_HALF_OPEN = (True, False)


class Store:
    """Holds keys and sessions. Only the state machine changes it.

    Its records are immutable, so readers may keep them. Invariants: ``held`` has
    exactly the keys whose pair names a session, and that session is in ``sessions``.
    ``delayed`` has exactly the keys of ``delays``.
    """

    def __init__(self, limits: KeyLimits) -> None:
        self.limits = limits
        self.pairs: dict[str, Pair] = {}
        # Sorting by code point gives the same order as sorting by UTF-8 bytes.
        self._sorted = SortedKeyList(key=attrgetter("key"))
        self.stamps: SortedDict[str, int] = SortedDict()
        self.size_bytes = 0
        # Oldest first.
        self.sessions: dict[str, Session] = {}
        # The sum of all sessions' ``Terms.extra_bytes``. No command reads it.
        self.terms_bytes = 0
        # The keys that each session holds, if it holds any.
        self.held: dict[str, set[str]] = {}
        self.delays: dict[str, LockDelay] = {}
        self.delayed: set[str] = set()
        # The log position of the last change of any key, and that of the last change to
        # the list of sessions.
        self.keys_changed_at = self.sessions_changed_at = NEVER_CHANGED
        # What the current log entry has changed, for the listeners.
        self.changed_keys: list[str] = []
        self.changed_sessions: list[str] = []
        self.replaced_pairs: list[Pair] = []

    @property
    def was_used(self) -> bool:
        """False if the store has never changed."""
        return max(self.keys_changed_at, self.sessions_changed_at) > NEVER_CHANGED

    @property
    def records(self) -> int:
        """The number of keys and sessions."""
        return len(self.pairs) + len(self.sessions)

    # -- reading

    def walk(self, prefix: str, start: str = "") -> Iterator[Pair]:
        """Iterate over the keys with a prefix, in order, from ``start`` on.

        Do not await while iterating.
        """
        return self._sorted.irange_key(max(prefix, start), _after(prefix), _HALF_OPEN)

    def count(self, prefix: str) -> int:
        """Return the number of keys with a prefix, without iterating over them."""
        end, find = _after(prefix), self._sorted.bisect_key_left
        return (len(self.pairs) if end is None else find(end)) - find(prefix)

    def position_of_absent(self, key: str) -> int:
        """Return the log position to report for a key that does not exist.

        That is the position of the latest delete that is recorded on any folder above
        the key. ``key`` may also be a prefix that matches no keys.
        """
        folders = [key[: at + 1] for at, each in enumerate(key) if each == "/"]
        return max([self.stamps.get(f, NEVER_CHANGED) for f in (ROOT, *folders)])

    def stamp_of_folder(self, prefix: str) -> int:
        """Return the position of the last delete recorded on a prefix's folder.

        That folder is the prefix up to its last slash: "a/b/" for the prefix "a/b/c".
        """
        return self.stamps.get(_folder_of(prefix), NEVER_CHANGED)

    def stamps_within(self, prefix: str, step: int = 1_000) -> Iterator[int]:
        """Scan the folders under a prefix for the position of their last delete.

        The folders are read in batches of ``step``. For each batch, this yields the
        highest stamp, which is the log position of the latest delete. The caller may
        await between batches.
        """
        stamps, start, end = self.stamps, prefix, _after(prefix)
        while folders := list(islice(stamps.irange(start, end, _HALF_OPEN), step)):
            yield max(map(stamps.__getitem__, folders))
            start = folders[-1] + "\0"

    # -- changing keys

    def put(self, pair: Pair) -> None:
        """Add or replace a key."""
        if (former := self.pairs.get(pair.key)) is not None:
            self._take_out(former)
        self.load_pair(pair)
        self.keys_changed_at = pair.modified_at
        self.changed_keys.append(pair.key)

    def delete(self, keys: Iterable[str], position: int) -> None:
        """Delete keys that are present."""
        folders: dict[str, None] = {}
        for key in keys:
            self._take_out(self.pairs.pop(key))
            self.keys_changed_at = position
            self.changed_keys.append(key)
            folders[_folder_of(key)] = None
        emptied = ""
        for folder in folders:
            if not emptied or not folder.startswith(emptied):
                emptied = self._stamp_above(folder, position)

    def _take_out(self, pair: Pair) -> None:
        self._sorted.remove(pair)
        self.replaced_pairs.append(pair)
        self.size_bytes -= pair.size_bytes
        if pair.session_id:
            self.held[pair.session_id].remove(pair.key)
            if not self.held[pair.session_id]:
                del self.held[pair.session_id]

    def _stamp_above(self, folder: str, position: int) -> str:
        """Record that a key in ``folder`` was deleted at this log position.

        The position is stored as the stamp of the deepest folder that still has keys:
        ``folder`` itself, or a folder above it. Folders that have become empty lose
        their stamps. These are rules 1 and 2 of the module's docstring.

        Returns the topmost folder that has no keys left, or '' if there is none.
        """
        neighbours = (
            next(self._sorted.irange_key(max_key=folder, reverse=True), None),
            next(self._sorted.irange_key(min_key=folder), None),
        )
        shared = [common_prefix(folder, n.key) for n in neighbours if n is not None]
        kept = _folder_of(max(shared, key=len, default=ROOT))
        emptied = ""
        if kept != folder:
            emptied = folder[: folder.index("/", len(kept)) + 1]
            for each in list(self.stamps.irange(emptied, _after(emptied), _HALF_OPEN)):
                del self.stamps[each]
                self.size_bytes -= len(each)
        self.load_stamp(kept, position)
        return emptied

    # -- changing sessions

    def open(self, session: Session) -> None:
        """Add a session."""
        self.load_session(session)
        self.sessions_changed_at = session.created_at
        self.changed_sessions.append(session.id)

    def close(self, session_id: str, position: int) -> None:
        """Remove a session that holds no keys."""
        self.terms_bytes -= self.sessions.pop(session_id).terms.extra_bytes
        self.sessions_changed_at = position
        self.changed_sessions.append(session_id)

    def end_delay(self, session_id: str) -> None:
        """Let the keys of an ended session be locked again."""
        if (delay := self.delays.pop(session_id, None)) is not None:
            self.delayed.difference_update(delay.keys)
            self.size_bytes -= self._delayed_bytes(delay.keys)
            self.changed_sessions.append(session_id)

    # -- snapshots

    def all_pairs(self) -> list[Pair]:
        """Return all pairs, in order. It is faster than ``walk``."""
        return list(self._sorted)

    def load_pair(self, pair: Pair) -> None:
        """Add a key that is absent, without notifying listeners."""
        self.pairs[pair.key] = pair
        self._sorted.add(pair)
        self.size_bytes += pair.size_bytes
        if pair.session_id:
            self.held.setdefault(pair.session_id, set()).add(pair.key)

    def load_session(self, session: Session) -> None:
        """Add a session that is absent, without notifying listeners."""
        self.sessions[session.id] = session
        self.terms_bytes += session.terms.extra_bytes

    def load_stamp(self, folder: str, position: int) -> None:
        """Set a folder's stamp to the log position of a delete."""
        if folder not in self.stamps:
            self.size_bytes += len(folder)
        self.stamps[folder] = position

    def load_delay(self, delay: LockDelay) -> None:
        """Add keys to the lock-delay of an ended session."""
        self.delayed.update(delay.keys)
        self.size_bytes += self._delayed_bytes(delay.keys)
        if (earlier := self.delays.get(delay.session_id)) is not None:
            delay = replace(delay, keys=earlier.keys + delay.keys)
        self.delays[delay.session_id] = delay

    def _delayed_bytes(self, keys: tuple[str, ...]) -> int:
        return sum(map(len, keys)) + self.limits.delayed_key_bytes * len(keys)

    def begin_cluster_at(self, position: int) -> None:
        """Prepare a restored store, by marking every key as changed.

        ``position`` is the log position at which the new cluster starts. A
        check-and-set with a position from the former cluster then fails. See
        ``ReplicatedCatalog``.
        """
        pairs = [replace(pair, modified_at=position) for pair in self._sorted]
        self.pairs = {pair.key: pair for pair in pairs}
        self._sorted.clear()
        self._sorted.update(pairs)
        self.load_stamp(ROOT, position)
        self.keys_changed_at = self.sessions_changed_at = position

    def discard(self, count: int) -> bool:
        """Free a part of the store's memory; return True once it is empty.

        One call removes up to ``count`` items from each of the store's collections.
        Freeing a full store at once would block the event loop for a quarter of a
        second. After the first call, the store must not be used for anything else.
        """
        maps = (self.pairs, self.stamps, self.sessions, self.held, self.delays)
        for each in maps:
            for _ in range(min(count, len(each))):
                each.popitem()
        for others in (self._sorted, self.delayed):
            for _ in range(min(count, len(others))):
                others.pop()
        return not any((*maps, self.delayed))


def common_prefix(one: str, other: str) -> str:
    """Return the characters with which both texts begin."""
    return commonprefix((one, other))  # noqa: RUF071 - A prefix is plain text here.


def _folder_of(key: str) -> str:
    """Return a key up to its last slash.

    >>> _folder_of("a/b/c"), _folder_of("a/b/"), _folder_of("a")
    ('a/b/', 'a/b/', '')
    """
    return key[: key.rfind("/") + 1]


def _after(prefix: str) -> str | None:
    """Return the first text that sorts after all texts with this prefix, or None."""
    stem = prefix.rstrip(_LAST_CHARACTER)
    return stem[:-1] + chr(ord(stem[-1]) + 1) if stem else None
