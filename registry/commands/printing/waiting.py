"""Says on stderr what a command waits for, once the wait has lasted a second.

- In a terminal, every such wait is reported.
- In a pipe or a file, only trouble is reported: no leader, or a replica that does not
  respond. Other waits, as for a lock or a large snapshot, may be long in every run, and
  cron would send a mail each time.
- With ``--output json`` nothing is reported, as stderr is reserved for the JSON error.

A command prints each line once, however many of its requests wait for the same thing.
"""

import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

import click

from registry.commands.printing.output import say

# The times, from the start of a wait, at which a notice may be printed. A replica needs
# a moment to notice that its leader is gone, so the second check may find trouble that
# the first missed.
TELL_AT_S = (1.0, 4.0)
# Finding the cause of a wait takes time, so we start this long before the notice is
# due.
HEAD_START_S = 0.5
_SAID = "registry.commands.printing.waiting.said"


class Cause(NamedTuple):
    """What a command waits for, in words that follow "waiting for"."""

    text: str
    is_trouble: bool = False


def begin_notices() -> None:
    """Turn on the notices about long waits for the current command."""
    click.get_current_context().meta.setdefault(_SAID, set())


def end_notices() -> None:
    """Turn off the notices about long waits, because they would garble a live view."""
    if context := click.get_current_context(silent=True):
        context.meta.pop(_SAID, None)


def is_for_programs() -> bool:
    """True if the present command, or its group, has ``--output json``."""
    context = click.get_current_context(silent=True)
    while context is not None and context.params.get("output") != "json":
        context = context.parent
    return context is not None


@contextmanager
def waiting_for(what: str | Callable[[], Cause]) -> Iterator[None]:
    """Print a notice if this block takes long. Use it in the command's own thread.

    If ``what`` is a function, it runs in another thread, and only after a long wait.
    """
    context = click.get_current_context(silent=True)
    said: set[str] | None = context.meta.get(_SAID) if context else None
    if said is None or is_for_programs():
        yield
        return
    is_terminal = sys.stderr is not None and sys.stderr.isatty()
    began_s = time.monotonic()
    done, writing = threading.Event(), threading.Lock()

    def tell() -> None:
        for after_s in TELL_AT_S:
            at_s = began_s + after_s
            if done.wait(at_s - HEAD_START_S - time.monotonic()):
                return
            cause = Cause(what) if isinstance(what, str) else what()
            done.wait(at_s - time.monotonic())
            if cause.is_trouble or is_terminal:
                # A closed terminal is no reason to fail.
                with writing, suppress(OSError):
                    if not done.is_set() and cause.text not in said:
                        said.add(cause.text)
                        say(f"registry: waiting for {cause.text}", err=True)
                return

    threading.Thread(target=tell, name="waiting", daemon=True).start()
    try:
        yield
    finally:
        # The lock keeps a notice from appearing in the middle of the command's result.
        with writing:
            done.set()
