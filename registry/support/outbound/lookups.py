"""Threads for jobs that may hang and cannot be interrupted, such as name lookups."""

import asyncio
import sys
import threading
import time
import weakref
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

# The maximum number of running threads; further jobs fail. Without this limit, a
# resolver that hangs would cost a new thread for each try.
MAX_THREADS = 256

_loops: weakref.WeakSet[asyncio.AbstractEventLoop] = weakref.WeakSet()


def are_threads_green() -> bool:
    """True if a new thread would be a greenlet."""
    gevent, eventlet = map(sys.modules.get, ("gevent.monkey", "eventlet.patcher"))
    return bool(
        (gevent and gevent.is_module_patched("threading"))
        or (eventlet and eventlet.is_monkey_patched("thread"))
    )


def has_lookups(loop: asyncio.AbstractEventLoop) -> bool:
    """True for a blocking client's loop, which has ``Lookups`` as its executor."""
    return loop in _loops


class Lookups(ThreadPoolExecutor):
    """Runs each job in a daemon thread of its own. Only one thread may submit.

    The standard pool does not work here, because Python joins its threads when the
    process exits. After a fork that skips Python's hooks, the child would then wait
    forever for threads that exist only in its parent. This class inherits from
    ThreadPoolExecutor only because asyncio demands it.
    """

    def __init__(self) -> None:
        super().__init__()
        self._started: list[threading.Thread] = []
        self._is_green = are_threads_green()

    def serve(self, loop: asyncio.AbstractEventLoop) -> None:
        """Become the loop's default executor, in which asyncio resolves host names."""
        loop.set_default_executor(self)
        _loops.add(loop)

    def submit[T](
        self, job: Callable[..., T], /, *args: Any, **kwargs: Any
    ) -> Future[T]:
        """Start a job, which cannot be cancelled.

        Raises OSError, like a failed lookup, if no more threads can be started.
        """
        future: Future[T] = Future()
        future.set_running_or_notify_cancel()

        def run() -> None:
            try:
                future.set_result(job(*args, **kwargs))
            except BaseException as error:
                future.set_exception(error)

        if are_threads_green() and not self._is_green:
            # gevent or eventlet has turned threads into greenlets since the loop was
            # created. A loop that was created before that never yields to a greenlet,
            # so a new "thread" would never run. Run the job right here instead.
            run()
            return future
        running = [one for one in self._started if one.is_alive()]
        if len(running) >= MAX_THREADS:
            raise OSError("too many look-ups of host names are waiting for an answer")
        thread = threading.Thread(target=run, name="registry-lookup", daemon=True)
        try:
            thread.start()
        except RuntimeError as error:  # The process may start no more threads.
            raise OSError(str(error)) from None
        self._started = [*running, thread]
        return future

    def join(self, within_s: float) -> None:
        """Wait for the jobs that have started."""
        until_s = time.monotonic() + within_s
        for thread in self._started:
            thread.join(max(0.0, until_s - time.monotonic()))
