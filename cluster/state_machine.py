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

# A function that says which commands of a group the caller no longer wants to propose.
# It returns their offsets in the group. Those commands get the outcome LEFT_OUT. The
# function must not raise.
Withdrawn = Callable[[], Collection[int]]
LEFT_OUT = b""

# Takes the state machine's snapshot chunks, and returns the chunks to put into a
# backup. The result may be iterated in any thread.
ChunkEdit = Callable[[Iterable[bytes]], Iterable[bytes]]


class StateMachine(Protocol):
    """The replicated state machine, which must be deterministic.

    The same commands at the same positions must give the same state. So it must not
    depend on clocks, random numbers, settings, or the iteration order of a set.
    """

    def apply_all(
        self, position: int, commands: list[bytes], answered: list[bytes]
    ) -> None:
        """Apply the commands of one entry; ``position`` is that of the first command.

        ``answered`` holds the outcomes of the commands that are done already. Skip
        those commands, and append the outcome of each further command. Append an
        outcome even for a command that is refused.

        If this method raises, it must raise at the same command on every replica. The
        ledger then records ``ledger.INTERNAL_REFUSAL`` as the outcome of the command
        that raised, and calls this method again for the rest. MemoryError,
        RecursionError and UnknownCommand stop the replica instead.
        """

    def applied(self, index: int) -> None:
        """Make the changes of the entry at ``index`` visible; it is fully applied."""

    def agreed(self, schema: int) -> None:
        """Note that the agreed schema is ``schema``, starting with the next command.

        Called at the same log position on every replica, and after each ``restore``. So
        a new rule can take effect on all replicas at the same position.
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
