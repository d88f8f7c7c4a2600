"""Makes Linux kill process groups when this process ends, even without a watchdog.

A tripwire is a pipe. When one end of a pipe closes, the kernel sends a signal to the
owner (F_SETOWN) of the other end. We set that signal to SIGKILL, and make the program's
process group the owner of both ends. So it does not matter which end closes first when
this process dies. This process holds both ends open, so the program inherits no
descriptor that it could close.
"""

import fcntl
import os
import signal
import sys
from contextlib import suppress

# The maximum number of tripwires, as each takes two file descriptors. Process groups
# beyond this number are killed only by the watchdog.
MAX_GROUPS = 100


class Tripwire:
    """Kills one process group when this process ends. It works only on Linux."""

    def __init__(self) -> None:
        """Open the pipe. Raises OSError."""
        self._ends = os.pipe()

    def arm(self, group: int) -> None:
        """Make the process group ``group`` the target of the SIGKILL.

        A forked child may call this method, too, because it shares the open pipe.
        """
        if sys.platform == "linux":
            for end in self._ends:
                with suppress(OSError):  # The group may have ended.
                    fcntl.fcntl(end, fcntl.F_SETSIG, signal.SIGKILL)
                    fcntl.fcntl(end, fcntl.F_SETOWN, -group)
                    fcntl.fcntl(end, fcntl.F_SETFL, os.O_ASYNC)

    def remove(self) -> None:
        """Close the pipe without a signal."""
        for end in self._ends:
            fcntl.fcntl(end, fcntl.F_SETFL, 0)
        for end in self._ends:
            os.close(end)


def follow_groups(wires: dict[int, Tripwire], groups: set[int]) -> None:
    """Make ``wires`` hold a tripwire for each of these groups, and no others."""
    for group in wires.keys() - groups:
        wires.pop(group).remove()
    for group in sorted(groups - wires.keys())[: MAX_GROUPS - len(wires)]:
        # If no file descriptor is free, the next call tries again.
        with suppress(OSError):
            wires[group] = Tripwire()
            wires[group].arm(group)
