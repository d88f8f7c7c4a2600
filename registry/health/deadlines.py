"""Timeouts that share their timers, for probes that begin in groups.

`asyncio.timeout` sets a timer for each use, which is a large part of a probe's cost.
The clock of uvloop counts whole milliseconds, so probes that begin together have only a
few distinct deadlines, and can share a few timers.
"""

import asyncio
from typing import Any


class Deadlines:
    """Keeps one timer for each distinct expiry time."""

    def __init__(self) -> None:
        self._due: dict[float, tuple[asyncio.TimerHandle, dict[Deadline, None]]] = {}

    def add(
        self, deadline: Deadline, loop: asyncio.AbstractEventLoop, after_s: float
    ) -> float:
        """Schedule a deadline, and return the time at which it will expire."""
        at_s = loop.time() + after_s
        if at_s not in self._due:
            self._due[at_s] = loop.call_at(at_s, self._expire, at_s), {}
        self._due[at_s][1][deadline] = None
        return at_s

    def remove(self, deadline: Deadline, at_s: float) -> None:
        """Forget a deadline that has not expired."""
        timer, waiting = self._due[at_s]
        del waiting[deadline]
        if not waiting:
            timer.cancel()
            del self._due[at_s]

    def _expire(self, at_s: float) -> None:
        for deadline in self._due.pop(at_s)[1]:
            deadline.has_expired = True
            deadline.task.cancel()


class Deadline:
    """Like `asyncio.timeout`, but for a plain `with`."""

    __slots__ = ("_after_s", "_at_s", "_deadlines", "has_expired", "task")
    task: asyncio.Task[Any]

    def __init__(self, deadlines: Deadlines, after_s: float) -> None:
        self._deadlines, self._after_s = deadlines, after_s
        self.has_expired = False

    def __enter__(self) -> None:
        task = asyncio.current_task()
        assert task is not None
        self.task = task
        self._at_s = self._deadlines.add(self, task.get_loop(), self._after_s)

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if not self.has_expired:
            self._deadlines.remove(self, self._at_s)
        elif not self.task.uncancel() and kind is asyncio.CancelledError:
            raise TimeoutError
