"""An event loop in a thread of its own, shared by all blocking clients of a process.

    add the first client --> the thread starts --> close the last client --> it ends
                                   |
                                   +--the process ends--> open clients are closed

A forked child has none of its parent's threads, so its first client starts a new
thread. In a process that uWSGI may fork at any time, the thread runs only while a
caller is waiting for a result.
"""

import asyncio
import atexit
import logging
import operator
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from registry.client import uwsgi
from registry.client.aio import AsyncRegistry
from registry.client.background import in_background
from registry.client.errors import ClientClosed
from registry.client.forks import PerProcess
from registry.client.private_apis.greenlets import new_event_loop
from registry.support.outbound.lookups import Lookups, are_threads_green

END_THREAD_WITHIN_S = 5.0
PAUSE_WITHIN_S = 1.0
# How often a waiting thread checks that the loop still runs.
CHECK_EVERY_S = 1.0

_CLOSED = "the client was closed during the call"
_log = logging.getLogger("registry.client")


class LoopThread:
    """Runs an event loop in its own thread, for the blocking clients.

    Other threads give the loop a coroutine, and wait for the result.

    Invariant: the thread runs while there are ``_clients``, unless it is paused.
    """

    def __init__(self, *, may_pause: bool = True) -> None:
        # A blocking client holds this lock while it starts. So if several threads make
        # their first call at the same time, the client starts only once.
        self.starting = threading.Lock()
        self._lock = threading.Lock()
        self._clients: set[AsyncRegistry] = set()
        self._running: tuple[asyncio.AbstractEventLoop, threading.Thread] | None = None
        self._lookups = Lookups()
        # True if uWSGI lets the loop's thread run only while a caller waits for that
        # thread. The instance lists in memory may then be out of date.
        self.may_stand_still = uwsgi.stops_threads()
        self._may_pause = may_pause
        self._waiting = 0
        # The function that resumes the paused thread; None while the thread is not
        # paused.
        self._resume: Callable[[], None] | None = None

    def add(self, client: AsyncRegistry) -> asyncio.AbstractEventLoop:
        """Add a client, and return the loop. Call ``close`` for that client later."""
        with self._lock:
            if self._running is None:
                loop, self._lookups = new_event_loop(), Lookups()
                self._lookups.serve(loop)
                thread = threading.Thread(
                    target=_serve, args=(loop,), name="registry-client", daemon=True
                )
                thread.start()
                self._running = loop, thread
            self._clients.add(client)
            return self._running[0]

    def close(self, client: AsyncRegistry) -> None:
        """Close a client, and wait until it is closed.

        Closing the last client also ends the loop's thread.
        """
        with self._lock:
            if self._running is None or client not in self._clients:
                return
            loop, thread = self._running
        with self.awake():
            try:
                wait_for(loop, client.close())
            finally:
                with self._lock:
                    self._clients.discard(client)
                    is_last = not self._clients and self._running is not None
                    if is_last:
                        self._running = None
                if is_last:
                    loop.call_soon_threadsafe(loop.stop)
                    thread.join(END_THREAD_WITHIN_S)

    def close_later(self, client: AsyncRegistry) -> None:
        """Close a garbage-collected client without waiting; safe in any thread."""
        # Take no lock: the garbage collector can call this method in a thread that
        # already holds the lock.
        if self._running is not None and client in self._clients:
            loop = self._running[0]
            loop.call_soon_threadsafe(
                lambda: in_background(self._close(client), name="registry close")
            )

    def end(self) -> None:
        """Close the clients that are still open, at the end of the process."""
        for client in tuple(self._clients):
            try:
                self.close(client)
            except Exception:
                _log.exception("A client could not be closed")

    @contextmanager
    def awake(self) -> Iterator[None]:
        """Keep the loop's thread running during the block, even under uWSGI."""
        if not (self.may_stand_still or uwsgi.stops_threads()):
            yield
            return
        with self._lock:
            self._waiting += 1
            resume, self._resume = self._resume, None
            if resume is not None:
                resume()
        try:
            yield
        finally:
            with self._lock:
                self._waiting -= 1
                self.may_stand_still = uwsgi.stops_threads()
                if not self._waiting and self._may_pause and uwsgi.may_fork():
                    self._pause()

    def _pause(self) -> None:
        """Pause the loop's thread, and wait until none of our threads needs the GIL."""
        if self._running is None or are_threads_green():
            return
        paused, resumed = threading.Lock(), threading.Lock()
        paused.acquire()
        resumed.acquire()
        self._resume = resumed.release
        # The loop's thread releases ``paused`` and then blocks on ``resumed``. Both
        # steps run within one call into C, so the thread keeps the GIL between them.
        # When this thread runs again, the loop's thread is therefore already blocked,
        # and does not wait for the GIL when uWSGI forks.
        steps: tuple[Callable[[], object], ...] = paused.release, resumed.acquire
        self._running[0].call_soon_threadsafe(list, map(operator.call, steps))
        paused.acquire(timeout=PAUSE_WITHIN_S)
        self._lookups.join(PAUSE_WITHIN_S)

    async def _close(self, client: AsyncRegistry) -> None:
        await client.close()
        self._clients.discard(client)


shared = PerProcess(LoopThread)
# A second loop thread, which is not paused when uWSGI may fork. It is a fallback: under
# uWSGI, a child process normally sends a registration's heartbeats (see ``Deputy``). If
# that process cannot start, this thread sends the heartbeats, and so it must keep
# running. That is rarely a problem: the thread is idle between heartbeats, so a fork
# seldom happens while the thread is working.
never_paused = PerProcess(lambda: LoopThread(may_pause=False))
atexit.register(lambda: shared().end())
atexit.register(lambda: never_paused().end())


def close_later(client: AsyncRegistry) -> None:
    """Close a client that was garbage collected, if it belongs to this process."""
    shared().close_later(client)


def wait_for[T](loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, T]) -> T:
    """Run ``work`` on the loop of another thread, and return its result.

    An interrupt of this thread (ctrl-C) cancels the work. Raises ClientClosed if
    another thread closes the client before the work is done.
    """
    with shared().awake():
        return _result(loop, work)


def _result[T](loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, T]) -> T:
    # Wait on a plain lock, which a ctrl-C can interrupt safely. If we waited on a
    # future of ``run_coroutine_threadsafe``, a ctrl-C could turn into a RuntimeError,
    # or block the loop's thread.
    done = threading.Lock()
    done.acquire()
    task: asyncio.Task[T] | None = None
    outcome: tuple[T] | BaseException

    def start() -> None:
        nonlocal task
        task = loop.create_task(work)
        task.add_done_callback(finish)

    def finish(ended: asyncio.Task[T]) -> None:
        nonlocal task, outcome
        # Drop the reference to the task here, in the loop's thread. If the waiting
        # thread freed the task, a ctrl-C during the task's finalizer would be lost,
        # because Python ignores exceptions in finalizers.
        task = None
        if ended.cancelled():
            outcome = ClientClosed(_CLOSED)
        else:
            error = ended.exception()
            outcome = (ended.result(),) if error is None else error
        done.release()

    def cancel() -> None:
        if task is not None:
            task.cancel()

    try:
        loop.call_soon_threadsafe(start)
        # A loop that is shutting down never starts the work, so check regularly
        # whether the loop has closed.
        while not done.acquire(timeout=CHECK_EVERY_S):
            if loop.is_closed():
                raise ClientClosed(_CLOSED)
    except RuntimeError:  # The loop is closed.
        work.close()
        raise ClientClosed(_CLOSED) from None
    except BaseException:
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(cancel)
        raise
    if isinstance(outcome, BaseException):
        raise outcome
    return outcome[0]


def _serve(loop: asyncio.AbstractEventLoop) -> None:
    asyncio.set_event_loop(loop)
    try:
        loop.run_forever()
        _end_tasks(loop)
        loop.run_until_complete(loop.shutdown_asyncgens())
        _end_tasks(loop)  # Other threads may have added tasks meanwhile.
    finally:
        loop.close()


def _end_tasks(loop: asyncio.AbstractEventLoop) -> None:
    while left := asyncio.all_tasks(loop):
        for task in left:
            task.cancel()
        loop.run_until_complete(asyncio.gather(*left, return_exceptions=True))
