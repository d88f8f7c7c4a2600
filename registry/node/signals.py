"""Handles the signals that a replica receives.

    SIGTERM, SIGINT, SIGQUIT   stop; a second one: do not wait for clients
    SIGHUP                     read the files of tokens, certificates and keys again;
                               stop if the replica's terminal was closed
    SIGUSR1, SIGUSR2           nothing: there is no log file to open again

Each signal is logged. Signals are caught and queued from the very start. Otherwise
their default action would end the process silently, or, in process 1 of a container,
they would be ignored.
"""

import asyncio
import os
import signal
from types import FrameType

import structlog

STOPPING = (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT)
WITHOUT_EFFECT = (signal.SIGUSR1, signal.SIGUSR2)
HANDLED = (*STOPPING, signal.SIGHUP, *WITHOUT_EFFECT)

_log = structlog.stdlib.get_logger("registry.node.signals")


class Signals:
    """Turns signals into events. Signals are queued until there is an event loop.

    ``stop`` is set by the first stop signal, ``hurry`` by the second stop signal, and
    ``reload`` by each SIGHUP.
    """

    def __init__(self) -> None:
        """Start queueing all signals. Call this only in the main thread."""
        self.stop, self.hurry = asyncio.Event(), asyncio.Event()
        self.reload = asyncio.Event()
        # Under `nohup`, the replica must outlive its terminal.
        ignores_hangup = signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
        self._ends_with_terminal = not ignores_hangup and _has_terminal()
        self._held: list[signal.Signals] = []
        for number in HANDLED:
            signal.signal(number, self._hold)
        # This delivers the signals that arrived while the program was loading.
        signal.pthread_sigmask(signal.SIG_UNBLOCK, HANDLED)

    def _hold(self, number: int, _frame: FrameType | None) -> None:
        if len(self._held) < len(HANDLED):
            self._held.append(signal.Signals(number))

    def listen(self) -> None:
        """Handle signals on the running event loop, starting with the queued ones."""
        loop = asyncio.get_running_loop()
        for number in HANDLED:
            loop.add_signal_handler(number, self.handle, number)
        held, self._held = self._held, []
        for number in held:
            self.handle(number)

    def handle(self, number: signal.Signals) -> None:
        """Do what a signal asks for, and log it."""
        if number in WITHOUT_EFFECT:
            effect = "none: the log goes to stdout, so there is no file to open again"
        elif number == signal.SIGHUP and not self._has_lost_terminal():
            effect = "files are read again"
            if self.stop.is_set():
                effect = "none: the replica stops"
            self.reload.set()
        elif self.stop.is_set():
            effect = "clients are not waited for"
            self.hurry.set()
        else:
            effect = "the replica stops"
            if number == signal.SIGHUP:
                effect = f"{effect}, as its terminal was closed"
            self.stop.set()
        _log.info("Signal received", signal=number.name, effect=effect)

    def _has_lost_terminal(self) -> bool:
        return self._ends_with_terminal and not _has_terminal()


def _has_terminal() -> bool:
    """True if this process has a controlling terminal."""
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY))
    except OSError:
        return False
    return True
