"""The interface of the replicated state machine, which the application provides.

Commands are opaque bytes. Each replica applies the same commands at the same positions,
in the same order, on its event loop.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Protocol

import msgspec

# An entry holds at most this many commands. A command's log position is the entry's
# index * 256 + the command's offset in the entry.
POSITIONS_PER_INDEX = 256

# A callback that lets a caller take back commands that it has passed to
# ``Replica.propose_all`` as one group. It returns the offsets, within that group, of
# the commands that the caller no longer wants. Those commands are not proposed, and get
# the outcome LEFT_OUT. The callback must not raise.
Withdrawn = Callable[[], Collection[int]]
LEFT_OUT = b""

# A function that edits the content of a backup. It takes the chunks of the state
# machine's snapshot, and returns the chunks to put into the backup instead. Its result
# may be iterated in any thread.
ChunkEdit = Callable[[Iterable[bytes]], Iterable[bytes]]


class StateMachine(Protocol):
    """The replicated state machine, which must be deterministic.

    The same commands at the same positions must give the same state. So it must not
    depend on clocks, random numbers, settings, or the iteration order of a set.
    """

    def apply_all(
        self, position: int, commands: list[bytes], answered: list[bytes]
    ) -> None:
        """Apply the commands of one log entry, and record their outcomes.

        ``position`` is the log position of the first command in ``commands``.

        Append the outcome of each command to ``answered``, even if the command is
        refused. If ``answered`` already holds some outcomes, those commands are done:
        skip them.

        If this method raises, it must raise at the same command on every replica. Its
        caller (`cluster.ledger`) then records ``ledger.INTERNAL_REFUSAL`` as the
        outcome of that command, and calls this method again for the remaining commands.
        But MemoryError, RecursionError and UnknownCommand stop the replica instead.
        """

    def applied(self, index: int) -> None:
        """Called when all commands of the entry at ``index`` have been applied.

        The state machine must now make the changes of that entry visible.
        """

    def agreed(self, schema: int) -> None:
        """Called with the schema on which the cluster's members have agreed.

        That schema applies from the next command on. This method is called at the same
        log position on every replica, and also after each ``restore``. So a rule that
        comes with a new schema can take effect at the same position on all replicas.
        """

    def snapshot(self) -> Iterable[bytes]:
        """Return the whole state as chunks of at most 1 MiB.

        This runs on the event loop, so it must return within milliseconds: it should
        make only shallow copies of containers with immutable values. A worker thread
        then reads the chunks.
        """

    def restore(self, chunks: Iterator[bytes]) -> Iterator[None]:
        """Replace the state by the state in ``chunks``, in small steps.

        Yield after each millisecond of work. Reads see the former state until the last
        step. If memory is short, that last step may take long. Raises ValueError for an
        invalid chunk, which stops the replica.
        """


class UnknownCommand(Exception):
    """This version does not know the command, so the replica must stop.

    The command must never be skipped.
    """


class Applied[Outcome](msgspec.Struct, frozen=True, gc=False):
    """A command that took effect: its position in the log, and its outcome.

    The outcome is what the state machine returned, or what was decoded from that.
    """

    position: int
    outcome: Outcome

    @property
    def index(self) -> int:
        """The log index of the entry that holds the command."""
        return self.position // POSITIONS_PER_INDEX
