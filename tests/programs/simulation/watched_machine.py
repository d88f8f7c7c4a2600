"""Between a replica and its state machine: tells the judge of each application.

It also keeps a fingerprint of all that was applied, which travels in snapshots, so
that a restored state is compared with the true one at once. If the machine is a
catalog, its listeners must have been told of every change.
"""

import hashlib
from collections.abc import Iterable, Iterator
from typing import Protocol

import msgspec

from cluster.state_machine import StateMachine
from registry.replication.state_machine import ReplicatedCatalog
from registry.state.catalog.machine import CatalogMachine
from tests.programs.simulation.judge import Judge, place
from tests.programs.simulation.versions import FIRST, understood
from tests.support.one_by_one import OneByOne
from tests.support.oracles.catalog_copy import CatalogCopy


class Comparable(StateMachine, Protocol):
    """A state machine whose whole state can be compared."""

    def content(self) -> object:
        """Return everything, to be compared with other replicas."""


class WatchedMachine(OneByOne):
    """Implements ``StateMachine`` for one life of a node.

    Invariant: ``position`` never goes back; what is visible is all up to it.
    """

    def __init__(
        self, inner: Comparable, node_id: str, judge: Judge, schema: int = FIRST
    ) -> None:
        self.inner = inner
        self.schema = schema
        self.position = 0
        self._node_id = node_id
        self.judge = judge
        self._fingerprint = b""
        self._copy = CatalogCopy(inner) if isinstance(inner, CatalogMachine) else None

    def apply_all(
        self, position: int, commands: list[bytes], answered: list[bytes]
    ) -> None:
        """One node in three gives the catalog its commands one by one, as the released
        version does. So the judge compares the two ways.
        """
        if not getattr(self.inner, "takes_batches", False) or self._node_id == "b":
            super().apply_all(position, commands, answered)
            return
        first, plain = len(answered), [understood(c, self.schema) for c in commands]
        self.inner.apply_all(position, plain, answered)
        for number in range(first, len(commands)):
            self._begin(position + number, plain[number])
            self._told(position + number, plain[number], answered[number])

    def apply(self, position: int, command: bytes) -> bytes:
        """Apply in order, exactly once. Raises UnknownCommand."""
        command = understood(command, self.schema)
        self._begin(position, command)
        try:
            outcome = self.inner.apply(position, command)
        except Exception:
            self._told(position, command, None)
            raise
        self._told(position, command, outcome)
        return outcome

    def _begin(self, position: int, command: bytes) -> None:
        if position <= self.position:
            self.judge.violated(
                f"{self._node_id} applies {place(position)} after "
                f"{place(self.position)}"
            )
        self.position = position
        seed = b"%b%d:%b" % (self._fingerprint, position, command)
        self._fingerprint = hashlib.blake2b(seed, digest_size=16).digest()

    def _told(self, position: int, command: bytes, outcome: bytes | None) -> None:
        self.judge.on_apply(self._node_id, position, command, outcome)
        self.judge.on_state(self._node_id, position, self._fingerprint)

    def applied(self, index: int) -> None:
        """Pass on; an index is never published before its commands are applied."""
        if index < self.position >> 8:
            self.judge.violated(
                f"{self._node_id} publishes {index} when at {place(self.position)}"
            )
        self.inner.applied(index)
        self._compare_copy(f"entry {index}")

    def _compare_copy(self, after: str) -> None:
        if self._copy is not None and (missed := self._copy.missed()):
            self.judge.violated(
                f"after {after}, the listeners of {self._node_id} have missed {missed}"
            )

    def agreed(self, schema: int) -> None:
        """Pass on. The first replica to learn of a schema has read it in the log."""
        self.judge.agreed_after.setdefault(schema, self.position)
        self.inner.agreed(schema)

    def snapshot(self) -> Iterable[bytes]:
        """Put position and fingerprint before the chunks of the machine."""
        head = msgspec.msgpack.encode((self.position, self._fingerprint))
        chunks = self.inner.snapshot()
        self.judge.counts["snapshots"] += 1
        self._compare_content()

        def all_chunks() -> Iterator[bytes]:
            yield head
            yield from chunks

        return all_chunks()

    def restore(self, chunks: Iterator[bytes]) -> Iterator[None]:
        """Restore, and compare with what others had at that position."""
        position, fingerprint = msgspec.msgpack.decode(
            next(chunks), type=tuple[int, bytes]
        )
        yield from self.inner.restore(chunks)
        self.judge.counts["restores"] += 1
        self._compare_copy("a snapshot")
        if position < self.position:
            self.judge.violated(
                f"{self._node_id} goes back from {place(self.position)} to "
                f"{place(position)} by a snapshot"
            )
        self.position, self._fingerprint = position, fingerprint
        if position:
            self.judge.on_state(self._node_id, position, fingerprint)
        self._compare_content()

    def _compare_content(self) -> None:
        inner = self.inner
        has_locks = isinstance(inner, ReplicatedCatalog) and inner.catalog.rules.keys
        self.judge.on_content(
            self._node_id, self.position, inner.content(), has_locks=has_locks
        )


def inner_of[M](machine: StateMachine | None, kind: type[M]) -> M:
    """Return the state machine of ``kind`` behind the judge's."""
    assert isinstance(machine, WatchedMachine)
    assert isinstance(machine.inner, kind)
    return machine.inner
