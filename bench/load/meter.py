"""The CPU time of servers, busy and idle, and their peak memory (Linux only)."""

import os
import re
import sys
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

IDLE_S = 0.25
# Of a core. Three idle replicas use about a quarter of this, a snapshot far more.
QUIET_SHARE = 0.2
QUIET_WITHIN_S = 10.0
_CPU_CLOCK = 2


class CpuMeter:
    """The CPU time that processes use from now on; None where it cannot be measured.

    What they use even without requests (heartbeats of Raft, timers) is left out as far
    as ``idle_share`` of a core says.
    """

    def __init__(self, pids: Iterable[int], *, idle_share: float = 0.0) -> None:
        self._pids = tuple(pids) if sys.platform == "linux" else ()
        self._idle_share = idle_share
        self._began_s = time.perf_counter()
        self._before_s = cpu_s(self._pids)
        self._wanted_before_s = wanted_s(self._pids)

    def used_s(self) -> float | None:
        """Return what they used since."""
        if not self._pids:
            return None
        took_s = time.perf_counter() - self._began_s
        return cpu_s(self._pids) - self._before_s - self._idle_share * took_s

    def wanted_s(self) -> float | None:
        """Return how long they ran or waited for a core since."""
        if not self._pids:
            return None
        return wanted_s(self._pids) - self._wanted_before_s


def idle_share(pids: Iterable[int]) -> float | None:
    """Watch servers without requests for a moment; return what they use of a core."""
    meter, began_s = CpuMeter(pids), time.perf_counter()
    if meter.used_s() is None:
        return None
    time.sleep(IDLE_S)
    used_s = meter.used_s()
    assert used_s is not None
    return used_s / (time.perf_counter() - began_s)


def wait_quiet(pids: Sequence[int], within_s: float = QUIET_WITHIN_S) -> None:
    """Wait until servers have finished what a load left them, such as a snapshot.

    Gives up after ``within_s``: some servers are never quiet.
    """
    until_s = time.monotonic() + within_s
    while (idle_share(pids) or 0.0) > QUIET_SHARE and time.monotonic() < until_s:
        pass


def wanted_s(pids: Iterable[int]) -> float:
    """Return how long the threads of processes ran, or waited for a core, in all.

    Unlike their CPU time this shows which side always had work, also beside others on
    the same core. What has ended counts nothing.
    """
    total_ns = 0
    for pid in pids:
        for told in Path(f"/proc/{pid}/task").glob("*/schedstat"):
            try:
                ran_ns, waited_ns, _ = told.read_text().split()
            except FileNotFoundError, ProcessLookupError:
                continue  # a thread that has just ended
            total_ns += int(ran_ns) + int(waited_ns)
    return total_ns / 1e9


def peak_rss_mb(pid: int) -> float:
    """Return the most resident memory that a process has had since its start."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) * 1024 / 1e6


def is_runnable(pids: Iterable[int]) -> bool:
    """True if a thread of these processes runs, or waits for a core (Linux)."""
    for pid in pids:
        for stat in Path(f"/proc/{pid}/task").glob("*/stat"):
            with suppress(FileNotFoundError, ProcessLookupError):  # It has just ended.
                if stat.read_text().rpartition(") ")[2].startswith("R"):
                    return True
    return False


def main_thread_cpu_s(pid: int) -> float:
    """Return the CPU seconds of a process's first thread, which runs its loop."""
    return int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e9


def children(pid: int) -> list[int]:
    """Return the processes that a process has started (Linux)."""
    found: list[int] = []
    for file in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(FileNotFoundError, ProcessLookupError):  # It has just ended.
            found += map(int, file.read_text().split())
    return found


def children_cpu_s(pid: int) -> float:
    """Return the CPU seconds of a process's children, including ended ones."""
    running_s = 0.0
    for child in children(pid):
        with suppress(OSError):  # It has just ended, and counts below.
            running_s += cpu_s([child])
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()
    return running_s + (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")


def cpu_s(pids: Iterable[int]) -> float:
    """Return the CPU seconds that processes have used, system time included (Linux).

    By the clock that each process has, to the nanosecond: the ticks of /proc are 10 ms,
    which is too coarse for what an idle process uses. OSError if one has ended.
    """
    clocks = (~pid << 3 | _CPU_CLOCK for pid in pids)  # as clock_getcpuclockid(3) says
    return sum(time.clock_gettime_ns(clock) for clock in clocks) / 1e9
