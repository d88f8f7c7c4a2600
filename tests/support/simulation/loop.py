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
from asyncio import events
from collections import deque
from collections.abc import Callable
from contextvars import Context, copy_context
from heapq import heappop, heappush
from itertools import count
from math import ceil
from typing import Any

QUANTA_PER_S = 2.0**30
# Turns of the loop without any progress of time before it is called a livelock.
SPIN_LIMIT = 200_000


class SimStuck(Exception):
    """Nothing will ever happen again, or everything happens at one instant."""


class Callback:
    """Stands in for asyncio's handles, whose support for debugging is slow."""

    __slots__ = ("_args", "_context", "_when", "function", "loop")

    def __init__(
        self,
        function: Callable[..., object],
        args: tuple[object, ...],
        loop: Any,
        context: Context | None,
        when: float = 0.0,
    ) -> None:
        # None once it is cancelled.
        self.function: Any = function
        self.loop = loop
        self._args = args
        self._context = copy_context() if context is None else context
        self._when = when

    def when(self) -> float:
        return self._when

    def cancel(self) -> None:
        self.function, self._args = None, ()

    def cancelled(self) -> bool:
        return self.function is None

    def run(self) -> None:
        try:
            self._context.run(self.function, *self._args)
        except SystemExit, KeyboardInterrupt:
            raise
        except BaseException as error:
            message = f"Exception in callback {self.function!r}"
            self.loop.call_exception_handler(
                {"message": message, "exception": error, "handle": self}
            )


class SimLoop(asyncio.BaseEventLoop):
    """The loop of the whole simulation; nodes run on ``NodeLoop``s over it.

    What is due at the same instant runs in the order in which it was scheduled.
    """

    def __init__(self) -> None:
        super().__init__()
        # The virtual time since the simulation began.
        self.now_s = 0.0
        # The simulated process that runs just now: asyncio's own answer costs a system
        # call.
        self.running: asyncio.AbstractEventLoop | None = None
        # For the next turn: callbacks, and the functions that give nodes their turns.
        self._ready: deque[Callback | Callable[[], None]] = deque()
        self.give_turn = self._ready.append
        self._timers: list[tuple[float, int, Callback]] = []
        self._numbers = count()
        self._turns = 0
        self.set_debug(False)

    def time(self) -> float:
        """Return the virtual time in seconds since the simulation began."""
        return self.now_s

    def time_here(self) -> float:
        """Return the time as the running loop tells it: a node has its own clock."""
        if self.running is None:
            raise RuntimeError("no loop runs here: this is a worker's job")
        return self.running.time()

    def advance(self, seconds: float) -> None:
        """Let time pass without running anything (what a computation costs)."""
        self.now_s = ceil((self.now_s + seconds) * QUANTA_PER_S) / QUANTA_PER_S

    def switch_to(self, loop: asyncio.AbstractEventLoop | None) -> None:
        """Make ``loop`` the running one. Telling asyncio costs a system call."""
        if loop is not self.running:
            self.running = loop
            events._set_running_loop(loop)

    def run_as[T](
        self, loop: asyncio.AbstractEventLoop | None, action: Callable[[], T]
    ) -> T:
        """Call ``action`` at once, as code of ``loop`` (None: of a thread)."""
        outer = self.running
        self.switch_to(loop)
        try:
            return action()
        finally:
            self.switch_to(outer)

    # -- scheduling

    def call_soon[*Ts](
        self,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> Callback:
        """Run ``callback`` in the next turn."""
        handle = Callback(callback, args, self, context)
        self._ready.append(handle)
        return handle

    call_soon_threadsafe = call_soon

    def call_later[*Ts](
        self,
        delay: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> Callback:
        """Run ``callback`` once ``delay`` seconds have passed."""
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at[*Ts](
        self,
        when: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> Callback:
        """Schedule at the first quantum not before ``when``."""
        timer = Callback(callback, args, self, context, when)
        self.schedule(when, timer)
        return timer

    def schedule(self, due_s: float, timer: Callback) -> None:
        """Run ``timer`` at ``due_s``; one of a node is handed to its own loop then."""
        due_s = ceil(due_s * QUANTA_PER_S) / QUANTA_PER_S
        heappush(self._timers, (due_s, next(self._numbers), timer))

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
            due = ready.popleft()
            if type(due) is not Callback:
                due()
            elif due.function is None:
                continue
            elif due.loop is self:
                self.switch_to(self)
                due.run()
            else:
                due.loop.came_due(due)

    def _wait(self) -> None:
        timers = self._timers
        while timers and timers[0][2].function is None:
            heappop(timers)
        if not timers:
            raise SimStuck(f"nothing is scheduled at {self.now_s:.3f} s")
        if timers[0][0] > self.now_s:
            self.now_s, self._turns = timers[0][0], 0

    def __del__(self, *_: object) -> None:
        """Nothing to release, so nothing to warn of."""
