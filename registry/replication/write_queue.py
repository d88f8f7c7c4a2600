"""A FIFO queue that limits how many writes are in flight to the log.

The log takes commands in order. Without a limit, a heartbeat could be queued behind
thousands of registrations, or behind large values, and would wait for all of them.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable

from registry.errors import NoLeader, NotReplicated, Overloaded
from registry.ports import Clock

# The default limit on registrations in flight. This many fill two log entries.
MAX_UNDER_WAY = 256
# The default limit on registrations that wait in the queue.
MAX_WAITING = 16_384


class WriteQueue:
    """A semaphore that limits the writes in flight, with a bounded waiting queue.

    The semaphore has ``max_under_way`` *places*. A task takes one or more places with
    ``enter`` before it writes. After each successful ``enter``, it must give the same
    number of places back with ``leave``.

    Invariant: if tasks are waiting, the first of them needs more places than are free.
    """

    def __init__(
        self,
        clock: Clock,
        has_leader: Callable[[], bool],
        max_under_way: int = MAX_UNDER_WAY,
        max_waiting: int = MAX_WAITING,
        unit: str = "registrations",
    ) -> None:
        """``unit`` names what is queued, such as "registrations", in error messages."""
        self.max_under_way = max_under_way
        self._unit = unit
        self._clock = clock
        self._has_leader = has_leader
        self._free = max_under_way
        self._max_waiting = max_waiting
        # The waiting tasks, each with the number of places that it needs.
        self._turns: OrderedDict[asyncio.Future[None], int] = OrderedDict()
        self._waiting = 0

    async def enter(self, deadline_s: float, count: int = 1) -> None:
        """Take ``count`` places of the semaphore, waiting until they are free.

        ``count`` must not exceed ``max_under_way``, the total number of places.

        This fails if the waiting queue is full, or if the deadline passes. It then
        raises NoLeader if the cluster has no leader, and Overloaded otherwise.
        """
        if count <= self._free and not self._turns:
            self._free -= count
            return
        if self._waiting + count > self._max_waiting:
            raise self.refusal(f"{self._waiting} {self._unit} are waiting already")
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._turns[turn] = count
        self._waiting += count
        try:
            async with asyncio.timeout(max(0.0, deadline_s - self._clock.now_s())):
                await turn
        except BaseException as error:
            self._turns.pop(turn, None)
            # The places may have been granted at the moment when the wait was
            # interrupted. If so, give them back.
            self.leave(count if turn.done() and not turn.cancelled() else 0)
            if isinstance(error, TimeoutError):
                why = "others are still on their way into the log"
                raise self.refusal(why) from error
            raise
        finally:
            self._waiting -= count

    def refusal(self, why: str) -> NotReplicated:
        """Return the error for a write that cannot wait here."""
        if self._has_leader():
            return Overloaded(why)
        return NoLeader(f"the cluster has no leader now, and {why}")

    def leave(self, count: int = 1) -> None:
        """Give back ``count`` places that ``enter`` took.

        Waiting tasks then get their places in order of arrival, for as long as enough
        places are free.
        """
        self._free += count
        while self._turns:
            turn, needed = next(iter(self._turns.items()))
            if not turn.cancelled():
                if needed > self._free:
                    return
                self._free -= needed
                turn.set_result(None)
            del self._turns[turn]
