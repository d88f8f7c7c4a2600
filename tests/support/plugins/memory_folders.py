"""Keeps the tests' temporary folders in memory, so that a busy disk fails no test.

A replica syncs each write, and one slow sync can cost a request or an election. So
``tmp_path`` and ``tmp_path_factory.mktemp`` give folders in /dev/shm. They give
pytest's usual folders if the test has a marker in ``ON_DISK``, if the command line has
``--basetemp``, or if /dev/shm is not usable at that moment.

Each replica reserves 64 MiB, so a folder leaves the memory early: ``tmp_path`` after
its test, that of a session's fixture after the run, and any other after its module. If
a test has failed meanwhile, the folder moves to pytest's usual place. What a killed run
leaves is deleted by the next run.
"""

import fcntl
import os
import re
import shutil
from collections import defaultdict
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path
from tempfile import mkdtemp

import pytest

from registry.node.cgroups import memory_limits_bytes

MEMORY = Path("/dev/shm")
PREFIX = "registry-tests-"
# Enough for the largest folders of four workers at once.
MIN_FREE_BYTES = 3 * 2**30
# A docker engine may not see this machine's /dev/shm. Kubernetes and the long tests
# write gigabytes.
ON_DISK = {"real_disk", "docker", "kubernetes", "soak"}
# A replica's reserved space says nothing about a failure.
_RESERVES = shutil.ignore_patterns("reserve")


def is_usable(memory, system=Path("/")):
    """True if there is room, and tests could run programs from their folders."""
    try:
        status = os.statvfs(memory)
        figures = (system / "proc/meminfo").read_text()
    except OSError:
        return False
    # A tmpfs may be larger than the memory that this process can get.
    available = re.search(r"MemAvailable: *(\d+) kB", figures)
    free_bytes = min(
        status.f_bavail * status.f_frsize,
        int(available[1]) * 1024 if available else 0,
        *memory_limits_bytes(system),
    )
    return free_bytes >= MIN_FREE_BYTES and not status.f_flag & os.ST_NOEXEC


def _lock(folder):
    """Return a descriptor that holds the folder's lock. Raises OSError."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


def _delete(folder):
    """Delete a folder, even where a test has taken permissions away."""
    with suppress(OSError):
        if folder.is_dir() and not folder.is_symlink():
            folder.chmod(0o700)
            for inner in folder.iterdir():
                _delete(inner)
            shutil.rmtree(folder, ignore_errors=True)


def _delete_abandoned():
    """Delete the top folders whose processes have ended, and so hold no lock."""
    for top in MEMORY.glob(f"{PREFIX}*"):
        with suppress(OSError):
            if top.lstat().st_uid == os.geteuid():
                os.close(_lock(top))
                _delete(top)


class MemoryFolders:
    """The folders of one process. Each has an empty twin of its name on the disk."""

    def __init__(self, config):
        self._config = config
        self._test = self._fixture = None
        # The twins, by the test, module or session with which their folders end.
        self._twins = defaultdict(list)
        self._failed = set()

    @cached_property
    def _top(self):
        # It gets its name only with the lock, or another run could delete it.
        new = Path(mkdtemp(prefix=".", dir=MEMORY)).resolve()
        self._config.add_cleanup(partial(os.close, _lock(new)))
        top = new.rename(new.with_name(PREFIX + new.name[1:]))
        self._config.add_cleanup(partial(_delete, top))
        return top

    def _mktemp(self, factory, basename, numbered=True):
        twin = pytest.TempPathFactory.mktemp(factory, basename, numbered)
        markers = {marker.name for marker in self._test.iter_markers()}
        if markers & ON_DISK or not is_usable(MEMORY):
            return twin
        try:
            (folder := self._top / twin.name).mkdir(mode=0o700)
        except OSError:  # It is read-only, or not open to this user.
            return twin
        self._twins[self._owner()].append(twin)
        return folder

    def _owner(self):
        if self._fixture and self._fixture.argname == "tmp_path":
            return self._test
        if self._fixture and self._fixture.scope == "session":
            return self._test.session
        # Even a test's own fixture may start something that its module then shares.
        return self._test.getparent(pytest.Module)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_setup(self, item):
        self._test = item
        return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef):
        outer, self._fixture = self._fixture, fixturedef
        try:
            value = yield
        finally:
            self._fixture = outer
        if fixturedef.argname == "tmp_path_factory":  # ``tmp_path`` calls it, too.
            value.mktemp = partial(self._mktemp, value)
        return value

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item):
        report = yield
        if report.failed:
            self._failed.update(item.listchain())
            if twins := next(iter(self._twins.values()), None):
                text = f"The folders in {self._top} move to {twins[0].parent}."
                report.sections.append(("temporary folders", text))
        return report

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_teardown(self, item, nextitem):
        try:
            return (yield)
        except BaseException:
            self._failed.update(item.listchain())
            raise
        finally:
            staying = nextitem.listchain() if nextitem else ()
            for owner in self._twins.keys() - staying:
                for twin in self._twins.pop(owner):
                    self._release(twin, is_kept=owner in self._failed)

    def _release(self, twin, *, is_kept):
        folder = self._top / twin.name
        # A socket cannot be copied, and pytest may have deleted the folder already.
        with suppress(OSError):
            if is_kept:
                shutil.copytree(
                    folder, twin, symlinks=True, ignore=_RESERVES, dirs_exist_ok=True
                )
            else:
                twin.rmdir()
        _delete(folder)


def pytest_configure(config):
    _delete_abandoned()
    # The option itself is no sign, as xdist sets it in each worker.
    words = map(str, config.invocation_params.args)
    if not any(word.startswith("--basetemp") for word in words):
        config.pluginmanager.register(MemoryFolders(config))
