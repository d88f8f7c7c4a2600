"""The ``with`` or ``async with`` block of a lock.

    wait for the grant --> the work --> release --> LockLost, if it was lost meanwhile

Losing the lock cancels an ``async with`` block. A thread cannot be interrupted, so a
``with`` block must check its lock. In both cases, the lock is released after the work
has ended.

On SIGTERM, the library first stops the work, and then passes the signal on to the
program. LockLost is raised only after that, so that a program without a signal handler
exits as usual, and not with a traceback.
"""

import asyncio
import logging
import os
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    asynccontextmanager,
    contextmanager,
    nullcontext,
    suppress,
)
from typing import Any

from registry.client import uwsgi
from registry.client.errors import ClientClosed, LockLost, Refused
from registry.client.locking.contender import STOP_S, Contender
from registry.client.locking.lock import LAST_SHARE, Lock
from registry.client.locking.locks import Locks, Run
from registry.client.signals import DEPARTURES
from registry.client.unentered import Reminder

# If a lock is lost, its ``async with`` block is cancelled. The block may keep running
# anyway, and is then cancelled a second time. The second cancellation comes after this
# fraction of the TTL, or shortly before the registry can give the lock to another
# client, whichever is later.
AGAIN_SHARE = 1 / 5
_SIGNAL_LOOK_S = 0.05

# Creates a ``Contender``: the object that waits for a lock, holds it and releases it.
# The second argument becomes the contender's ``on_change`` callback.
NewContender = Callable[[Locks, Callable[[Lock], None]], Contender]

_log = logging.getLogger("registry.client")


class _Nesting(threading.local):
    depth = 0


_nesting = _Nesting()


class LockBlock:
    """The context manager that holds a lock while its block runs. Single use.

    Use ``async with`` for ``AsyncRegistry``, and ``with`` for ``Registry``.
    """

    def __init__(
        self,
        call: str,
        locks: Callable[[], Locks],
        new: NewContender,
        *,
        wait_s: float | None,
        is_election: bool = False,
    ) -> None:
        """``call`` names the method that the program called; error messages show it."""
        self._call = call
        self._locks = locks
        self._new = new
        self._wait_s = wait_s
        self._is_election = is_election
        self._block: Any = None
        self._reminder = Reminder(
            f"{call} has not been entered, so it holds no lock. Do the work inside"
            " `with` or `async with`",
            depth=2,
        )

    def __enter__(self) -> Lock:
        locks = self._begin()
        if locks.blocking is None:
            raise TypeError(f"with AsyncRegistry, {self._call} needs `async with`")
        if uwsgi.may_fork():
            raise Refused(
                "no thread can renew a lock while uWSGI loads the application: take the"
                " lock in a worker, or set lazy-apps"
            )
        block: AbstractContextManager[Lock] = self._blocking(locks, *locks.blocking)
        self._block = block
        return block.__enter__()

    def __exit__(self, *error: Any) -> None:
        self._block.__exit__(*error)

    async def __aenter__(self) -> Lock:
        locks = self._begin()
        if locks.blocking is not None:
            raise TypeError(
                f"with Registry, {self._call} needs `with`; for asyncio, use"
                " AsyncRegistry"
            )
        block: AbstractAsyncContextManager[Lock] = self._cancelling(locks)
        self._block = block
        return await block.__aenter__()

    async def __aexit__(self, *error: Any) -> None:
        await self._block.__aexit__(*error)

    def _begin(self) -> Locks:
        self._reminder.entered()
        if self._block is not None:
            raise TypeError(f"call {self._call} again for each block")
        return self._locks()

    @asynccontextmanager
    async def _cancelling(self, locks: Locks) -> AsyncIterator[Lock]:
        canceller = _Canceller()
        contender = self._new(locks, canceller.on_change)
        try:
            with self._stopped_by_sigterm(contender, asyncio.get_running_loop()):
                try:
                    lock = await contender.acquire(self._wait_s)
                    with canceller.during(lock):
                        yield lock
                finally:
                    await contender.release()
        except LockLost, ClientClosed:
            while DEPARTURES.holds_signal:
                await asyncio.sleep(_SIGNAL_LOOK_S)
            raise

    @contextmanager
    def _blocking(
        self, locks: Locks, loop: asyncio.AbstractEventLoop, run: Run
    ) -> Iterator[Lock]:
        contender, pid = self._new(locks, lambda _lock: None), os.getpid()
        _nesting.depth += 1
        try:
            with self._stopped_by_sigterm(contender, loop):
                try:
                    lock = run(contender.acquire(self._wait_s))
                    lock.check()
                    yield lock
                    lock.check()
                finally:
                    if pid == os.getpid():
                        with suppress(ClientClosed):
                            run(contender.release())
        except LockLost, ClientClosed:
            # After a SIGTERM, delay this error until the library has passed the signal
            # on to the program, so that the program exits without a traceback. Only the
            # outermost lock block may wait here. An inner block would deadlock: the
            # library holds the signal back until the outer blocks have ended, and they
            # end only when this error reaches them.
            while _nesting.depth == 1 and DEPARTURES.holds_signal:
                time.sleep(_SIGNAL_LOOK_S)
            raise
        finally:
            _nesting.depth -= 1

    def _stopped_by_sigterm(
        self, contender: Contender, loop: asyncio.AbstractEventLoop
    ) -> AbstractContextManager[object]:
        async def stop() -> None:
            await asyncio.wait([contender.stop("the process has got SIGTERM")])

        if self._is_election:
            # An election needs no SIGTERM hook of its own: its candidate is stopped
            # when the instance deregisters.
            return nullcontext()
        return DEPARTURES.last(stop, loop, within_s=STOP_S)


class _Canceller:
    """Cancels the task in a lock's block when the lock is lost.

    The block then raises LockLost instead of CancelledError. Like ``asyncio.timeout``,
    this class counts its own cancellations, so a cancellation from another source still
    raises CancelledError.
    """

    def __init__(self) -> None:
        # The task that runs the ``with`` block; None outside that block.
        self._task: asyncio.Task[Any] | None = None
        self._cancels = 0
        self._again: asyncio.TimerHandle | None = None

    @contextmanager
    def during(self, lock: Lock) -> Iterator[None]:
        lock.check()
        task = self._task = asyncio.current_task()
        assert task is not None
        before = task.cancelling()
        try:
            yield
        except asyncio.CancelledError:
            if not self._cancels or task.cancelling() - self._cancels > before:
                raise
        finally:
            self._task = None
            if self._again is not None:
                self._again.cancel()
            for _ in range(self._cancels):
                task.uncancel()
        lock.check()

    def on_change(self, lock: Lock) -> None:
        if self._task is None or lock.is_held:
            return
        if self._cancels == 1:
            _log.warning(
                "The block of the lost lock %s still runs, so it is cancelled again",
                lock.name,
            )
        if self._task.cancel():
            self._cancels += 1
            after_s = max(
                lock.ttl_s * AGAIN_SHARE, lock.ttl_s * LAST_SHARE - lock.age_s
            )
            loop = self._task.get_loop()
            self._again = loop.call_later(after_s, self.on_change, lock)
