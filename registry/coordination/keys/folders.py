"""Presents the keys as folders, for browsing. It never reveals a value.

A listing skips the contents of each folder, and all keys that the reader may not see.
So its cost depends on the number of entries returned, not on the size of the store.
Only computing a folder's size has to visit each key.
"""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import NamedTuple

from registry.limits.budgets.pacer import Lane
from registry.state.keys.limits import MAX_KEY_BYTES
from registry.state.keys.machine import KeysMachine
from registry.state.keys.records import Pair
from registry.support.names.prefix_patterns import prefix_of

# Suffixes for seeking in the sorted keys: ``key + _NEXT`` sorts directly after the key,
# and ``prefix + _BEHIND_TREE`` sorts after every key with that prefix.
_NEXT, _BEHIND_TREE = "\0", "\U0010ffff" * MAX_KEY_BYTES
# How many key sizes are added up before yielding to the event loop.
_STEP = 1_000


class _Scope(NamedTuple):
    """One key, or all keys with a prefix."""

    stem: str
    is_single: bool

    def covers(self, key: str) -> bool:
        return key == self.stem if self.is_single else key.startswith(self.stem)


class Folders:
    """Lists the keys that one reader may see, as folders.

    This is not a snapshot: the store may change between two method calls.
    """

    def __init__(self, keys: KeysMachine, patterns: Iterable[str], lane: Lane) -> None:
        """Each of ``patterns`` is a key, or a prefix followed by a star."""
        self._keys = keys
        self._lane = lane
        # The keys and prefixes that the reader may see, in sorted order. A scope is
        # left out if another scope already covers it.
        self._scopes: list[_Scope] = []
        for scope in sorted(
            _Scope(p.removesuffix("*"), prefix_of(p) is None) for p in patterns
        ):
            if not self._scopes or not self._scopes[-1].covers(scope.stem):
                self._scopes.append(scope)

    def is_whole(self, prefix: str) -> bool:
        """True if the reader may see every key that could have this prefix."""
        return _Scope(prefix, is_single=False) in self._within(prefix)

    def entries(self, prefix: str, after: str) -> Iterator[Pair | str]:
        """Yield the keys and folders directly below a prefix.

        ``after`` is the last key or folder that the previous response listed.
        """
        start = after and after + (_BEHIND_TREE if _folder(after, prefix) else _NEXT)
        for scope in self._within(prefix):
            while found := self._some(scope, start, 1):
                folder = _folder(found[0].key, prefix)
                start = folder + _BEHIND_TREE if folder else found[0].key + _NEXT
                yield folder or found[0]

    def count(self, folder: str) -> int:
        """Return the number of keys in a folder and below it."""
        store = self._keys.store
        return sum(
            stem in store.pairs if is_single else store.count(stem)
            for stem, is_single in self._within(folder)
        )

    async def size_bytes(self, folder: str) -> int:
        """Return the total size of the visible keys and values below a folder."""
        total = 0
        for scope in self._within(folder):
            start = ""
            while found := self._some(scope, start, _STEP):
                total += sum(pair.size_bytes for pair in found)
                start = found[-1].key + _NEXT
                await self._lane.pause()
        return total

    def _within(self, prefix: str) -> list[_Scope]:
        """Return the parts of the tree below ``prefix`` that the reader may see."""
        if any(not one.is_single and one.covers(prefix) for one in self._scopes):
            return [_Scope(prefix, is_single=False)]
        return [one for one in self._scopes if one.stem.startswith(prefix)]

    def _some(self, scope: _Scope, start: str, count: int) -> list[Pair]:
        pairs = islice(self._keys.store.walk(scope.stem, start), count)
        return [pair for pair in pairs if scope.covers(pair.key)]


def _folder(key: str, prefix: str) -> str:
    """Return the key up to its first slash after the prefix, or '' if none."""
    return key[: key.find("/", len(prefix)) + 1]
