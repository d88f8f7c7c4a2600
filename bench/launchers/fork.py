"""A `registry serve` that starts fast, as a fork of a process that has imported it.

Importing a replica costs most of a second of CPU time, so Python's fork server does it
once. Each fork has its own pid, session, environment and files, but all share one hash
seed, and thus the order of sets. So chaos runs, which compare replicas most closely, do
not use forks.
"""

import multiprocessing
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Mapping
from multiprocessing.connection import Connection, wait
from pathlib import Path
from tempfile import gettempdir

# Bytes of the temporary folder's path: the fork server listens in there, and the path
# of a socket has 107 at most.
MAX_FOLDER = 70
IS_POSSIBLE = sys.platform == "linux" and len(gettempdir()) <= MAX_FOLDER
_IMPORTED = [__name__, "bench.launchers.preloaded"]
_context = multiprocessing.get_context("forkserver" if IS_POSSIBLE else None)
if IS_POSSIBLE:
    _context.set_forkserver_preload(_IMPORTED)
# The library reads an exit code once: two threads that ask at a time would lose it.
_lock = threading.Lock()


class ForkedProcess:
    """A forked replica, with the methods of `subprocess.Popen` that callers need."""

    def __init__(
        self,
        arguments: tuple[str, ...],
        *,
        environment: Mapping[str, str],
        folder: Path,
        log: Path,
    ) -> None:
        watched, self._lifeline = _context.Pipe(duplex=False)
        given = (watched, arguments, dict(environment), folder, log)
        self._process = _context.Process(target=_serve, args=given, daemon=True)
        with _lock, watched:
            self._process.start()
        assert self._process.pid is not None
        self.pid: int = self._process.pid

    def poll(self) -> int | None:
        """Return the exit code, or minus the signal; None while it runs."""
        with _lock:
            return self._process.exitcode

    def wait(self, timeout: float | None = None) -> int:
        """Return the exit code. TimeoutExpired if it does not end."""
        wait([self._process.sentinel], timeout)
        code = self.poll()
        if code is None:
            raise subprocess.TimeoutExpired("registry serve", timeout or 0.0)
        self._lifeline.close()
        return code


def _serve(
    watched: Connection,
    arguments: tuple[str, ...],
    environment: dict[str, str],
    folder: Path,
    log: Path,
) -> None:
    """Be `registry serve`, in the new process."""
    from registry.cli import main

    os.setsid()
    signal.signal(signal.SIGINT, signal.default_int_handler)
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environment)
    output = os.open(log, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
    os.dup2(output, 1)
    os.dup2(output, 2)
    os.close(output)
    end_with_parent = ("--exit-with-parent", str(watched.fileno()))
    sys.argv = ["registry", "serve", *arguments, *end_with_parent]
    main()
