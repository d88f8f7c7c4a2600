"""Brings a client back to its home replica, so that clients stay evenly spread.

Failures move a client from replica to replica, and a rolling restart would leave all
clients at one. So a client that is away probes its home in the background, and moves
only when that is ready, current and not busy. No request waits for a probe.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable

from registry.client.asking.replicas import Replicas
from registry.client.background import in_background

# The bounds of the pause before each probe.
PAUSE_S = (15.0, 45.0)


class Homing:
    """Invariant: the task runs while the client is not settled at its own replica."""

    def __init__(
        self, replicas: Replicas, is_fit: Callable[[str], Awaitable[bool]]
    ) -> None:
        """``is_fit`` probes a replica."""
        self._replicas, self._is_fit = replicas, is_fit
        self._task: asyncio.Task[None] | None = None
        replicas.on_away = self._start

    async def close(self) -> None:
        """Stop the probes."""
        self._replicas.on_away = lambda: None
        if self._task is not None:
            self._task.cancel()
            if self._task.get_loop() is asyncio.get_running_loop():
                await asyncio.wait([self._task])

    def _start(self) -> None:
        if self._task is None or self._task.done():
            self._task = in_background(self._run(), name="registry home")

    async def _run(self) -> None:
        replicas, now_s = self._replicas, asyncio.get_running_loop().time
        while not replicas.is_settled(now_s()):
            await asyncio.sleep(random.uniform(*PAUSE_S))
            url = replicas.home(now_s())
            if url and url != replicas.settled and await self._is_fit(url):
                replicas.settle(url, now_s())
