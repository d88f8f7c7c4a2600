"""Where the tests' temporary folders lie, and when they go, in runs of their own."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from bench.launchers.waiting import wait_until
from tests.support.pages import TOP
from tests.support.plugins.memory_folders import MIN_FREE_BYTES, is_usable

# Some runs cover /dev/shm with a file system of their own.
pytestmark = [pytest.mark.gate, pytest.mark.real_disk]

CONFTEST = """
from pathlib import Path

import pytest

@pytest.hookimpl(tryfirst=True)
def pytest_configure():
    from tests.support.plugins import memory_folders

    memory_folders.MEMORY = Path({memory!r})
    memory_folders.MIN_FREE_BYTES = 128 * 2**20
"""
HEAD = """
import os, socket, sys
from pathlib import Path

import pytest

HERE = Path(__file__).parent
"""
# Permissions bind a command that runs so, even if root starts it.
WITHOUT_PRIVILEGES = ("unshare", "--map-user=65534", "--map-group=65534")


@contextmanager
def started(folder, *modules, memory=None, before=(), more=()):
    """Run pytest on these modules. Its disk is ``folder / "disk"``."""
    (folder / "disk").mkdir(parents=True)
    memory = str(memory or folder / "memory")
    (folder / "conftest.py").write_text(CONFTEST.format(memory=memory))
    for number, module in enumerate(modules):
        (folder / f"test_{number}.py").write_text(HEAD + module)
    options = ("-c", TOP / "pyproject.toml", "-p", "tests.conftest", *more)
    environment = {"PYTHONPATH": str(TOP), "PATH": os.environ["PATH"]}
    with subprocess.Popen(
        [*before, sys.executable, "-m", "pytest", *options, "-s", folder],
        cwd=TOP,
        env=environment | {"PYTEST_DEBUG_TEMPROOT": str(folder / "disk")},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        yield process


def run(folder, *modules, code=0, **options):
    with started(folder, *modules, **options) as process:
        said, _ = process.communicate()
    assert process.returncode == code, said
    return said


def with_mounted(options):
    """Return the words that give a command a /dev/shm of its own."""
    mount = f'mount -t tmpfs -o {options} none /dev/shm && exec "$@"'
    return "unshare", "--map-root-user", "--mount", "sh", "-c", mount, "sh"


REPLICA = """
from bench.launchers.cluster import ALONE, process_cluster

@pytest.fixture(scope="module")
def data(tmp_path_factory):
    with process_cluster(tmp_path_factory.mktemp("cluster"), size=1) as cluster:
        yield Path(cluster[ALONE].settings["SERVICE_REGISTRY_DATA_DIR"])

def test_replica(data):
    assert data.is_relative_to("/dev/shm") and any(data.iterdir())

@pytest.mark.real_disk
def test_storage(tmp_path):
    assert tmp_path.is_relative_to(HERE / "disk")

def test_other(tmp_path):
    assert tmp_path.is_relative_to("/dev/shm")
"""


@pytest.mark.parametrize("workers", [0, 1])
def test_only_a_test_of_storage_uses_the_disk(tmp_path, workers):
    before, more = with_mounted("size=1g"), [f"-n{workers}"]

    said = run(tmp_path, REPLICA, memory="/dev/shm", before=before, more=more)

    assert "3 passed" in said


ON_DISK = """
def test(tmp_path):
    assert tmp_path.is_relative_to(HERE / "disk") and tmp_path.is_dir()
"""


@pytest.mark.parametrize("options", ["size=64m", "size=1g,noexec", "size=1g,ro"])
def test_the_disk_replaces_unusable_memory(tmp_path, options):
    said = run(tmp_path, ON_DISK, memory="/dev/shm", before=with_mounted(options))

    assert "1 passed" in said


def test_the_disk_replaces_missing_memory(tmp_path):
    assert "1 passed" in run(tmp_path, ON_DISK)


def test_a_chosen_base_folder_is_used(tmp_path):
    (tmp_path / "memory").mkdir()
    more = ("-n1", f"--basetemp={tmp_path}/disk/chosen")

    assert "1 passed" in run(tmp_path, ON_DISK, more=more)


@pytest.mark.parametrize("scarce", ["", "machine", "cgroup"])
def test_a_large_file_system_needs_as_much_memory(tmp_path, monkeypatch, scarce):
    plenty = os.statvfs_result((4096, 4096, *[2**30] * 6, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _: plenty)
    free = {one: MIN_FREE_BYTES - (one == scarce) for one in ("machine", "cgroup")}
    files = {
        "proc/meminfo": f"MemAvailable:   {free['machine'] // 1024} kB\n",
        "proc/self/cgroup": "0::/\n",
        "sys/fs/cgroup/memory.max": f"{free['cgroup']}\n",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    assert is_usable(tmp_path, system=tmp_path) == (not scarce)


FILLING = """
@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    folder = tmp_path_factory.mktemp("shared")
    yield folder
    (folder / "shared.log").touch()

@pytest.fixture
def late(tmp_path_factory):
    (tmp_path_factory.mktemp("late") / "late.log").touch()

def test_passes(shared, late, tmp_path):
    (tmp_path / "locked").mkdir()
    (tmp_path / "locked" / "passed.log").touch()
    (tmp_path / "locked").chmod(0o500)

def test_fails(shared, tmp_path, monkeypatch):
    (tmp_path / "failed.log").touch()
    (tmp_path / "reserve").touch()
    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("socket")
    pytest.fail("as planned")

def test_only_the_modules_folders_are_left(shared):
    assert set(os.listdir(shared.parent)) - {"system0"} == {"shared0", "late0"}
"""
NEXT_MODULE = """
def test_only_the_sessions_folder_is_left(tmp_path_factory):
    own = tmp_path_factory.mktemp("own")
    (own / "own.log").touch()
    assert set(os.listdir(own.parent)) - {"system0"} == {"own0"}
"""


def test_folders_leave_the_memory_early_and_a_failure_keeps_its_files(tmp_path):
    (tmp_path / "memory").mkdir()

    said = run(tmp_path, FILLING, NEXT_MODULE, code=1, before=WITHOUT_PRIVILEGES)

    assert "1 failed, 3 passed" in said
    assert list((tmp_path / "memory").iterdir()) == []
    kept = {file.name: file for file in (tmp_path / "disk").rglob("*.log")}
    assert kept.keys() == {"failed.log", "shared.log", "late.log"}
    assert os.listdir(kept["failed.log"].parent) == ["failed.log"]
    assert f"move to {kept['failed.log'].parents[1]}." in said


WAITING = """
def test(tmp_path):
    (HERE / "folder").symlink_to(tmp_path)
    sys.stdin.read()
"""


def test_a_run_deletes_the_folders_of_killed_runs_only(tmp_path):
    (memory := tmp_path / "memory").mkdir()
    (other := memory / "another program").mkdir()
    links = [tmp_path / name / "folder" for name in ("killed", "alive")]
    with (
        started(links[0].parent, WAITING, memory=memory) as killed,
        started(links[1].parent, WAITING, memory=memory) as alive,
    ):
        wait_until(lambda: all(map(Path.exists, links)), "both tests")
        killed.send_signal(signal.SIGKILL)
        killed.wait()
        assert links[0].exists()

        run(tmp_path / "next", "def test(): pass", memory=memory)

        assert [link.exists() for link in links] == [False, True]
        alive.communicate()
    assert list(memory.iterdir()) == [other]
