"""A queue of keyed work for background tasks, such as commands to be proposed.

    put --> waiting: the newest value of each key, the oldest key first
        --after `gather_s`--> batches --> `handle`, at most `in_flight` at once

A key is in at most one batch at a time. A new value for that key waits until the batch
is done. The handler must deal with failures: it may put the work back, or rely on a
later event to queue it again. An exception that it does not handle ends the whole run.

A task that needs its own scheduling calls `wait` and `take` instead of `run`.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable, Iterable
from contextlib import suppress
from math import inf

# ``wait_for_event`` uses a timeout of at least this length. Because of rounding, a
# timer can fire slightly before its deadline. The calling loop would then wait again
# and again for the tiny remaining time, which would be a busy loop.
SHORTEST_WAIT_S = 0.001


class WorkQueue[K: Hashable, V]:
    """Keeps the newest value per key.

    Without a ``capacity``, its size is bounded only by the number of distinct keys.
    """

    def __init__(self, *, capacity: int | None = None) -> None:
        """``capacity`` limits the waiting keys. Beyond it, the oldest is dropped."""
        self._capacity = capacity
        self._waiting: OrderedDict[K, V] = OrderedDict()
        self._in_flight: set[K] = set()
        # Values that were put while their keys were in flight.
        self._postponed: dict[K, V] = {}
        self._wake = asyncio.Event()

    def __len__(self) -> int:
        """Return the number of waiting keys."""
        return len(self._waiting)

    def __contains__(self, key: K) -> bool:
        """True if a key is waiting or in flight."""
        return key in self._waiting or key in self._in_flight

    def put(self, key: K, value: V) -> None:
        """Add work. A key that is waiting keeps its place and gets the new value."""
        if key in self._in_flight:
            self._postponed[key] = value
            return
        self._waiting[key] = value
        if self._capacity is not None and len(self._waiting) > self._capacity:
            self._waiting.popitem(last=False)
        self._wake.set()

    def discard(self, key: K) -> None:
        """Drop a key's waiting work. Work that is in flight continues."""
        self._waiting.pop(key, None)
        self._postponed.pop(key, None)

    async def wait(self) -> None:
        """Wait until there is work."""
        while not self._waiting:
            self._wake.clear()
            await self._wake.wait()

    def take(self, max_keys: int | None = None) -> dict[K, V]:
        """Remove and return the oldest work, at most ``max_keys`` keys."""
        if max_keys is None or max_keys >= len(self._waiting):
            taken, self._waiting = self._waiting, OrderedDict()
            return taken
        return dict(self._waiting.popitem(last=False) for _ in range(max_keys))

    async def run(
        self, handle: Callable[[V], Awaitable[None]], *, in_flight: int
    ) -> None:
        """Handle each value in a task of its own, until cancelled."""

        async def handle_one(values: list[V]) -> None:
            await handle(values[0])

        await self.run_batches(handle_one, size=1, in_flight=in_flight)

    async def run_batches(
        self,
        handle: Callable[[list[V]], Awaitable[None]],
        *,
        size: int,
        in_flight: int,
        gather_s: float = 0.0,
    ) -> None:
        """Handle up to ``size`` values together, until cancelled.

        After the first value arrives, the queue waits ``gather_s`` seconds for more
        values to join the batch.
        """
        room = asyncio.Semaphore(in_flight)

        async def work(batch: dict[K, V]) -> None:
            try:
                await handle(list(batch.values()))
            finally:
                self._finish(batch)
                room.release()

        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    await self.wait()
                    if gather_s:
                        await asyncio.sleep(gather_s)
                    while self._waiting:
                        await room.acquire()
                        batch = self.take(size)
                        # The work was discarded during the wait for the semaphore.
                        if not batch:
                            room.release()
                            break
                        self._in_flight.update(batch)
                        group.create_task(work(batch))
        finally:
            # Finish the remaining keys here, because a task that is cancelled before it
            # starts never runs `work`.
            self._finish(list(self._in_flight))

    def _finish(self, keys: Iterable[K]) -> None:
        for key in keys:
            self._in_flight.discard(key)
            if key in self._postponed:
                self.put(key, self._postponed.pop(key))


async def wait_for_event(event: asyncio.Event, within_s: float) -> None:
    """Wait for an event, but no longer than ``within_s``, and clear it."""
    left_s = None if within_s == inf else max(SHORTEST_WAIT_S, within_s)
    with suppress(TimeoutError):
        async with asyncio.timeout(left_s):
            await event.wait()
    event.clear()
