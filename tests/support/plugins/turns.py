"""Which tests run in the same worker, and which at the same time.

Tests with real deadlines (`realtime`) mostly wait, so they run beside each other, but
beside no other test. They come last, so that the workers wait for each other only once.
"""

import fcntl
from contextlib import contextmanager
from pathlib import Path

import pytest

# A `realtime` test with one of these markers would disturb others, so it runs alone.
HEAVY = ("docker", "browser", "heavy")
# These take longest, so they begin first.
LONG = ("e2e", "clients", "hana", *HEAVY)

# During its turn, a worker holds a lock on the file of its kind of test.
_held = []


def pytest_itemcollected(item):
    """Keep a file in one worker, so that its shared fixtures start once."""
    if not _has(item, "xdist_group"):
        suffix = "-realtime" if _has(item, "realtime") else ""
        file = item.nodeid.partition("::")[0].removesuffix(".py").replace("/", ".")
        item.add_marker(pytest.mark.xdist_group(file + suffix))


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
def turn(item, nextitem, *, is_alone=False):
    """Wait until only tests of the same kind run, or none.

    A worker keeps its turn while its tests are of one kind. Otherwise each of its last
    short tests would wait for a long one of the other kind.
    """
    is_alone = is_alone or _runs_alone(item)
    if is_alone:
        _end_turn()
    if not _held and hasattr(item.config, "workerinput"):
        _begin_turn(item, is_alone)
    try:
        yield
    finally:
        if is_alone or nextitem is None or _kind(nextitem) != _kind(item):
            _end_turn()


def _begin_turn(item, is_alone):
    """A waiting worker holds the lock of the queue, so that no other overtakes it."""
    folder = Path(item.config.option.basetemp).parent
    (other_kind,) = {"realtime", "usual"} - {_kind(item)}
    with (folder / "queue.lock").open("a+") as queue:
        fcntl.lockf(queue, fcntl.LOCK_EX)
        with (folder / f"{other_kind}.lock").open("a+") as other:
            fcntl.lockf(other, fcntl.LOCK_EX)
        _held.append(own := (folder / f"{_kind(item)}.lock").open("a+"))
        fcntl.lockf(own, fcntl.LOCK_EX if is_alone else fcntl.LOCK_SH)


def _end_turn():
    while _held:
        _held.pop().close()


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish():
    """With ``-x``, a worker may never run its next test."""
    _end_turn()


def _kind(item):
    return "realtime" if _has(item, "realtime") else "usual"


def _runs_alone(item):
    return _has(item, "realtime") and _has(item, *HEAVY)


def _has(item, *names):
    return any(marker.name in names for marker in item.iter_markers())
