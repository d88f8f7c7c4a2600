"""Runs coroutines as *jobs*, which cost a fraction of what asyncio tasks cost.

All jobs that wait for the same future resume in a single callback. Each job implements
the task methods that ``asyncio.timeout`` needs, and is the current task while it runs
(see "Extending asyncio" in Python's manual).
"""

import asyncio
from asyncio import _enter_task, _leave_task
from collections.abc import Callable, Generator
from typing import Any

import msgspec

# The time limit for running one batch of jobs, which all resume in one callback of the
# event loop. Jobs that have not had their turn by then run in the loop's next
# iteration.
MAX_RUN_S = 0.02


class Job(msgspec.Struct, eq=False):
    """A lightweight task. Its coroutine must handle its own errors."""

    # The iterator that drives the coroutine, as returned by its ``__await__``. We call
    # ``next(steps, default)`` on it. When the coroutine has finished, that returns the
    # default, which is cheaper than raising StopIteration.
    steps: Generator[Any]
    awaited: asyncio.Future[Any] | None = None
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

    def __init__(self, now_s: Callable[[], float], after: Callable[[], None]) -> None:
        """``after`` is called after each batch of jobs has run."""
        self._loop = asyncio.get_running_loop()
        self._now_s = now_s
        self._after = after
        # Maps each future to the jobs that wait for it. The jobs under the key None run
        # in the loop's next iteration.
        self._waiting: dict[object, list[Job]] = {}

    def add(self, job: Job) -> None:
        """Resume a job when its future is done, or soon if it awaits no future."""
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
        loop, now_s, waiting = self._loop, self._now_s, self._waiting
        jobs: list[Any] = waiting.pop(awaited)
        until_s = now_s() + MAX_RUN_S
        for job in jobs:
            if now_s() > until_s:
                job.awaited = None
                self.add(job)
                continue
            _enter_task(loop, job)
            try:
                if job.must_cancel:
                    job.must_cancel = False
                    future = job.steps.throw(asyncio.CancelledError())
                elif (future := next(job.steps, job)) is job:
                    continue
            except StopIteration, asyncio.CancelledError:
                continue
            except Exception as defect:  # The other jobs continue.
                loop.call_exception_handler(
                    {"message": "A job failed", "exception": defect}
                )
                continue
            finally:
                _leave_task(loop, job)
            if future is not None:
                future._asyncio_future_blocking = False
            job.awaited = future
            if future in waiting:  # The usual case, which saves a call of ``add``.
                waiting[future].append(job)
            else:
                self.add(job)
        self._after()
