"""Watches free disk space, and keeps a reserve for when the disk is full.

| what runs out | noticed by                                       | code            |
| ------------- | ------------------------------------------------ | --------------- |
| bytes         | less than ``disk_low_bytes`` free                | `disk_low`      |
| inodes        | less than MIN_INODES free                        | `inodes_low`    |
| a quota       | the reserve is refused, though the disk has room | `quota_low`     |
| anything      | the log cannot be written                        | `exhaustion`'s  |

All these shortages have the same effect: the replica refuses writes, transfers its
leadership, makes its snapshots earlier, and still serves reads. So the code `disk_low`
is reported together with each of the other codes.
"""

from collections.abc import Callable

from cluster.config import Limits
from cluster.ports import Surroundings
from cluster.raft import library
from cluster.storage.exhaustion import (
    DISK_FULL,
    DISK_READ_ONLY,
    NO_DESCRIPTORS,
    lacking,
)
from cluster.storage.snapshots import SnapshotStore

DISK_LOW = "disk_low"
INODES_LOW = "inodes_low"
QUOTA_LOW = "quota_low"

_TEXTS = {
    DISK_LOW: "too little disk is free",
    INODES_LOW: "too few inodes are free on the disk",
    QUOTA_LOW: "a quota leaves too little disk space",
    DISK_FULL: "the disk or its quota is full",
    DISK_READ_ONLY: "the disk is read-only",
    NO_DESCRIPTORS: "no file descriptor is free",
}

# With fewer free inodes than this, the replica takes no writes. The replica itself
# needs only about ten inodes. The rest is a margin for other programs, which may use up
# inodes between two of our checks.
MIN_INODES = 100
# Seconds to wait after the reserve file could not be allocated. Each attempt may fill
# the disk for a moment, so attempts must be rare.
ASK_AGAIN_S = 30.0


class DiskRoom:
    """The free space and inodes of the disk, as of the last ``check``."""

    def __init__(
        self,
        store: SnapshotStore,
        surroundings: Surroundings,
        limits: Limits,
        *,
        log_lacks: Callable[[], str],
    ) -> None:
        """``log_lacks()`` returns why the log cannot be written, or "" if it can.

        The reason is a code of the module `exhaustion`, such as DISK_FULL.
        """
        self.free_bytes: int | None = None
        # The number of free inodes. None if it is unknown, or if the file system does
        # not limit inodes.
        self.free_inodes: int | None = None
        # True while a snapshot is being written. It may use the reserved disk space.
        self.is_making_snapshot = False
        self._store = store
        self._files = surroundings.files
        self._log_worker = surroundings.log_worker
        self._bulk_worker = surroundings.bulk_worker
        self._report = surroundings.report
        self._limits = limits
        self._log_lacks = log_lacks
        self._is_reserve_refused = False
        self._ask_at_s = 0.0
        # The problem codes that the last ``check`` found; empty if there was enough
        # room. Otherwise this has `disk_low`, perhaps followed by `inodes_low` or
        # `quota_low`. A failed log write is not recorded here: the property ``codes``
        # adds its code.
        self._scarce: tuple[str, ...] = ()
        self._reported: tuple[str, ...] = ()
        self._is_unknown = False
        self._closed = False

    @property
    def is_low(self) -> bool:
        """True if this replica should take no writes."""
        return bool(self._scarce or self._log_lacks())

    @property
    def codes(self) -> tuple[str, ...]:
        """The problem codes that say why the disk cannot take writes; empty if it can.

        The first code is `disk_low`. Any further codes name more specific causes, such
        as `inodes_low`.
        """
        lacks = self._log_lacks()
        return (*(self._scarce or (DISK_LOW,)), lacks) if lacks else self._scarce

    def _judge(self) -> tuple[str, ...]:
        free_bytes, free_inodes = self.free_bytes, self.free_inodes
        is_low = free_bytes is not None and free_bytes < self._limits.disk_low_bytes
        causes = []
        if free_inodes is not None and free_inodes < MIN_INODES:
            causes.append(INODES_LOW)
        # The file system reports plenty of free space, and yet we could not allocate
        # the reserve file. That points to a disk quota. (With little free space, the
        # failure would say nothing about a quota.)
        if self._is_reserve_refused and self._has_plenty():
            causes.append(QUOTA_LOW)
        return (DISK_LOW, *causes) if is_low or causes else ()

    @property
    def text(self) -> str:
        """Say why this replica takes no writes."""
        codes = self.codes or (DISK_LOW,)
        return f"{_TEXTS[codes[-1]]} to take writes"

    def check(self) -> None:
        """Measure the free space; if there is plenty, allocate the reserve file.

        The reserve file holds disk space that is released when the disk gets full.
        """

        def look() -> tuple[int, int | None]:
            return self._files.free_bytes(), self._files.free_inodes()

        def seen(free: tuple[int, int | None]) -> None:
            self.free_bytes, self.free_inodes = free
            self._is_unknown = False
            self._scarce = self._judge()
            self._report_change()
            self._hold_back()

        self._log_worker.submit(look, seen, self._look_failed)

    def _report_change(self) -> None:
        codes = self.codes
        if codes != self._reported:
            self._reported = codes
            fields: dict[str, object] = {"free_bytes": self.free_bytes}
            if self.free_inodes is not None:
                fields["free_inodes"] = self.free_inodes
            if codes:
                fields["because"] = codes
            self._report("disk low" if codes else "disk no longer low", fields)

    def _look_failed(self, error: BaseException) -> None:
        # Not fatal: the next check tries again. The old measurements may be wrong by
        # now, so drop them.
        self.free_bytes = self.free_inodes = None
        if not self._is_unknown:
            self._is_unknown = True
            self._report("could not check the free disk space", {"error": str(error)})

    def _hold_back(self) -> None:
        """Allocate the reserve file, or delete it if a full disk blocks log writes."""
        if self._closed or self.is_making_snapshot:
            return
        lacks = self._log_lacks()
        if lacks == DISK_FULL:
            self._bulk_worker.submit(
                self._store.release_reserve, lambda _: None, self._reserve_failed
            )
        elif not lacks and self._has_plenty() and library.now_s() >= self._ask_at_s:
            size_bytes = self._limits.reserve_bytes
            self._bulk_worker.submit(
                lambda: self._store.take_reserve(size_bytes),
                self._reserve_answered,
                self._reserve_failed,
            )

    def _has_plenty(self) -> bool:
        plenty_bytes = self._limits.disk_low_bytes + self._limits.reserve_bytes
        has_inodes = self.free_inodes is None or self.free_inodes >= 2 * MIN_INODES
        return has_inodes and (self.free_bytes or 0) >= plenty_bytes

    def _reserve_answered(self, is_taken: bool) -> None:
        self._is_reserve_refused = not is_taken
        self._scarce = self._judge()
        if not is_taken:
            self._ask_at_s = library.now_s() + ASK_AGAIN_S

    def _reserve_failed(self, error: BaseException) -> None:
        self._ask_at_s = library.now_s() + ASK_AGAIN_S
        if not lacking(error):
            self._report("could not reserve disk space", {"error": str(error)})

    def close(self) -> None:
        """Stop submitting jobs to the worker threads."""
        self._closed = True
