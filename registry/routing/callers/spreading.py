"""Spreads the work of a round over time.

The pacer keeps each turn of the loop short, but lets a long job run in turn after turn.
Where replicas share a core, requests then queue behind it. So the work of a round rests
between its steps. The rests get shorter as their allowance runs out, so they never
delay a round by more than that.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable

from registry.limits.budgets.pacer import Lane

# The items of a step, which takes about a millisecond, and the rest after it.
STEP, REST_S = 200, 0.01
# All replicas write and apply a command, which takes as long as so many steps.
COMMAND_STEPS = 10
# The rest after a step is at most this share of what is left of the allowance.
MAX_SHARE = 0.02

Sleep = Callable[[float], Awaitable[object]]


class Spreader:
    """The rests of one piece of work. Together they take less than ``allowance_s``."""

    def __init__(self, lane: Lane, sleep: Sleep, allowance_s: float) -> None:
        self._lane = lane
        self._sleep = sleep
        self._left_s = allowance_s

    async def steps[T](self, items: Iterable[T]) -> AsyncIterator[list[T]]:
        """Yield the items in lists, and rest after each full one."""
        async for part in self._lane.slices(items, STEP):
            yield part
            if len(part) == STEP:
                await self.rest()

    async def rest(self, steps: int = 1) -> None:
        """Rest after work that was as long as so many steps."""
        rest_s = steps * min(REST_S, MAX_SHARE * self._left_s)
        self._left_s -= rest_s
        await self._sleep(rest_s)
