"""Spreads periodic background work over time, by sleeping between its steps.

Long jobs are already cut into short steps by the *pacer*, so that no iteration of the
event loop takes long. But the pacer lets a job run in every iteration, so the job can
keep the CPU busy. If several replicas share a CPU core, requests then queue behind that
job.

This module therefore makes the job sleep between its steps. Each job has an
*allowance*: the total time that it may sleep. The sleeps get shorter as the allowance
runs out, so the job is never delayed by more than the allowance.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable

from registry.limits.budgets.pacer import Lane

# A step handles STEP items, which takes about a millisecond. REST_S is the sleep after
# each step.
STEP, REST_S = 200, 0.01
# A command counts as this many steps of work, because all replicas must write and apply
# it.
COMMAND_STEPS = 10
# A job may sleep for ``allowance_s`` in total. The sleep after one step is at most this
# fraction of the time that is still left, so the sleeps get shorter as that time runs
# out.
MAX_SHARE = 0.02

Sleep = Callable[[float], Awaitable[object]]


class Spreader:
    """Makes one job sleep between its steps, for less than ``allowance_s`` in total."""

    def __init__(self, lane: Lane, sleep: Sleep, allowance_s: float) -> None:
        self._lane = lane
        self._sleep = sleep
        self._left_s = allowance_s

    async def steps[T](self, items: Iterable[T]) -> AsyncIterator[list[T]]:
        """Yield the items in lists of STEP, and sleep after each full list."""
        async for part in self._lane.slices(items, STEP):
            yield part
            if len(part) == STEP:
                await self.rest()

    async def rest(self, steps: int = 1) -> None:
        """Sleep after doing ``steps`` steps of work."""
        rest_s = steps * min(REST_S, MAX_SHARE * self._left_s)
        self._left_s -= rest_s
        await self._sleep(rest_s)
