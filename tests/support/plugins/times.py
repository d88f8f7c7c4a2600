"""Records the wall and CPU time of each test file, with ``--times FILE``.

Wall time is that of the file's tests and fixtures, without the waits for a turn. CPU
time includes all processes that the worker has started, but no containers or orphans,
such as some of Chromium's. Without /proc, it includes a process only once the worker
has waited for its end.
"""

import os
from collections import Counter
from contextlib import suppress
from pathlib import Path

import pytest

SLOWEST = 15


def pytest_addoption(parser):
    parser.addoption(
        "--times", type=Path, metavar="FILE", help="write the times of each test file"
    )


def pytest_configure(config):
    if table := config.getoption("times"):
        config.pluginmanager.register(Times(table))


class Times:
    def __init__(self, table):
        self._table = table
        self._wall_s, self._cpu_s, self._tests = Counter(), Counter(), Counter()
        self._counted_cpu_s = 0.0
        self._is_last_of_file = False

    @pytest.hookimpl(trylast=True)
    def pytest_collection_finish(self):
        self._counted_cpu_s = _used_cpu_s()

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_teardown(self, item, nextitem):
        self._is_last_of_file = nextitem is None or nextitem.path != item.path

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, call):
        report = yield
        if call.when == "teardown" and self._is_last_of_file:
            before_s, self._counted_cpu_s = self._counted_cpu_s, _used_cpu_s()
            report.cpu_s = max(0.0, self._counted_cpu_s - before_s)
        return report

    def pytest_runtest_logreport(self, report):
        file = report.nodeid.partition("::")[0]
        self._wall_s[file] += report.duration
        self._cpu_s[file] += getattr(report, "cpu_s", 0.0)
        self._tests[file] += report.when == "setup"

    def pytest_terminal_summary(self, terminalreporter):
        lines = ["wall_s\tcpu_s\ttests\tfile"] + [
            f"{wall_s:.1f}\t{self._cpu_s[file]:.1f}\t{self._tests[file]}\t{file}"
            for file, wall_s in self._wall_s.most_common()
        ]
        self._table.parent.mkdir(parents=True, exist_ok=True)
        self._table.write_text("\n".join(lines) + "\n")
        terminalreporter.section(f"slowest files; all are in {self._table}")
        for line in lines[: SLOWEST + 1]:
            terminalreporter.write_line(line)
        terminalreporter.write_line(
            f"{self._wall_s.total():.1f}\t{self._cpu_s.total():.1f}\t"
            f"{self._tests.total()}\tall files"
        )


def _used_cpu_s():
    return sum(os.times()[:4]) + _ticks_below(os.getpid()) / os.sysconf("SC_CLK_TCK")


def _ticks_below(pid):
    """The CPU time of running descendants, with that of their ended children."""
    ticks = 0
    with suppress(OSError):  # A process or a thread may end at any time.
        for children in Path(f"/proc/{pid}/task").glob("*/children"):
            with suppress(OSError):
                for child in children.read_text().split():
                    stat = Path(f"/proc/{child}/stat").read_text().rpartition(") ")[2]
                    ticks += sum(map(int, stat.split()[11:15])) + _ticks_below(child)
    return ticks
