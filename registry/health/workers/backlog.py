"""Starts probes no faster than the loop can serve them.

A probe's timeout runs from its start. If thousands began at once, they would time out
while they wait for the processor, and healthy instances would look dead.
"""

import asyncio
import time
from collections import OrderedDict
from collections.abc import Callable, Coroutine

PAUSE_S = 0.004
# Probes are started in bursts, with a pause of PAUSE_S in between. If the next burst
# begins more than BUSY_S after the last one, the event loop is busy, and that burst
# starts just one probe.
BUSY_S = 0.02
# If the event loop uses more CPU time than this between two bursts, the bursts are made
# smaller. Before a connection is kept for reuse, the server must answer a test request
# within a short time (see `trials.py`). With larger bursts, an overloaded worker would
# never finish that test in time, and so could never keep its connections.
COSTLY_S = 0.008

Probing = Callable[[], Coroutine[None, None, None]]


class Backlog:
    """A queue of probes, which are started in bursts with pauses in between.

    The queue has no limit of its own, since the scheduler limits the number of probes.
    """

    def __init__(
        self, burst: int, cpu_s: Callable[[], float] = time.thread_time
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._burst = self._max_burst = burst
        self._cpu_s = cpu_s
        self._waiting: OrderedDict[int, tuple[float, int, Probing]] = OrderedDict()
        self._running: dict[int, asyncio.Task[None]] = {}
        self._is_starting = False

    def __len__(self) -> int:
        return len(self._waiting) + len(self._running)

    @property
    def lag_s(self) -> float:
        """How long the oldest queued probe has been waiting."""
        first = next(iter(self._waiting.values()), None)
        return 0.0 if first is None else self._loop.time() - first[0]

    def add(self, number: int, work: int, probing: Probing) -> None:
        """Queue a probe, which counts as ``work`` units towards a burst's size."""
        now_s = self._loop.time()
        self._waiting[number] = now_s, work, probing
        if not self._is_starting:
            self._is_starting = True
            self._loop.call_soon(self._start, now_s, self._cpu_s())

    def cancel(self, number: int) -> None:
        """Drop a probe, unless it has ended."""
        self._waiting.pop(number, None)
        if task := self._running.pop(number, None):
            task.cancel()

    def _start(self, paused_s: float, paused_cpu_s: float) -> None:
        now_s = self._loop.time()
        if self._cpu_s() - paused_cpu_s > COSTLY_S:
            self._burst = max(1, self._burst // 2)
        else:
            self._burst = min(self._max_burst, self._burst + 1)
        burst = 1 if now_s - paused_s > BUSY_S else self._burst
        while burst > 0 and self._waiting:
            number, (_, work, probing) = self._waiting.popitem(last=False)
            burst -= work
            self._running[number] = self._loop.create_task(self._run(number, probing))
        self._is_starting = burst <= 0
        if self._is_starting:
            self._loop.call_later(PAUSE_S, self._start, now_s, self._cpu_s())

    async def _run(self, number: int, probing: Probing) -> None:
        try:
            await probing()
        finally:
            self._running.pop(number, None)
