"""Wraps callbacks so that an exception in them ends the process.

Without this wrapper, the event loop would only log the exception. The process would
keep running although the rest of the callback never ran. For example, a finished disk
sync would never be counted, or no further snapshot would be made.
"""

from collections.abc import Callable
from typing import NoReturn

from cluster.ports import Worker


def fail_stop[**P](
    callback: Callable[P, None], fatal: Callable[[str], NoReturn]
) -> Callable[P, None]:
    """Return ``callback`` with any exception turned into a call of ``fatal``."""

    def call(*args: P.args, **kwargs: P.kwargs) -> None:
        try:
            callback(*args, **kwargs)
        except Exception as error:
            fatal(f"{callback.__qualname__}: {type(error).__name__}: {error}")

    # Copy only the name: `functools.wraps` would take longer than the callback itself.
    call.__qualname__ = callback.__qualname__
    return call


class FailStopWorker:
    """Wraps a worker so that an exception in a job's callback ends the process."""

    def __init__(self, worker: Worker, fatal: Callable[[str], NoReturn]) -> None:
        self._worker = worker
        self._fatal = fatal

    def submit[T](
        self,
        job: Callable[[], T],
        done: Callable[[T], None],
        failed: Callable[[BaseException], None],
    ) -> None:
        """Run ``job`` in the thread, then ``done(result)`` or ``failed(error)``."""
        self._worker.submit(
            job, fail_stop(done, self._fatal), fail_stop(failed, self._fatal)
        )

    async def close(self) -> None:
        """Finish what was submitted and end the thread."""
        await self._worker.close()
