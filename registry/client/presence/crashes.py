"""Tells a crash from an orderly shutdown by the exception that ends the program."""

import sys
import threading


def crash_of(error: BaseException | None) -> str:
    """Return the cause of a crash for the registry, or "" for an orderly shutdown.

    The cause never contains the exception's message, which may hold secrets.

    >>> crash_of(KeyError("password")), crash_of(SystemExit(3)), crash_of(SystemExit())
    ('KeyError', 'exit code 3', '')
    """
    if error is None or isinstance(error.__context__, KeyboardInterrupt):
        return ""
    if isinstance(error, BaseExceptionGroup):
        return next(filter(None, map(crash_of, error.exceptions)), "")
    # Exclude subclasses of SystemExit: aiohttp shuts down normally with GracefulExit,
    # whose code is 1.
    if type(error) is SystemExit and error.code not in (None, 0):
        return f"exit code {int(error.code) if isinstance(error.code, int) else 1}"
    # Click and Typer exit normally with an Exception whose ``exit_code`` is 0.
    if isinstance(error, Exception) and getattr(error, "exit_code", None) != 0:
        return type(error).__name__
    return ""


def fatal_error() -> BaseException | None:
    """Return the exception that is ending the process or the event loop, if any.

    Call this in a new task. If the main task fails, ``asyncio.run`` cancels the other
    tasks while it handles that exception. In a task that is not handling an exception
    of its own, ``sys.exception()`` then returns the main task's exception.
    """
    is_interactive = hasattr(sys, "ps1")
    if threading.main_thread().is_alive() or is_interactive:
        return sys.exception()
    return getattr(sys, "last_value", None)
