"""Delays SIGTERM until the registrations of this process have deregistered.

    SIGTERM -> all registrations leave -> SIGTERM again, for the former handler

Otherwise a server would stop listening first, and still get calls while it is listed. A
second SIGTERM is passed on at once. If an event loop hangs, the first SIGTERM is passed
on after a timeout.

Some event loops handle the signal themselves (``loop.add_signal_handler``, as in
aiohttp's ``run_app``). Their handlers cannot be delayed, so registrations then leave
when their ``with`` block ends.

If the program has no SIGTERM handler, the signal is going to kill the process. Its
locks are then released after the deregistrations, so that other processes can take them
at once. A program with a handler keeps its locks, because only the program knows when
its work ends.

Signal handlers belong to the process, so this module has global state.
"""

import asyncio
import os
import signal
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import Context
from dataclasses import dataclass
from types import FrameType

Leave = Callable[[], Awaitable[None]]
# After SIGTERM, registrations and locks get this much time to end, on top of their own
# time limits.
EXTRA_S = 1.0
_LOOPS = ("asyncio", "uvloop")


@dataclass(frozen=True, slots=True)
class _Departure:
    """A registration or lock that must end before the process does."""

    loop: asyncio.AbstractEventLoop
    within_s: float
    is_lock: bool = False


class Departures:
    """The registrations and locks that must end before SIGTERM takes effect.

    Invariant: our handler is installed while ``_waiting`` is not empty, unless the
    program has replaced it.
    """

    def __init__(self) -> None:
        self._waiting: dict[Leave, _Departure] = {}
        self._leaving: set[Leave] | None = None
        # The locks that still have to be released. They are also in ``_leaving``, but
        # their release begins only after all registrations have ended.
        self._later: dict[Leave, _Departure] = {}
        self._until_s = 0.0
        self._tasks: set[asyncio.Future[None]] = set()
        self._before: object = signal.SIG_DFL
        # Reentrant, as the handler can interrupt the main thread anywhere.
        self._lock = threading.RLock()
        self._pid = os.getpid()

    @property
    def holds_signal(self) -> bool:
        """True while a SIGTERM is being delayed, and the delay has not timed out."""
        is_held = self._leaving is not None and self._pid == os.getpid()
        return is_held and time.monotonic() < self._until_s

    @contextmanager
    def first(
        self, leave: Leave, loop: asyncio.AbstractEventLoop, *, within_s: float
    ) -> Iterator[bool]:
        """Call ``leave`` on its loop if SIGTERM arrives during the ``with`` block.

        Yields True if SIGTERM has already arrived, and other registrations are ending.
        The calling code must then not register, as the process would exit without
        calling ``leave``.

        ``within_s`` is the longest that ``leave`` can take. This method has no effect
        outside the main thread, as only the main thread can handle signals.
        """
        self._forget_parent()
        if threading.current_thread() is threading.main_thread():
            with self._lock:
                has_others = any(not one.is_lock for one in self._waiting.values())
                if has_others or self._install():
                    self._waiting[leave] = _Departure(loop, within_s)
        leaving = self._leaving or ()
        try:
            yield bool(leaving) and leave not in leaving
        finally:
            self._remove(leave)

    @contextmanager
    def last(
        self, stop: Leave, loop: asyncio.AbstractEventLoop, *, within_s: float
    ) -> Iterator[None]:
        """Call ``stop`` to release a lock if SIGTERM is about to kill the process.

        This applies only while the ``with`` block runs. ``stop`` is called only after
        all registrations have ended.
        """
        self._forget_parent()
        if threading.current_thread() is threading.main_thread():
            with self._lock:
                is_fatal = signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
                if self._waiting or (is_fatal and self._install()):
                    self._waiting[stop] = _Departure(loop, within_s, is_lock=True)
        try:
            yield
        finally:
            self._remove(stop)

    def _forget_parent(self) -> None:
        """Start afresh in a forked child: the registrations belong to its parent."""
        if self._pid != os.getpid():
            self._waiting.clear()
            self._leaving = None
            self._tasks.clear()
            self._lock = threading.RLock()
            self._pid = os.getpid()

    def _remove(self, leave: Leave) -> None:
        self._forget_parent()
        with self._lock:
            self._waiting.pop(leave, None)
            if self._leaving is not None:
                self._has_left(leave)
            elif not self._waiting:
                self._restore()

    def _install(self) -> bool:
        before = signal.getsignal(signal.SIGTERM)
        if before is None or _is_of_a_loop(before):
            return False
        if before != self._handle:
            self._before = before
            try:
                signal.signal(signal.SIGTERM, self._handle)
            except ValueError:
                # Python allows no signal handlers in a subinterpreter, and some web
                # servers run programs in one.
                return False
        return True

    def _restore(self) -> None:
        """Restore the former signal handler, if ours is installed.

        This has no effect outside the main thread.
        """
        is_main = threading.current_thread() is threading.main_thread()
        if is_main and signal.getsignal(signal.SIGTERM) == self._handle:
            signal.signal(signal.SIGTERM, self._before)  # type: ignore[arg-type]

    def _handle(self, number: int, frame: FrameType | None) -> None:
        self._forget_parent()
        with self._lock:
            waiting = self._waiting.items()
            first = {leave: one for leave, one in waiting if not one.is_lock}
            last = {leave: one for leave, one in waiting if one.is_lock}
            if self._before is not signal.SIG_DFL:
                last = {}
            if self._leaving is not None or not (first or last):
                self._pass_on(number, frame)
                return
            self._leaving, self._later = {*first, *last}, last if first else {}
            longest_s = sum(
                max((one.within_s for one in some.values()), default=0.0)
                for some in (first, last)
            )
            self._until_s = time.monotonic() + longest_s + 2 * EXTRA_S
            timer = threading.Timer(longest_s + EXTRA_S, self._give_up, [self._leaving])
            timer.daemon = True
            timer.start()
            self._begin_all(first or last)

    def _begin_all(self, departures: dict[Leave, _Departure]) -> None:
        for leave, departure in departures.items():
            try:
                # Use an empty context. The signal may have interrupted a request, and
                # the deregistration must not become part of that request's trace.
                departure.loop.call_soon_threadsafe(
                    self._begin, leave, context=Context()
                )
            except RuntimeError:
                # The event loop is closed, so there is nothing to wait for.
                self._has_left(leave)

    def _begin(self, leave: Leave) -> None:
        """Start to end one registration or lock, on the loop to which it belongs."""
        task = asyncio.ensure_future(leave())
        self._tasks.add(task)

        def over(done: asyncio.Future[None]) -> None:
            self._tasks.discard(done)
            self._remove(leave)

        task.add_done_callback(over)

    def _has_left(self, leave: Leave) -> None:
        assert self._leaving is not None
        if leave in self._leaving:
            self._leaving.remove(leave)
            self._later.pop(leave, None)
            if not self._leaving:
                _terminate()
            elif self._leaving == self._later.keys():
                last, self._later = self._later, {}
                self._begin_all(last)

    def _give_up(self, leaving: set[Leave]) -> None:
        """Raise SIGTERM again if registrations or locks have not ended in time."""
        with self._lock:
            if leaving is self._leaving and leaving:
                _terminate()

    def _pass_on(self, number: int, frame: FrameType | None) -> None:
        """Pass the signal to the former handler, or take the default action."""
        self._waiting.clear()
        self._leaving = None
        self._restore()
        if callable(self._before):
            self._before(number, frame)
        elif self._before is signal.SIG_DFL:
            # The program had no handler before ours, so send SIGTERM again to end the
            # process. First restore the default action. Another handler may have been
            # installed after ours and may have called ours. It would otherwise get the
            # new signal and call ours again, forever.
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            _terminate()
            # The default action of SIGTERM does not end the process with pid 1, and
            # programs in containers often have that pid.
            if os.getpid() == 1:
                os._exit(128 + number)


DEPARTURES = Departures()


def _terminate() -> None:
    os.kill(os.getpid(), signal.SIGTERM)


def _is_of_a_loop(handler: object) -> bool:
    """True if this signal handler was installed by an event loop.

    The program's own callback is then hidden inside the loop, so we cannot call it.
    """
    module = getattr(handler, "__module__", None) or ""
    return module.partition(".")[0] in _LOOPS
