"""Chooses a replica's event loop: uvloop, unless that would kill the process.

uvloop tries io_uring, and falls back if the call fails. But a seccomp filter may kill
the calling process instead of failing the call. Up to our release 0.3.0, the filter in
our systemd unit did that if systemd did not know io_uring, as on RHEL 8. On such a
system only the calling thread dies, so the replica would hang silently. uvloop has no
setting that stops it from trying io_uring.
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
    """Start uvloop in a child process, which inherits the seccomp filter."""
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
