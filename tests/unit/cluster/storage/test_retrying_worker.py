"""Jobs that a full disk refused are repeated, in their order."""

import errno
import gc
import weakref
from functools import partial

import pytest

from cluster.storage.exhaustion import lacking
from cluster.storage.retrying_worker import RetryingWorker
from tests.scenarios.support_hands import HandWorker


class Disk:
    """Takes names while ``error`` is None."""

    def __init__(self) -> None:
        self.thread = HandWorker()
        self.thread.eager = False
        self.worker = RetryingWorker(self.thread)
        self.error: int | None = None
        self.written: list[str] = []
        self.done: list[str] = []
        self.failed: list[BaseException] = []

    def submit(self, name: str) -> None:
        """Write a name."""

        def job() -> str:
            if self.error is not None:
                raise OSError(self.error, "simulated")
            self.written.append(name)
            return name

        self.worker.submit(job, self.done.append, self.failed.append)


@pytest.mark.parametrize(
    "code", [errno.ENOSPC, errno.EDQUOT, errno.EMFILE, errno.ENFILE, errno.EROFS]
)
def test_a_refused_job_is_repeated_before_later_ones(code: int) -> None:
    disk = Disk()
    disk.error = code
    disk.submit("a")
    disk.submit("b")
    disk.thread.release(1)
    disk.error = None  # "b" runs next in the thread, and must not overtake "a".
    disk.submit("c")
    disk.thread.release()
    assert disk.written == []
    disk.submit("d")
    assert disk.worker.repeat()
    disk.thread.release()

    assert disk.written == disk.done == ["a", "b", "c", "d"]
    assert disk.worker.error is None
    assert not disk.worker.repeat()


def test_it_is_repeated_as_often_as_needed() -> None:
    disk = Disk()
    disk.error = errno.ENOSPC
    disk.submit("a")
    disk.thread.release()
    for _ in range(3):
        assert disk.worker.repeat()
        assert not disk.worker.repeat()  # One attempt at a time.
        disk.thread.release()
        assert disk.worker.error is not None
        assert lacking(disk.worker.error) == "disk_full"
    disk.error = None
    disk.worker.repeat()
    disk.thread.release()

    assert disk.done == ["a"]


def test_a_broken_disk_is_told_at_once() -> None:
    disk = Disk()
    disk.error = errno.EIO
    disk.submit("a")
    disk.thread.release()

    assert len(disk.failed) == 1
    assert not disk.worker.repeat()


def test_a_finished_job_leaves_nothing_for_the_garbage_collector() -> None:
    disk, job = Disk(), partial(str, "a")
    alive = weakref.ref(job)
    gc.disable()
    try:
        disk.worker.submit(job, disk.done.append, disk.failed.append)
        del job
        disk.thread.release()

        assert (disk.done, alive()) == (["a"], None)
    finally:
        gc.enable()
