"""Confirms that this replica has applied every acknowledged write.

Any client can trigger a confirmation, even with an invalid token. To prevent abuse, a
confirmation never writes to the log, and concurrent requests share one round trip to
the leader (a "round"). There are at most 100 rounds a second.
"""

import asyncio

from registry.ports import Consensus
from registry.replication.readiness import is_leader_silent
from registry.replication.shared import Shared

# The minimum time between two round trips to the leader, and the timeout of each.
APART_S, WITHIN_S = 0.01, 1.0


class Confirmations:
    """Lets concurrent requests share one round trip to the leader.

    A request that arrives while a round trip is under way does not use that trip's
    result. It waits for the next round trip, together with the other requests that
    arrive before that one begins.
    """

    def __init__(self, consensus: Consensus) -> None:
        self._consensus = consensus
        self._next: Shared[bool] | None = None
        self._next_at_s = 0.0
        self._tasks: set[asyncio.Task[None]] = set()

    async def is_current(self) -> bool:
        """Catch up with the cluster. Return False if that is not possible now."""
        if is_leader_silent(self._consensus.view()):
            return False
        if self._next is None:
            self._next = Shared()
            self._next.begin(self._ask(self._next), self._tasks)
        return await self._next

    async def _ask(self, answer: Shared[bool]) -> None:
        now_s = asyncio.get_running_loop().time
        await asyncio.sleep(self._next_at_s - now_s())
        self._next, self._next_at_s = None, now_s() + APART_S
        answer.set_result(await self._consensus.catch_up(deadline_s=now_s() + WITHIN_S))
