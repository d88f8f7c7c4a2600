"""An asyncio event loop in virtual time: hours of a cluster's life pass in seconds.

Single thread, no socket, no wall clock. Waiting for a timer moves the clock to it
and costs nothing, so a run is a function of what is scheduled, and the same seed
gives the same run. Two mistakes that would hang a real loop are errors here: waiting
for ever with nothing scheduled, and never letting time go on.

Time is counted in quanta of 2**-30 s. The clocks of simulated nodes differ from this
one by whole seconds; with such a quantum the sums are exact, so a timer never fires
a rounding error before its time (code that then arms it again would spin).
"""

import asyncio
import math
from asyncio import events
from collections import deque
from collections.abc import Callable
from contextvars import Context
from heapq import heappop, heappush
from itertools import count
from typing import Any, TypeVar, TypeVarTuple

T = TypeVar("T")
Ts = TypeVarTuple("Ts")

QUANTA_PER_S = 2**30
# Turns of the loop without any progress of time before it is called a livelock.
SPIN_LIMIT = 200_000


class SimStuck(Exception):
    """Nothing will ever happen again, or everything happens at one instant."""


class SimLoop(asyncio.BaseEventLoop):
    """The loop of the whole simulation; nodes run on ``NodeLoop``s over it.

    What is due at the same instant runs in the order in which it was scheduled.
    """

    _ready: deque[asyncio.Handle]

    def __init__(self) -> None:
        super().__init__()
        # The virtual time since the simulation began.
        self.now_s = 0.0
        # The simulated process that runs just now: asyncio's own answer costs a system
        # call.
        self.running: asyncio.AbstractEventLoop | None = None
        self._timers: list[tuple[float, int, asyncio.TimerHandle]] = []
        self._numbers = count()
        self._turns = 0
        self.set_debug(False)

    def time(self) -> float:
        """Return the virtual time in seconds since the simulation began."""
        return self.now_s

    def _write_to_self(self) -> None:
        """Called when an unfinished async generator is freed; no thread must wake."""

    def time_here(self) -> float:
        """Return the time as the running loop tells it: a node has its own clock."""
        if self.running is None:
            raise RuntimeError("no loop runs here: this is a worker's job")
        return self.running.time()

    def advance(self, seconds: float) -> None:
        """Let time pass without running anything (what a computation costs)."""
        self.now_s = quantized(self.now_s + seconds)

    def run_as(
        self, loop: asyncio.AbstractEventLoop | None, action: Callable[[], T]
    ) -> T:
        """Call ``action`` at once, as code of ``loop`` (None: of a thread)."""
        outer, self.running = self.running, loop
        events._set_running_loop(loop)
        try:
            return action()
        finally:
            self.running = outer
            events._set_running_loop(outer)

    # -- scheduling

    def call_soon(
        self,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> asyncio.Handle:
        """Run ``callback`` in the next turn."""
        handle = asyncio.Handle(callback, args, self, context)
        self._ready.append(handle)
        return handle

    def call_at(
        self,
        when: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        """Schedule at the first quantum not before ``when``."""
        timer = asyncio.TimerHandle(when, callback, args, self, context)
        self.schedule(when, timer)
        return timer

    def schedule(self, due_s: float, timer: asyncio.TimerHandle) -> None:
        """Run ``timer`` at ``due_s``; one of a node is handed to its own loop then."""
        heappush(self._timers, (quantized(due_s), next(self._numbers), timer))

    def ready(self, handle: asyncio.Handle) -> None:
        """Run ``handle`` in the next turn."""
        self._ready.append(handle)

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Nothing to do: it is dropped when it comes due."""

    # -- running

    def run_forever(self) -> None:
        """Run until ``stop``."""
        self.running = self
        try:
            super().run_forever()
        finally:
            self.running = None

    def _run_once(self) -> None:
        """Run what is ready and what is due; if nothing is, move time to the next."""
        ready, timers = self._ready, self._timers
        if not ready and not self._stopping:  # type: ignore[attr-defined]
            self._wait()
        self._turns += 1
        if self._turns > SPIN_LIMIT:
            raise SimStuck(f"time stands still at {self.now_s:.6f} s")
        while timers and timers[0][0] <= self.now_s:
            ready.append(heappop(timers)[2])
        for _ in range(len(ready)):
            handle: Any = ready.popleft()
            if handle._cancelled:
                continue
            if handle._loop is self:
                handle._run()
            else:
                handle._loop.came_due(handle)

    def _wait(self) -> None:
        timers = self._timers
        while timers and timers[0][2].cancelled():
            heappop(timers)
        if not timers:
            raise SimStuck(f"nothing is scheduled at {self.now_s:.3f} s")
        if timers[0][0] > self.now_s:
            self.now_s, self._turns = timers[0][0], 0

    def __del__(self, *_: object) -> None:
        """Nothing to release, so nothing to warn of."""


def quantized(time_s: float) -> float:
    """Return the first quantum that is not before ``time_s``."""
    return math.ceil(time_s * QUANTA_PER_S) / QUANTA_PER_S
