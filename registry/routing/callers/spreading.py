"""Spreads periodic background work over time, by sleeping between its steps.

The pacer, which schedules long jobs, keeps each iteration of the event loop short, but
lets a long job run in every iteration. If replicas share a CPU core, requests then
queue behind that job. So the job sleeps between its steps. Each job has a total
allowance of sleeping time. The sleeps get shorter as the allowance runs out, so the job
is never delayed by more than the allowance.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable

from registry.limits.budgets.pacer import Lane

# A step handles STEP items, which takes about a millisecond. REST_S is the sleep after
# each step.
STEP, REST_S = 200, 0.01
# A command counts as this many steps of work, because all replicas must write and apply
# it.
COMMAND_STEPS = 10
# The sleep after one step uses up at most this share of what is left of the job's sleep
# allowance (``allowance_s``).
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
