"""Which tests run in the same worker, and which at the same time.

Tests with real deadlines (`realtime`) mostly wait, so they run beside each other, but
beside no other test. They come last, so that the workers wait for each other only once.
"""

import fcntl
from contextlib import contextmanager
from pathlib import Path

import pytest

# A `realtime` test with one of these markers would disturb others, so it runs alone.
HEAVY = ("docker", "browser", "jvm")
# These take longest, so they begin first.
LONG = ("e2e", "clients", "hana", *HEAVY)


def pytest_itemcollected(item):
    """Keep a file in one worker, so that its shared fixtures start once."""
    if not _has(item, "xdist_group"):
        suffix = "-realtime" if _has(item, "realtime") else ""
        item.add_marker(pytest.mark.xdist_group(item.path.stem + suffix))


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    if hasattr(config, "workerinput"):
        long = {item.path for item in items if _has(item, *LONG)}
        long |= {item.path for item in items if item.path.parent.name == "simulation"}
        items.sort(
            key=lambda item: (
                _has(item, "realtime"),
                _runs_alone(item),
                item.path not in long,
            )
        )


@contextmanager
def turn(item, *, is_alone=False):
    """Wait until only tests of the same kind run, or none.

    Each running test holds a shared lock on the file of its kind. A worker that waits
    holds the lock of the queue, so that no further test begins.
    """
    if not hasattr(item.config, "workerinput"):
        yield
        return
    folder = Path(item.config.option.basetemp).parent
    with (
        (folder / "queue.lock").open("a+") as queue,
        (folder / "realtime.lock").open("a+") as realtime,
        (folder / "usual.lock").open("a+") as usual,
    ):
        own, other = (realtime, usual) if _has(item, "realtime") else (usual, realtime)
        fcntl.lockf(queue, fcntl.LOCK_EX)
        fcntl.lockf(other, fcntl.LOCK_EX)
        fcntl.lockf(other, fcntl.LOCK_UN)
        is_alone = is_alone or _runs_alone(item)
        fcntl.lockf(own, fcntl.LOCK_EX if is_alone else fcntl.LOCK_SH)
        fcntl.lockf(queue, fcntl.LOCK_UN)
        yield


def _runs_alone(item):
    return _has(item, "realtime") and _has(item, *HEAVY)


def _has(item, *names):
    return any(marker.name in names for marker in item.iter_markers())
