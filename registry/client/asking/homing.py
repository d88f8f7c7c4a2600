"""Brings a client back to its home replica, so that clients stay evenly spread.

Each client picks a random replica as its home. Failures move a client from replica to
replica, and a rolling restart would leave all clients at the same replica. So a client
that uses another replica probes its home in the background. It moves back only when the
home replica is ready, up to date and not busy. No request waits for a probe.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable

from registry.client.asking.replicas import Replicas
from registry.client.background import in_background

# The shortest and the longest pause before a probe of the home replica.
PAUSE_S = (15.0, 45.0)


class Homing:
    """Probes the client's home replica, and moves the client back there.

    Invariant: the probing task runs whenever ``Replicas.is_settled`` is False.
    """

    def __init__(
        self, replicas: Replicas, is_fit: Callable[[str], Awaitable[bool]]
    ) -> None:
        """Prepare to probe the home replica whenever the client has left it.

        ``is_fit(url)`` sends one probe to a replica, and returns True if the client may
        move to that replica.
        """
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
