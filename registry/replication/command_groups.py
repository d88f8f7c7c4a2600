"""Batches the commands of many requests, from any protocol, into one proposal."""

import asyncio
from collections.abc import Callable

import msgspec

from registry.replication.proposals import Proposable, Proposals, encode
from registry.replication.shared import Shared
from registry.replication.write_queue import WriteQueue
from registry.state.catalog.outcomes import Code

# The limits of one group, which keep it below the log's maximum entry size.
MAX_IN_GROUP = 64
MAX_GROUP_BYTES = 32 * 1024
# The deadlines within a group differ by no more than this.
SAME_DEADLINE_S = 0.05

# A group's log index, and the codes of its failed commands by their position in the
# group. None means that the command was withdrawn.
Outcomes = Shared[tuple[int, dict[int, Code | None]]]


class _Group(msgspec.Struct):
    deadline_s: float
    schema: int
    commands: list[bytes]
    are_abandoned: list[Callable[[], bool]]
    answer: Outcomes
    size_bytes: int = 0

    def withdrawn(self) -> set[int]:
        return {place for place, asks in enumerate(self.are_abandoned) if asks()}


class CommandGroups:
    """Batches the commands from two event loop iterations into one proposal."""

    def __init__(
        self,
        proposals: Proposals,
        queue: WriteQueue | None = None,
        *,
        counts_bytes: bool = False,
    ) -> None:
        """Set up batching, with an optional ``queue`` to limit the writes in flight.

        A group takes one place in the queue per command, or one per byte if
        ``counts_bytes`` is True.
        """
        self._counts_bytes = counts_bytes
        self._proposals = proposals
        self._queue = queue
        # The groups that still accept commands, by schema. A group never mixes schemas:
        # a command whose schema the cluster has not agreed on yet would get the whole
        # group refused.
        self._open: dict[int, _Group] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def is_gathering(self) -> bool:
        """True while some commands are about to be proposed."""
        return bool(self._open)

    def add(
        self,
        command: Proposable,
        is_abandoned: Callable[[], bool],
        deadline_s: float,
        extra_bytes: int = 0,
    ) -> tuple[Outcomes, int]:
        """Add a command to a group.

        Return the group's future, and the command's position in the group.

        The command is withdrawn if ``is_abandoned`` returns True before the command is
        proposed. For a command that is slow to apply, pass ``extra_bytes``. It is added
        to the command's size, so that fewer such commands fit into one group.
        """
        group, encoded = self._open.get(command.schema), encode(command)
        size_bytes = len(encoded) + extra_bytes
        if (
            group is None
            or len(group.commands) == MAX_IN_GROUP
            or group.size_bytes + size_bytes > MAX_GROUP_BYTES
            or abs(deadline_s - group.deadline_s) > SAME_DEADLINE_S
        ):
            group = _Group(deadline_s, command.schema, [], [], Shared())
            group.answer.begin(self._propose(group), self._tasks)
            self._open[command.schema] = group
        group.commands.append(encoded)
        group.are_abandoned.append(is_abandoned)
        group.size_bytes += size_bytes
        return group.answer, len(group.commands) - 1

    async def _propose(self, group: _Group) -> None:
        # The first request of a burst wakes the event loop, and the other requests are
        # read one iteration later. Wait for them, so that they share this log entry.
        await asyncio.sleep(0)
        self._open.clear()
        count, deadline_s = len(group.commands), group.deadline_s
        try:
            if self._queue is not None:
                if self._counts_bytes:
                    count = min(group.size_bytes, self._queue.max_under_way)
                await self._queue.enter(deadline_s, count)
            try:
                applied = await self._proposals.propose_all(
                    group.commands,
                    group.withdrawn,
                    schema=group.schema,
                    deadline_s=deadline_s,
                )
            finally:
                if self._queue is not None:
                    self._queue.leave(count)
        except Exception as error:
            group.answer.fail(error)
        else:
            group.answer.set_result((applied.index, applied.outcome))
