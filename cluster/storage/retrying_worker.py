"""Retries a disk job that failed for lack of space or another resource.

To the rest of the replica this looks like a slow disk: nothing that depends on the job
happens before it is done, and later jobs wait behind it.

1. Jobs are numbered, and run in that order. A job whose predecessor is not done is
   skipped and queued again, so that no later job writes after a gap.
2. Only the worker thread uses ``_next``. Only the event loop uses the other attributes.
"""

from collections.abc import Callable
from functools import partial

from cluster.ports import Worker
from cluster.storage.exhaustion import lacking


class _OutOfTurn(Exception):
    """An earlier job is not done yet."""


class RetryingWorker:
    """A worker that retries a job after a temporary error, such as a full disk.

    `exhaustion` lists those errors. The code that uses this worker must call ``repeat``
    periodically to start the retry.
    """

    def __init__(self, worker: Worker) -> None:
        self._worker = worker
        # Jobs are numbered from 0. ``_submitted`` is the number that the next submitted
        # job will get. ``_next`` is the number of the job that must run next.
        self._submitted = 0
        self._next = 0
        # The jobs that wait for a retry, by number, with their callbacks.
        self._waiting: dict[int, Callable[[], None]] = {}
        self._is_repeating = False
        # Why the first waiting job failed; None if no job waits.
        self.error: BaseException | None = None

    def submit[T](
        self,
        job: Callable[[], T],
        done: Callable[[T], None],
        failed: Callable[[BaseException], None],
    ) -> None:
        """Run ``job`` after all earlier jobs, and then call ``done(result)``.

        ``failed(error)`` is called only for errors that waiting cannot fix.
        """
        self._submitted += 1
        self._start(self._submitted - 1, job, done, failed)

    def _start[T](
        self,
        number: int,
        job: Callable[[], T],
        done: Callable[[T], None],
        failed: Callable[[BaseException], None],
    ) -> None:
        # These closures must form no reference cycle. A cycle for each write of the log
        # would make the garbage collector pause the event loop every few seconds.
        def run() -> T:
            if number != self._next:
                raise _OutOfTurn
            result = job()
            self._next = number + 1
            return result

        def finished(result: T) -> None:
            self._is_repeating = False
            self.error = None
            done(result)
            if following := self._waiting.pop(number + 1, None):
                following()

        def came_back(error: BaseException) -> None:
            if lacking(error):
                self._is_repeating = False
                self.error = error
            elif not isinstance(error, _OutOfTurn):
                failed(error)
                return
            self._waiting[number] = partial(self._start, number, job, done, failed)

        self._worker.submit(run, finished, came_back)

    def repeat(self) -> bool:
        """Retry the first waiting job.

        Returns False if no job waits, or if a retry is running already.
        """
        if self.error is None or self._is_repeating:
            return False
        self._is_repeating = True
        self._waiting.pop(min(self._waiting))()
        return True
