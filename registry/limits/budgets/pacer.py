"""Spreads long work over turns (iterations) of the event loop, which Raft shares.

A replica has one pacer. In each turn, all long jobs together may run for `TURN_S`; that
time is the *budget*. A job checks the budget between its steps. If the budget is used
up, the job waits for a later turn. Each kind of work waits in a queue of its own,
called a *lane*. One turn looks like this:

    turn:  other callbacks | budget begins | waiting jobs | others, while time is left

1. Waiting jobs go first in each turn, so new jobs cannot starve them.
2. The lane that was served longest ago goes first. So if n lanes have waiting jobs,
   each lane is served at least once in n turns, however many jobs wait in the others.
   Even a large number of readers therefore cannot hold up the leader's background work.
3. Within a lane, the jobs are served round-robin.
4. A new job may run for `GRACE_S` even if the budget is used up, so a short job does
   not have to wait. It gets no such grace time if other jobs already wait in its lane.
   Otherwise the grace times of many long jobs could add up.

The budget is not exact. A turn can exceed it by one step of a job, plus the grace times
of the jobs that begin in that turn. It is measured in elapsed time, so other callbacks
can also use it up. And when the last waiting job ends, a second budget may begin within
the same turn.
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
        """Create a pacer that measures time with the clock ``now_s``.

        That clock must advance while a job runs. The event loop's own clock might not
        do that.
        """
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
        # The loop runs callbacks in the order in which they were scheduled. So in the
        # next turn it runs ``_begin_turn``, then the jobs that we wake here, and then
        # ``_end_turn``.
        loop = asyncio.get_running_loop()
        loop.call_soon(self._begin_turn)
        for waiting in queues:
            for woken in islice(waiting, MAX_WOKEN):
                woken.set()
        loop.call_soon(self._end_turn)


class Lane:
    """The queue in which the long jobs of one kind wait for their turn.

    Its methods make a job wait only if the pacer's time for the current iteration of
    the event loop is used up.
    """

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
        """Return a function that returns True until ``GRACE_S`` has passed.

        ``paced`` gives a new job this grace time by itself. A job that starts in
        synchronous code cannot use ``paced``. During its first steps, such a job calls
        the returned function, instead of ``has_time``, to decide whether to continue.
        """
        now_s = self._pacer.now_s
        until_s = now_s() + GRACE_S
        return lambda: now_s() < until_s
