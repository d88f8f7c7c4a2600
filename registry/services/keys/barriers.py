"""Lets the readers of one turn of the event loop wait for one barrier together."""

import asyncio

from registry.ports import Consensus
from registry.replication.shared import Shared


class SharedBarriers:
    """A reader only joins a barrier that has not begun, so its read is linearizable."""

    def __init__(self, consensus: Consensus) -> None:
        self._consensus = consensus
        self._next: Shared[None] | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    def barrier(self, deadline_s: float) -> "asyncio.Future[None]":
        """Wait until every write that was acknowledged before is applied here.

        The future fails like ``Consensus.barrier``, at the first reader's deadline.
        """
        if self._next is None:
            self._next = Shared()
            self._next.begin(self._wait(self._next, deadline_s), self._tasks)
        return self._next

    async def _wait(self, answer: Shared[None], deadline_s: float) -> None:
        self._next = None
        try:
            await self._consensus.read_barrier(deadline_s=deadline_s)
        except Exception as error:
            answer.fail(error)
        else:
            answer.set_result(None)
