"""Starts a program, forwards signals to it, and reports how it exited."""

import asyncio
import os
import signal
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from types import FrameType

from registry.commands.printing.output import say

FORWARDED_SIGNALS = (
    signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2,
    signal.SIGINT, signal.SIGWINCH,
)  # fmt: skip
# A terminal sends these to all processes of its foreground group.
TERMINAL_SIGNALS = (signal.SIGINT, signal.SIGQUIT, signal.SIGWINCH)
# After one of these signals, the program's exit counts as orderly, whatever its code.
STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT)
# The exit codes that shells use. After signal N, the code is KILLED + N.
NOT_FOUND, NOT_EXECUTABLE, KILLED = 127, 126, 128


def exit_code(code: int) -> int:
    """Return the exit code as a shell shows it: 128 + N after signal N."""
    return code if code >= 0 else KILLED - code


def tell(text: str) -> None:
    """Write a line to stderr. A closed terminal must not end the supervision."""
    with suppress(OSError):
        say(f"registry: {text}", err=True)


class Program:
    """A child process in our own process group. Only one may exist at a time.

    - ``ended``: its exit code, or -N if signal N has ended it.
    - ``received``: the signals that were passed on to it.
    """

    def __init__(self, command: Sequence[str]) -> None:
        self.command = command
        self._loop = asyncio.get_running_loop()
        self.ended: asyncio.Future[int] = self._loop.create_future()
        self.received: set[int] = set()
        self._process: subprocess.Popen[bytes] | None = None

    def start(self, environ: Mapping[str, str]) -> bool:
        """Start the program.

        On failure, print why, and set the exit code as a shell would.
        """
        # Install the SIGCHLD handler before the program starts. This process may have
        # been started with SIGCHLD ignored, and the kernel would then discard the
        # program's exit code.
        self._loop.add_signal_handler(signal.SIGCHLD, self._collect)
        try:
            self._process = self._spawn(environ)
        except OSError as error:
            is_missing = isinstance(error, FileNotFoundError)
            reason = "not found" if is_missing else f"cannot be run: {error.strerror}"
            tell(f"{self.command[0]}: {reason}")
            self.ended.set_result(NOT_FOUND if is_missing else NOT_EXECUTABLE)
            return False
        # Install the handlers only after the program has started. That way, signals
        # that were ignored (as under `nohup`) stay ignored in the program.
        for number in FORWARDED_SIGNALS:
            signal.signal(number, self._on_signal)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGCHLD])
        self._collect()
        return True

    def send(self, number: int) -> None:
        """Send a signal to the program's first process, if that still runs."""
        if self._process is not None and not self.ended.done():
            with suppress(ProcessLookupError, PermissionError):
                os.kill(self._process.pid, number)

    def _spawn(self, environ: Mapping[str, str]) -> subprocess.Popen[bytes]:
        return subprocess.Popen(self.command, env=environ)

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        self.received.add(number)
        self._forward(number)

    def _forward(self, number: int) -> None:
        was_sent_by_terminal = number in TERMINAL_SIGNALS and os.isatty(0)
        if not was_sent_by_terminal:
            self.send(number)

    def _collect(self) -> None:
        """Reap all exited children. As PID 1, this process also inherits orphans."""
        with suppress(ChildProcessError):
            while (found := os.waitpid(-1, os.WNOHANG | os.WUNTRACED))[0]:
                self._on_child(*found)

    def _on_child(self, pid: int, status: int) -> None:
        process = self._process
        if process is not None and pid == process.pid and not os.WIFSTOPPED(status):
            process.returncode = code = os.waitstatus_to_exitcode(status)
            self._process = None
            self.ended.set_result(code)
