"""Copies of key trees. All readers of a prefix share a copy until the tree changes.

A tree may have 500,000 keys. The only step that does not yield to the event loop is
copying its list of pairs, which takes a few milliseconds. All other work runs on that
copy in small steps. There is no background task: each reader that waits for a result
runs the next step itself.
"""

import asyncio
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from itertools import chain
from operator import attrgetter
from typing import Any

from registry.coordination.keys.watches import KeyWatches, Kind
from registry.errors import Overloaded
from registry.limits.budgets.cache import Cache
from registry.limits.budgets.pacer import Lane
from registry.state.keys.limits import KIB, MIB
from registry.state.keys.machine import KeysMachine
from registry.state.keys.records import Pair
from registry.state.keys.store import Store

# The memory limit for all copies of trees together, including the responses that were
# rendered from them. A copy counts towards the limit as long as a reader uses it, even
# if the tree has changed since.
MAX_BYTES = 64 * MIB
# A copy of a tree grows as the responses rendered from it are stored with it. Once it
# exceeds this size, new readers no longer share it, and get a fresh copy instead.
MAX_TREE_BYTES = MAX_BYTES // 4
# A tree counts as small if its copy takes at most this much memory. Reading a small
# tree never fails with Overloaded, and the tree is copied at once, without first
# yielding to the event loop.
SMALL_BYTES = 256 * KIB
# A copy of a tree takes about KEY_BYTES of memory per key, plus a fixed TREE_BYTES.
KEY_BYTES, TREE_BYTES = 8, 4 * KIB
SCANNED_AT_ONCE = 2_000

_modified_at = attrgetter("modified_at")


class Tree:
    """A sorted copy of the keys and values below a prefix, taken at one moment."""

    def __init__(self, store: Store, prefix: str, change: asyncio.Future[None]) -> None:
        self.prefix = prefix
        self.pairs = list(store.walk(prefix))
        self.size_bytes = KEY_BYTES * len(self.pairs)
        # This future is done once the copy of the tree is outdated.
        self.change = change
        # The log position of the latest write or deletion in the tree. The value is
        # valid once ``is_scanned`` is true.
        self.newest_at = 0
        self.is_scanned = False
        self._highest = chain(_highest(self.pairs), store.stamps_within(prefix))
        # The responses that have been rendered from this copy of the tree, for reuse.
        self.renderings: dict[Hashable, Any] = {}

    def scan(self) -> Iterator[None]:
        """Compute ``newest_at`` in small steps, and yield after each step.

        If several tasks scan this copy at the same time, they share the work: each step
        is done by just one of them.
        """
        for position in self._highest:
            self.newest_at = max(self.newest_at, position)
            yield
        self.is_scanned = True


def _highest(pairs: list[Pair]) -> Iterator[int]:
    for start in range(0, len(pairs), SCANNED_AT_ONCE):
        yield max(map(_modified_at, pairs[start : start + SCANNED_AT_ONCE]))


class Trees:
    """Hands out shared copies of key trees, and limits the memory that they use.

    Invariant: ``_cache`` holds every copy that is in ``_shared``, or that a reader is
    using.
    """

    def __init__(self, keys: KeysMachine, lane: Lane) -> None:
        self._keys = keys
        self._lane = lane
        self._watches = KeyWatches(keys, is_fresh=lambda: True)
        self._shared: dict[str, Tree] = {}
        self._cache: Cache[Tree, Tree] = Cache(
            MAX_BYTES,
            overhead=TREE_BYTES,
            keeps_newest=True,
            on_drop=lambda tree, _: self._retire(tree),
        )

    def current(self, prefix: str) -> Tree | None:
        """Return the copy of a tree, if there is one that is not outdated."""
        tree = self._shared.get(prefix)
        return None if tree is None or tree.change.done() else tree

    def position(self, tree: Tree) -> int:
        """Return the log position of a tree's last change (see `store.py`).

        The copy must be up to date, and its ``scan`` must have finished.
        """
        return max(tree.newest_at, self._keys.store.stamp_of_folder(tree.prefix))

    async def read(self, prefix: str) -> tuple[Tree | None, int]:
        """Return a copy of a tree, and the log position of its last change.

        The copy shows the tree at some moment during this call. It is None if the tree
        is empty. Raises Overloaded.
        """
        if (tree := self.current(prefix)) is None:
            if KEY_BYTES * self._keys.store.count(prefix) > SMALL_BYTES:
                await self._lane.pause()
            if not self._keys.store.count(prefix):
                return None, self._keys.store.position_of_absent(prefix)
            tree = self.current(prefix) or self._copy(prefix)
        began_at = self._keys.store.keys_changed_at
        if not tree.is_scanned:
            with self.using(tree):
                self.grow(tree, 0)
                async for _ in self._lane.paced(tree.scan()):
                    pass
        # If the tree changed during the scan, ``position`` could be too high: it could
        # count deletions that happened after we made the copy. So in that case return
        # ``began_at``, the log position of the whole store before the scan. That is a
        # safe substitute: every change in the copy is at or before ``began_at``, and
        # every change that the copy lacks is after it.
        return tree, began_at if tree.change.done() else self.position(tree)

    @contextmanager
    def using(self, tree: Tree) -> Iterator[None]:
        """Count a tree towards the memory limit for the duration of the block."""
        if self._cache.get(tree) is None:
            self._cache.put(tree, tree, tree.size_bytes)
        try:
            with self._cache.using(tree, lambda: 0.0):
                yield
        finally:
            if tree.change.done():
                self._retire(tree)

    def grow(self, tree: Tree, size_bytes: int) -> None:
        """Record that a copy in use takes ``size_bytes`` more memory.

        Raises Overloaded if the copy is large, and there is no room for it.
        """
        tree.size_bytes += size_bytes
        self._cache.resize(tree, tree.size_bytes)
        if tree.size_bytes > MAX_TREE_BYTES:
            self._retire(tree)
        # The cache never evicts its last unused copy, so it may exceed MAX_BYTES by the
        # size of one copy. Allow for that before we call the cache full.
        is_full = self._cache.size > MAX_BYTES + MAX_TREE_BYTES
        if tree.size_bytes > SMALL_BYTES and (
            is_full or not self._cache.has_room_for(tree.size_bytes)
        ):
            raise Overloaded("too many large lists of keys are being read")

    def _copy(self, prefix: str) -> Tree:
        change = self._watches.change((Kind.TREE, prefix))
        tree = self._shared[prefix] = Tree(self._keys.store, prefix, change)
        change.add_done_callback(lambda _: self._retire(tree))
        self._cache.put(tree, tree, tree.size_bytes)
        return tree

    def _retire(self, tree: Tree) -> None:
        """Stop handing a tree to new readers, and free it unless it is in use."""
        tree.change.cancel()
        if self._shared.get(tree.prefix) is tree:
            del self._shared[tree.prefix]
        if not self._cache.is_in_use(tree):
            self._cache.drop(tree)
