"""Puts registrations into the log in groups, a bounded number at a time, in order.

The log takes commands in order, so a heartbeat behind thousands of registrations would
wait for all of them.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable

import msgspec

from registry.catalog.commands import Register
from registry.catalog.outcomes import Code
from registry.errors import NoLeader, NotReplicated, Overloaded
from registry.ports import Clock
from registry.replication.proposals import Proposals, encode
from registry.replication.shared import Shared

# Registrations on their way into the log at a time: those of two entries.
MAX_UNDER_WAY = 256
# Others wait for their turn, but no more than this.
MAX_WAITING = 16_384
# The commands of a group together stay below the largest entry that the log takes.
MAX_IN_GROUP = 64
MAX_GROUP_BYTES = 32 * 1024
# The deadlines within a group differ by no more than this.
SAME_DEADLINE_S = 0.05

# The index of a group, and the codes of those that failed by place; None: withdrawn.
Registered = Shared[tuple[int, dict[int, Code | None]]]


class _Group(msgspec.Struct):
    deadline_s: float
    schema: int
    commands: list[bytes]
    are_abandoned: list[Callable[[], bool]]
    answer: Registered
    size_bytes: int = 0

    def withdrawn(self) -> set[int]:
        return {place for place, asks in enumerate(self.are_abandoned) if asks()}


class RegistrationGroups:
    """The registrations of one turn of the loop share a task and a proposal."""

    def __init__(self, clock: Clock, proposals: Proposals) -> None:
        self._proposals = proposals
        self._queue = RegistrationQueue(clock, proposals.has_leader)
        # By schema, since one that is not agreed yet refuses a whole group.
        self._open: dict[int, _Group] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def add(
        self, command: Register, is_abandoned: Callable[[], bool], deadline_s: float
    ) -> tuple[Registered, int]:
        """Propose a command, unless it is abandoned by then. Also return its place."""
        group, encoded = self._open.get(command.schema), encode(command)
        if (
            group is None
            or len(group.commands) == MAX_IN_GROUP
            or group.size_bytes + len(encoded) > MAX_GROUP_BYTES
            or abs(deadline_s - group.deadline_s) > SAME_DEADLINE_S
        ):
            group = _Group(deadline_s, command.schema, [], [], Shared())
            group.answer.begin(self._propose(group), self._tasks)
            self._open[command.schema] = group
        group.commands.append(encoded)
        group.are_abandoned.append(is_abandoned)
        group.size_bytes += len(encoded)
        return group.answer, len(group.commands) - 1

    async def _propose(self, group: _Group) -> None:
        self._open.clear()
        count, deadline_s = len(group.commands), group.deadline_s
        try:
            await self._queue.enter(deadline_s, count)
            try:
                applied = await self._proposals.propose_all(
                    group.commands,
                    group.withdrawn,
                    schema=group.schema,
                    deadline_s=deadline_s,
                )
            finally:
                self._queue.leave(count)
        except Exception as error:
            group.answer.fail(error)
        else:
            group.answer.set_result((applied.index, applied.outcome))


class RegistrationQueue:
    """Each ``enter`` that returns is followed by a ``leave`` with the same count.

    Invariant: while any wait, the first of them needs more places than are free.
    """

    def __init__(
        self,
        clock: Clock,
        has_leader: Callable[[], bool],
        max_under_way: int = MAX_UNDER_WAY,
        max_waiting: int = MAX_WAITING,
    ) -> None:
        self._clock = clock
        self._has_leader = has_leader
        self._free = max_under_way
        self._max_waiting = max_waiting
        # With the number of places that each needs.
        self._turns: OrderedDict[asyncio.Future[None], int] = OrderedDict()
        self._waiting = 0

    async def enter(self, deadline_s: float, count: int = 1) -> None:
        """Wait for a turn for ``count`` registrations, at most MAX_UNDER_WAY.

        Raises Overloaded, or NoLeader if that is the reason.
        """
        if count <= self._free and not self._turns:
            self._free -= count
            return
        if self._waiting + count > self._max_waiting:
            raise self._refusal(f"{self._waiting} registrations are waiting already")
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._turns[turn] = count
        self._waiting += count
        try:
            async with asyncio.timeout(max(0.0, deadline_s - self._clock.now_s())):
                await turn
        except BaseException as error:
            self._turns.pop(turn, None)
            # It may have got its places at the same moment.
            self.leave(count if turn.done() and not turn.cancelled() else 0)
            if isinstance(error, TimeoutError):
                why = "others are still on their way into the log"
                raise self._refusal(why) from error
            raise
        finally:
            self._waiting -= count

    def _refusal(self, why: str) -> NotReplicated:
        if self._has_leader():
            return Overloaded(why)
        return NoLeader(f"the cluster has no leader now, and {why}")

    def leave(self, count: int = 1) -> None:
        """Give places back, and let the next ones in."""
        self._free += count
        while self._turns:
            turn, needed = next(iter(self._turns.items()))
            if not turn.cancelled():
                if needed > self._free:
                    return
                self._free -= needed
                turn.set_result(None)
            del self._turns[turn]
