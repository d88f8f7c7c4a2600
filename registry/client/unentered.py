"""Warns if a program calls ``registered`` or ``lock`` without a ``with`` statement.

Such a call registers or locks nothing. The warning is given once: when the unused
context manager is garbage collected, when the process exits, or after
``ENTER_WITHIN_S``. It goes to the log, because the ``warnings`` module can be set to
raise exceptions.
"""

import asyncio
import functools
import logging
import os
import sys
import threading
import weakref
from collections.abc import Callable
from contextlib import suppress
from typing import Any, cast

from registry.client import uwsgi

# A warning is logged if the ``with`` block is not entered within this time. The time is
# generous, as a program may do its start-up work after it creates the context manager
# and before it enters the block.
ENTER_WITHIN_S = 30.0

_log = logging.getLogger("registry.client")


def warns_unless_entered[**P, T](method: Callable[P, T]) -> Callable[P, T]:
    """Make a context manager method warn if its result is never entered."""

    @functools.wraps(method)
    def watched(*args: P.args, **kwargs: P.kwargs) -> T:
        manager = method(*args, **kwargs)
        kind = _Block if hasattr(manager, "__enter__") else _AsyncBlock
        return cast(T, kind(manager))

    return watched


class Reminder:
    """Warns if a program never enters a context manager that it has created.

    Each such context manager has its own Reminder. The Reminder logs ``text`` unless
    its method ``entered`` is called in time.
    """

    def __init__(self, text: str, *, depth: int) -> None:
        """``depth`` is the number of stack frames from our caller to the user's code.

        The warning names the file and the line of that code.
        """
        user = sys._getframe(depth + 1)
        place = f"{user.f_code.co_filename}:{user.f_lineno}"
        self._warn = weakref.finalize(self, _warn, place, text, os.getpid())
        self._timer = _later(self._warn)

    def entered(self) -> None:
        """Cancel the warning."""
        self._warn.detach()
        self._timer.cancel()


class _Watched:
    ADVICE: str

    def __init__(self, manager: Any) -> None:
        self._manager = manager
        self._reminder = Reminder(
            "registered(...) has not been entered, so it has registered nothing."
            f" Use it in {self.ADVICE} instead",
            depth=2,
        )

    def __call__(self, function: Any) -> Any:
        return self._used()(function)

    def _used(self) -> Any:
        self._reminder.entered()
        return self._manager


class _Block(_Watched):
    ADVICE = "`with`, or call `keep_registered(...)`"

    def __enter__(self) -> Any:
        return self._used().__enter__()

    def __exit__(self, *error: object) -> Any:
        return self._manager.__exit__(*error)


class _AsyncBlock(_Watched):
    ADVICE = "`async with`, or await `keep_registered(...)`"

    async def __aenter__(self) -> Any:
        return await self._used().__aenter__()

    async def __aexit__(self, *error: object) -> Any:
        return await self._manager.__aexit__(*error)


def _later(warn: Callable[[], object]) -> asyncio.TimerHandle | threading.Timer:
    with suppress(RuntimeError):  # No event loop is running in this thread.
        return asyncio.get_running_loop().call_later(ENTER_WITHIN_S, warn)
    timer = threading.Timer(ENTER_WITHIN_S, warn)
    timer.daemon = True
    # Under uWSGI, a thread could make a newly forked worker hang.
    if not uwsgi.may_fork():
        # The process may be unable to start another thread.
        with suppress(RuntimeError):
            timer.start()
    return timer


def _warn(place: str, text: str, pid: int) -> None:
    if pid == os.getpid():
        _log.warning("%s: %s", place, text)
