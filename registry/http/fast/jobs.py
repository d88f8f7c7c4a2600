"""Runs coroutines for a fraction of the cost of tasks.

All that wait for one future continue in one callback. Each has what ``asyncio.timeout``
needs of a task, and is announced as "Extending asyncio" in Python's manual describes.
"""

import asyncio
from asyncio import _enter_task, _leave_task
from collections.abc import Callable, Coroutine
from typing import Any

import msgspec


class Job(msgspec.Struct, eq=False):
    """A coroutine that handles its own errors."""

    coroutine: Coroutine[Any, Any, None]
    awaited: "asyncio.Future[Any] | None" = None
    cancels: int = 0
    must_cancel: bool = False

    def cancel(self) -> None:
        self.cancels += 1
        if self.awaited is None or not self.awaited.cancel():
            self.must_cancel = True

    def cancelling(self) -> int:
        return self.cancels

    def uncancel(self) -> int:
        self.cancels -= 1
        return self.cancels


class Jobs:
    """The jobs of one event loop."""

    def __init__(self, after: Callable[[], None]) -> None:
        """``after`` is called whenever some jobs have run."""
        self._loop = asyncio.get_running_loop()
        self._after = after
        # By what they wait for; None: the next turn.
        self._waiting: dict[object, list[Job]] = {}

    def add(self, job: Job) -> None:
        """Continue a job when its future is done, or else in the next turn."""
        awaited = job.awaited
        if (others := self._waiting.get(awaited)) is not None:
            others.append(job)
            return
        self._waiting[awaited] = [job]
        if awaited is None:
            self._loop.call_soon(self._run, None)
        else:
            awaited.add_done_callback(self._run)

    def _run(self, awaited: object) -> None:
        loop = self._loop
        jobs: list[Any] = self._waiting.pop(awaited)
        for job in jobs:
            _enter_task(loop, job)
            try:
                if job.must_cancel:
                    job.must_cancel = False
                    future = job.coroutine.throw(asyncio.CancelledError())
                else:
                    future = job.coroutine.send(None)
            except (StopIteration, asyncio.CancelledError):
                continue
            finally:
                _leave_task(loop, job)
            if future is not None:
                future._asyncio_future_blocking = False
            job.awaited = future
            self.add(job)
        self._after()
