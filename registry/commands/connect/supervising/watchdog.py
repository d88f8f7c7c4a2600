"""A small process that kills a program when its supervisor cannot.

    watchdog.py PID SECONDS [FOLDER...]

The supervisor can update the first two arguments by writing these lines to our stdin:

    program PID     the program to watch, or 0 if the program is gone
    until SECONDS   kill the program when ``now_s`` reaches this value ("inf" for never)

When that pipe closes, the supervisor has ended, perhaps by SIGKILL. The watchdog then
kills the program, and removes the folders.

This module runs as a script, and may import only the standard library.
"""

import math
import os
import select
import signal
import sys
import time
from contextlib import suppress

# How often the watchdog reads the clock. One long ``select`` would not do, as its timer
# stops while the machine is suspended.
POLL_S = 0.1
_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


def now_s() -> float:
    """Read a clock that all processes share, and that also runs during a suspend."""
    return time.clock_gettime(_CLOCK)


def groups_of(pid: int) -> set[int]:
    """Return each of a program's process groups that still has a living process.

    These are the program's own group and, on Linux, the other groups in its session.
    (`timeout` and some shells create new groups.) Zombies do not count as living,
    because not every PID 1 reaps them.
    """
    living, dead = set[int](), set[int]()
    for _, _, group, is_alive in _members(pid):
        (living if is_alive else dead).add(group)
    if pid not in dead and _has_processes(pid):
        living.add(pid)
    return living


def names_of(pid: int) -> dict[int, str]:
    """Return the name of each living process of a program. Empty except on Linux."""
    return {one: name for one, name, _, is_alive in _members(pid) if is_alive}


def signal_all(pid: int, number: int) -> None:
    """Send a signal to all processes of a program."""
    _signal_group(pid, number)
    for group in groups_of(pid) - {pid}:
        _signal_group(group, number)


def _members(pid: int) -> list[tuple[int, str, int, bool]]:
    """Return (pid, name, process group, is alive) for each process of a program."""
    found = []
    for one in _processes():
        with suppress(OSError, IndexError):
            # Filter by getpgid and getsid first, because it is slow to read
            # /proc/PID/stat of every process.
            if pid not in (os.getpgid(one), os.getsid(one)):
                continue
            with open(f"/proc/{one}/stat", "rb") as file:
                head, _, rest = file.read().rpartition(b")")
            name, fields = os.fsdecode(head.partition(b"(")[2]), rest.split()
            is_alive = fields[0] != b"Z" or int(fields[17]) > 1
            if pid in (int(fields[2]), int(fields[3])):
                found.append((one, name, int(fields[2]), is_alive))
    return found


def _processes() -> list[int]:
    """List the pids in /proc, unless /proc is missing or from another namespace."""
    with suppress(OSError):
        if sys.platform == "linux" and os.readlink("/proc/self") == str(os.getpid()):
            return [int(name) for name in os.listdir("/proc") if name.isdigit()]
    return []


def _has_processes(group: int) -> bool:
    try:
        os.killpg(group, 0)
    except OSError as error:
        return isinstance(error, PermissionError)
    return True


def _signal_group(group: int, number: int) -> None:
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(group, number)


def _watch(pid: int, until_s: float) -> None:
    rest = b""
    while True:
        has_deadline = pid and until_s < math.inf
        wait_s = min(POLL_S, max(0, until_s - now_s())) if has_deadline else None
        if select.select([0], [], [], wait_s)[0]:
            if not (read := os.read(0, 4096)):
                break
            *lines, rest = (rest + read).split(b"\n")
            for word, value in map(bytes.split, lines):
                if word == b"program":
                    pid = int(value)
                else:
                    until_s = float(value)
        elif now_s() >= until_s:
            signal_all(pid, signal.SIGKILL)
            pid = 0
    if pid:
        signal_all(pid, signal.SIGKILL)


def _main() -> None:
    # Ignore these signals, as a service manager may send them to all processes of a
    # unit.
    for name in ("TERM", "INT", "HUP", "QUIT", "USR1", "USR2"):
        signal.signal(signal.Signals[f"SIG{name}"], signal.SIG_IGN)
    with suppress(OSError):  # The supervisor may have ended already.
        os.write(1, b"ready\n")
    _watch(int(sys.argv[1]), float(sys.argv[2]))
    for folder in sys.argv[3:]:
        import shutil  # Imported here, as the process should stay small.

        shutil.rmtree(folder, ignore_errors=True)


if __name__ == "__main__":
    _main()
