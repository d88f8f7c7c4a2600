"""Chooses a replica's event loop: uvloop, unless that would kill the process.

uvloop tries to use Linux's io_uring, and no setting turns that off. If the system call
returns an error, uvloop works without io_uring. But a seccomp filter (a list of allowed
system calls) may kill the process instead of returning an error.

Up to our release 0.3.0, our own systemd unit had such a filter on systems whose systemd
did not know io_uring, such as RHEL 8. On those systems the filter kills only the thread
that made the call, so the replica would hang silently.
"""

import asyncio
import signal
import subprocess
import sys
import time
from pathlib import Path

import structlog

from registry.support.private_apis.uvloop_repair import RepairedUvloop

TRIAL_S = 10
# A child process runs this program to test whether using uvloop gets a process killed.
# The program sets its own alarm, because a timeout in the parent may need a system call
# that the seccomp filter also forbids. The program also turns off core dumps, in case
# it is killed.
_TRIAL = f"""
import resource, signal
signal.alarm({TRIAL_S})
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
import uvloop
uvloop.new_event_loop()
"""

log = structlog.get_logger()


class LoopClock:
    """The running event loop's monotonic time, and the wall clock for display."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        # Returns monotonic seconds. Bound directly for speed, as every write calls it.
        self.now_s = loop.time

    def wall_ms(self) -> int:
        """Return milliseconds since the epoch."""
        return time.time_ns() // 1_000_000


def new_event_loop() -> asyncio.AbstractEventLoop:
    if not (_has_filter() and _is_uvloop_killed()):
        return RepairedUvloop()
    log.warning(
        "System call filter forbids uvloop; using a slower event loop",
        advice="under systemd, run `registry systemd install` and restart the replica;"
        " in a unit of your own, set SystemCallErrorNumber=ENOSYS",
    )
    return asyncio.SelectorEventLoop()


def _has_filter() -> bool:
    try:
        return b"\nSeccomp:\t2" in Path("/proc/self/status").read_bytes()
    except OSError:
        return False


def _is_uvloop_killed() -> bool:
    """True if the seccomp filter kills a process that starts uvloop.

    To find out, start uvloop in a child process, which inherits our filter.
    """
    try:
        code = subprocess.call(
            [sys.executable, "-P", "-c", _TRIAL],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
    except OSError:  # For example, the limit on processes was reached.
        return False
    return code == -signal.SIGSYS
