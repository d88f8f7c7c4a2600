"""Spreads long work over turns (iterations) of the event loop, which Raft shares.

A replica has one pacer, and all long work shares its budget of `TURN_S` in each turn.
Each kind of work has its own queue, called a lane. A job checks the budget between its
steps, and waits in its lane once the budget is used up:

    turn:  other callbacks | budget begins | waiting jobs | others, while time is left

1. Waiting jobs go first in each turn, so new jobs cannot starve them.
2. The lane that was served longest ago goes first. With n busy lanes, each is served at
   least every n turns, however many jobs wait in the others. Thus even a large number
   of readers cannot hold up the leader's background work.
3. Within a lane, the jobs are served round-robin.
4. A short job never waits: a job's first `GRACE_S` need no budget. A lane with waiting
   jobs gives no such grace, so the grace times of many long jobs cannot add up.

A turn can exceed the budget by one step of a job, plus the grace times of the jobs that
begin in that turn. The budget is measured in elapsed time, so other callbacks can also
use it up. When the last waiting job ends, a second budget may begin within the same
turn.
"""

import asyncio
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Iterable
from itertools import islice
from time import perf_counter

TURN_S = 0.002
GRACE_S = 0.0005
# The number of items per step, for items that take only microseconds.
SLICE = 100
# The maximum number of jobs of one lane to wake per iteration of the event loop. Waking
# a thousand would itself take too long.
MAX_WOKEN = 32


class Pacer:
    """The time budget of all long jobs in each turn (iteration) of the loop.

    Invariant: ``_end_turn`` is scheduled while ``until_s`` is set.
    """

    def __init__(self, now_s: Callable[[], float] = perf_counter) -> None:
        """``now_s`` must advance while a job runs; the loop's clock might not."""
        self.now_s = now_s
        # When the budget of this loop iteration ends; 0 before the budget has begun.
        self.until_s = 0.0
        # The lanes by name. The lane that was served longest ago comes first.
        self.lanes: OrderedDict[str, Lane] = OrderedDict()

    def lane(self, name: str) -> Lane:
        """Return the lane for one kind of work. The name must be a constant."""
        if name not in self.lanes:
            self.lanes[name] = Lane(self, name)
        return self.lanes[name]

    def has_time(self) -> bool:
        """True if a job may take another step in this iteration of the loop."""
        if self.until_s:
            return self.now_s() < self.until_s
        self._begin_turn()
        asyncio.get_running_loop().call_soon(self._end_turn)
        return True

    def _begin_turn(self) -> None:
        self.until_s = self.now_s() + TURN_S

    def _end_turn(self) -> None:
        queues = [lane.waiting for lane in self.lanes.values() if lane.waiting]
        if not queues:
            self.until_s = 0.0
            return
        # The loop runs callbacks in this order, so the woken jobs run between
        # ``_begin_turn`` and ``_end_turn``.
        loop = asyncio.get_running_loop()
        loop.call_soon(self._begin_turn)
        for waiting in queues:
            for woken in islice(waiting, MAX_WOKEN):
                woken.set()
        loop.call_soon(self._end_turn)


class Lane:
    """The queue for one kind of job. Its methods wait only if the budget is spent."""

    def __init__(self, pacer: Pacer, name: str) -> None:
        self._pacer = pacer
        self._name = name
        self.has_time = pacer.has_time
        self.waiting: OrderedDict[asyncio.Event, None] = OrderedDict()

    async def pause(self) -> None:
        """Wait until the pacer's budget has time left. ``GRACE_S`` does not apply."""
        if self.has_time():
            return
        woken = asyncio.Event()
        self.waiting[woken] = None
        try:
            await woken.wait()
            while not self.has_time():  # The job keeps its place in the lane.
                woken.clear()
                await woken.wait()
            self._pacer.lanes.move_to_end(self._name)
        finally:
            del self.waiting[woken]

    async def paced[T](self, items: Iterable[T]) -> AsyncIterator[T]:
        """Yield the items, and pause between two of them when the budget is used up.

        The pause comes after an item was taken from ``items``.
        """
        pacer, now_s = self._pacer, self._pacer.now_s
        free_until_s = 0.0 if self.waiting else now_s() + GRACE_S
        for number, item in enumerate(items):
            at_s = now_s()
            if at_s >= pacer.until_s and at_s >= free_until_s and number:
                await self.pause()
            yield item

    def slices[T](
        self, items: Iterable[T], size: int = SLICE
    ) -> AsyncIterator[list[T]]:
        """Like ``paced``, but yield lists: for items that take only microseconds."""
        left = iter(items)
        return self.paced(iter(lambda: list(islice(left, size)), []))

    def grace(self) -> Callable[[], bool]:
        """Return a function that is True for the next ``GRACE_S``.

        A job that cannot await calls this function instead of ``has_time`` in its first
        steps.
        """
        now_s = self._pacer.now_s
        until_s = now_s() + GRACE_S
        return lambda: now_s() < until_s
