"""Tells a crash from an orderly end, by the exception that ends a service."""

import sys
import threading


def crash_of(error: BaseException | None) -> str:
    """Return the cause for the registry; empty if the service ends in order.

    It never contains the exception's message, which may hold secrets.

    >>> crash_of(KeyError("password")), crash_of(SystemExit(3)), crash_of(SystemExit())
    ('KeyError', 'exit code 3', '')
    """
    if error is None or isinstance(error.__context__, KeyboardInterrupt):
        return ""
    if isinstance(error, BaseExceptionGroup):
        return next(filter(None, map(crash_of, error.exceptions)), "")
    # Not its subclasses: aiohttp ends in order with GracefulExit, whose code is 1.
    if type(error) is SystemExit and error.code not in (None, 0):
        return f"exit code {int(error.code) if isinstance(error.code, int) else 1}"
    # Click and Typer end in order with an Exception that has this attribute.
    if isinstance(error, Exception) and getattr(error, "exit_code", None) != 0:
        return type(error).__name__
    return ""


def fatal_error() -> BaseException | None:
    """Return the exception that ends the process or the loop. Call it in a new task.

    If its main task fails, ``asyncio.run`` cancels the others while it handles that
    exception. A task that handles none of its own sees that one.
    """
    is_interactive = hasattr(sys, "ps1")
    if threading.main_thread().is_alive() or is_interactive:
        return sys.exception()
    return getattr(sys, "last_value", None)
