"""The cluster's state machine: the catalog, the locks and the keys.

A command's type decides which of the three applies it. A snapshot stores the catalog
first, then the locks, then the keys.
"""

import sys
from collections.abc import Callable, Iterable, Iterator
from itertools import chain

from cluster.offline import RESTORED_BEYOND
from cluster.state_machine import POSITIONS_PER_INDEX, UnknownCommand
from registry.state.catalog.commands import UnknownCommandError
from registry.state.catalog.limits import LIMITS, Limits
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.snapshots import snapshot as catalog_snapshot
from registry.state.keys import snapshot as keys_snapshot
from registry.state.keys.commands import TYPE_OFFSET, TYPE_PREFIX
from registry.state.keys.limits import KEY_LIMITS, KeyLimits
from registry.state.keys.machine import KeysMachine
from registry.state.keys.store import Store
from registry.state.locks.commands import TYPE_PREFIX as LOCKS_PREFIX
from registry.state.locks.machine import LocksMachine, check_elections


def may_be_large(command: bytes, agreed_schema: int) -> bool:
    """True if a command may exceed the usual size limit for commands.

    Only commands of the key-value store may do so, and only once the cluster has agreed
    on a schema that supports keys.
    """
    return agreed_schema >= SchemaOf.keys and command.startswith(
        TYPE_PREFIX, TYPE_OFFSET
    )


class ReplicatedCatalog(CatalogMachine):
    """Extends the catalog's state machine with locks and keys.

    It also translates the catalog's error for an unknown command, which must stop the
    replica.
    """

    def __init__(
        self, limits: Limits = LIMITS, key_limits: KeyLimits = KEY_LIMITS
    ) -> None:
        super().__init__(limits)
        self.keys = KeysMachine(key_limits, lambda: self.catalog.rules)
        self.locks = LocksMachine(self.catalog, lambda: self._state)
        # How many keys were left out of the last restored snapshot. Only backups can
        # leave keys out.
        self.keys_left_out = 0
        # A hook that frees memory before a snapshot is restored. It returns an
        # iterable, and each iteration does one step of that work.
        self.make_room: Callable[[], Iterable[None]] = tuple
        # Returns True once memory cannot hold the snapshot's state next to the current
        # state.
        self.lacks_room: Callable[[], bool] = bool

    @property
    def records(self) -> int:
        """The number of registrations, keys, sessions and locks."""
        stored = self.keys.store.records + self.locks.store.records
        return self.catalog.registrations + self.catalog.remote_copies + stored

    def apply_all(
        self, position: int, commands: list[bytes], answered: list[bytes]
    ) -> None:
        """Apply the commands of an entry. Raises UnknownCommand to stop the replica."""
        try:
            super().apply_all(position, commands, answered)
        except UnknownCommandError as error:
            raise UnknownCommand(str(error)) from error

    def apply(self, position: int, command: bytes) -> bytes:
        if command.startswith(TYPE_PREFIX, TYPE_OFFSET):
            return self.keys.apply(position, command)
        if command.startswith(LOCKS_PREFIX, TYPE_OFFSET):
            return self.locks.apply(position, command)
        outcome = super().apply(position, command)
        if self._state.elections.moved:
            self.locks.end_moved_leads()
        return outcome

    def applied(self, index: int) -> None:
        super().applied(index)
        self.keys.applied()
        self.locks.applied()

    def agreed(self, schema: int) -> None:
        """Handle a newly agreed schema, which may turn on locks in a restored cluster.

        A cluster that was restored from a backup must wait before it grants locks,
        because locks from the former cluster may still be held. Normally the restore
        starts that wait. But if the backup's schema was too old to support locks, the
        wait could not be stored, so it starts here. It is needed even then: the former
        cluster may have been upgraded after the backup, and may have granted locks.
        """
        super().agreed(schema)
        index, was_used = self.catalog.index, self.locks.store.was_used
        if index > RESTORED_BEYOND and self.catalog.rules.keys and not was_used:
            self.locks.begin_cluster_at(index * POSITIONS_PER_INDEX)

    def snapshot(self) -> Iterable[bytes]:
        return chain(
            super().snapshot(),
            keys_snapshot.write(self.locks.store, of_locks=True),
            keys_snapshot.write(self.keys.store),
        )

    def restore(self, chunks: Iterator[bytes]) -> Iterator[None]:
        """Replace the catalog, keys and locks. All three are swapped in the last step.

        If memory cannot hold both the old and the new state, the old state is discarded
        first, and the rest of the snapshot is restored in one long step. That step
        blocks the event loop, so no reader sees the empty state.
        """
        yield from self.make_room()
        of_catalog = catalog_snapshot.Reader(self._state.limits)
        of_keys = keys_snapshot.Reader(self.keys.store.limits, self.keys.store)
        of_locks = keys_snapshot.Reader(self.locks.store.limits)

        def read() -> Iterator[None]:
            take = of_catalog.take
            for chunk in chunks:
                if keys_snapshot.is_first(chunk):
                    take = of_keys.take
                elif keys_snapshot.is_first_of_locks(chunk):
                    take = of_locks.take
                take(chunk)
                yield

        for _ in (steps := read()):
            if self.catalog.index and self.lacks_room():
                of_keys.forget_former()
                self._finish_in_place(steps)
            else:
                yield
        state, keys, locks = of_catalog.finish(), of_keys.finish(), of_locks.finish()
        check_elections(locks, state)
        self.keys_left_out = of_keys.keys_left_out
        self._adopt(state)
        self.keys.adopt(keys)
        self.locks.adopt(locks)

    def _finish_in_place(self, steps: Iterator[None]) -> None:
        self._state.discard(sys.maxsize)
        self.keys.store = Store(self.keys.store.limits)
        try:
            for _ in chain(self.make_room(), steps):
                pass
        # Do not let an OSError escape: the calling code would retry, and meanwhile
        # serve reads from the discarded state.
        except OSError as error:
            raise ValueError(f"the snapshot could not be read: {error}") from error

    def free_replaced(self) -> Iterator[None]:
        """Free the memory of old states that restored snapshots have replaced.

        Normally a little of that memory is freed with each log entry that is applied.
        This method frees all of it, step by step, without waiting for more entries.
        """
        while self.free_some() or self.keys.free_some():
            yield

    def begin_cluster_at(self, index: int, saved_ms: int = 0) -> None:
        """Start a restored cluster at this index. All locks end.

        Every key is marked as modified, so that a check-and-set with a position from
        the former cluster fails.
        """
        super().begin_cluster_at(index, saved_ms)
        if self.catalog.rules.keys:
            self.keys.store.begin_cluster_at(index * POSITIONS_PER_INDEX)
            self.locks.begin_cluster_at(index * POSITIONS_PER_INDEX)
