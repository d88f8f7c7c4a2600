"""Lends our terminal to a program that has a process group of its own."""

import os
from contextlib import suppress

from registry.commands.connect.supervising.watchdog import groups_of


class Terminal:
    """This process's controlling terminal, which it can lend to a program.

    A process that uses this class must ignore SIGTTOU. Otherwise that signal would stop
    the process when it takes the terminal back from the background.
    """

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self.was_lent = False

    @classmethod
    def find(cls) -> Terminal | None:
        """Open the terminal. None if there is none, as under cron or systemd."""
        try:
            return cls(os.open("/dev/tty", os.O_RDWR | os.O_NONBLOCK))
        except OSError:
            return None

    def lend(self, group: int) -> bool:
        """Put a process group into the foreground.

        Return False if that is not possible, as while this process is in the
        background.
        """
        with suppress(OSError):
            if os.tcgetpgrp(self._descriptor) in (os.getpgrp(), group):
                os.tcsetpgrp(self._descriptor, group)
                self.was_lent = True
                return True
        return False

    def take_back(self, group: int) -> None:
        """Take the terminal back, unless a shell has taken it meanwhile."""
        with suppress(OSError):
            user = os.tcgetpgrp(self._descriptor)
            if user == group or not groups_of(user):
                os.tcsetpgrp(self._descriptor, os.getpgrp())
