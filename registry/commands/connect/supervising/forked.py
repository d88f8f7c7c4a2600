"""Runs another `registry` command in a fork of this process.

Both processes then share the memory pages of the modules that were imported before the
fork. These pages are more than half of each process's memory.
"""

import gc
import os
import signal
import sys
import threading
import traceback
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NoReturn

import click


def can_fork() -> bool:
    """True if it is safe to fork this process.

    A fork is unsafe if there are other threads, as one of them may hold a lock. So this
    process must have a single thread, and must run on Linux. On macOS, system libraries
    may run threads of their own.
    """
    return sys.platform == "linux" and threading.active_count() == 1


class Forked:
    """A fork with the API of ``subprocess.Popen``. Create it before any event loop.

    The child runs in a new session.
    """

    def __init__(
        self,
        command: click.Command,
        arguments: Sequence[str],
        *,
        env: Mapping[str, str],
        stdin: int,
        has_stdout: bool,
        pass_fds: Sequence[int],
    ) -> None:
        for stream in filter(None, (sys.stdout, sys.stderr)):
            stream.flush()
        # Without this freeze, garbage collection in either process would cause the
        # shared memory pages to be copied.
        gc.freeze()
        self._pid = os.fork()
        if self._pid == 0:
            try:
                os.setsid()
                os.environ.update(env)
                _keep_only(stdin, has_stdout, pass_fds)
                _run(command, arguments)
            except BaseException:
                traceback.print_exc()
            finally:
                os._exit(1)

    def kill(self) -> None:
        """Send SIGKILL, unless the process was reaped: its pid may have been reused."""
        with suppress(ChildProcessError):
            if not os.waitpid(self._pid, os.WNOHANG)[0]:
                os.kill(self._pid, signal.SIGKILL)

    def wait(self) -> None:
        """Wait until the process exits."""
        with suppress(ChildProcessError):
            os.waitpid(self._pid, 0)


def _keep_only(stdin: int, has_stdout: bool, kept: Sequence[int]) -> None:
    """Make all file descriptors that the child does not need point to /dev/null.

    We do not close them, because inherited Python objects may close the same numbers
    later. By then, those numbers could belong to other files.
    """
    os.dup2(stdin, 0)
    opened = [int(name) for name in os.listdir("/proc/self/fd")]
    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in {*opened} - {0, 2, null, *kept, *([1] if has_stdout else [])}:
        os.dup2(null, descriptor)


def _run(command: click.Command, arguments: Sequence[str]) -> NoReturn:
    code = 0
    try:
        command.main(arguments, prog_name=f"registry {command.name}")
    except SystemExit as end:
        code = end.code if isinstance(end.code, int) else 1
    for stream in filter(None, (sys.stdout, sys.stderr)):
        stream.flush()
    os._exit(code)
