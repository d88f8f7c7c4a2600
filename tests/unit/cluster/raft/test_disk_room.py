"""What a replica says of its disk, and when it holds a reserve."""

import errno
from random import Random
from typing import cast

import pytest

from cluster.config import Limits
from cluster.ports import Links, Surroundings
from cluster.raft import library
from cluster.raft.disk_room import ASK_AGAIN_S, MIN_INODES, DiskRoom
from cluster.storage.reserve import RESERVE_NAME
from cluster.storage.snapshots import SnapshotStore
from tests.scenarios.support_hands import HandClock, HandWorker, die
from tests.support.simulation.files import SimFiles

LIMITS = Limits(disk_low_bytes=1_000, reserve_bytes=1_000)


class Disk:
    """A disk, and what the replica makes of it."""

    def __init__(self) -> None:
        self.clock = HandClock()
        library.install(self.clock.now_s)
        self.files = SimFiles()
        self.log_lacks = ""
        self.told: list[tuple[str, dict[str, object]]] = []
        surroundings = Surroundings(
            files=self.files,
            log_worker=HandWorker(),
            bulk_worker=HandWorker(),
            links=cast("Links", None),
            random=Random(0),
            fatal=die,
            report=lambda event, fields: self.told.append((event, fields)),
        )
        self.room = DiskRoom(
            SnapshotStore(self.files),
            surroundings,
            LIMITS,
            log_lacks=lambda: self.log_lacks,
        )

    def check(self) -> tuple[str, ...]:
        """Look at the disk; return the codes."""
        self.room.check()
        return self.room.codes

    @property
    def has_reserve(self) -> bool:
        """Whether disk space and inodes are held back."""
        return RESERVE_NAME in self.files.names()


def test_a_disk_with_room_holds_a_reserve() -> None:
    disk = Disk()

    assert disk.check() == ()
    assert disk.has_reserve
    assert not disk.room.is_low
    assert disk.told == []


def test_few_bytes_are_reported_once_each_way() -> None:
    disk = Disk()
    disk.files.free = 999
    assert disk.check() == disk.check() == ("disk_low",)
    assert disk.room.is_low
    assert disk.room.text == "too little disk is free to take writes"
    disk.files.free = 1_000
    assert disk.check() == ()

    assert [event for event, _ in disk.told] == ["disk low", "disk no longer low"]


def test_few_inodes_count_as_a_full_disk() -> None:
    disk = Disk()
    disk.check()
    disk.files.inodes = MIN_INODES - 1

    assert disk.check() == ("disk_low", "inodes_low")
    assert disk.room.text == "too few inodes are free on the disk to take writes"
    assert disk.told[-1][1]["free_inodes"] == MIN_INODES - 1


def test_without_a_limit_on_inodes_they_are_not_missed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    disk = Disk()
    monkeypatch.setattr(disk.files, "free_inodes", lambda: None)

    assert disk.check() == ()
    assert disk.has_reserve


def test_a_refused_reserve_means_a_quota() -> None:
    disk = Disk()

    def refuse(operation: str) -> None:
        if operation == "reserve":
            raise OSError(errno.EDQUOT, "simulated")

    disk.files.on_operation = refuse
    disk.check()
    assert disk.check() == ("disk_low", "quota_low")
    disk.files.on_operation = None
    disk.check()
    assert disk.check() == ("disk_low", "quota_low")  # It does not ask each second.
    disk.clock.advance(ASK_AGAIN_S)
    disk.check()

    assert disk.check() == ()


def test_a_reserve_that_is_no_longer_wanted_proves_no_quota() -> None:
    disk = Disk()

    def refuse(operation: str) -> None:
        if operation == "reserve":
            raise OSError(errno.ENOSPC, "another program was faster")

    disk.files.on_operation = refuse
    disk.check()
    disk.files.free = LIMITS.disk_low_bytes + LIMITS.reserve_bytes - 1

    assert disk.check() == ()


def test_the_reserve_goes_to_a_log_without_space() -> None:
    disk = Disk()
    disk.check()
    disk.log_lacks = "disk_full"

    assert disk.check() == ("disk_low", "disk_full")
    assert not disk.has_reserve
    disk.log_lacks = ""
    assert disk.check() == ()
    assert disk.has_reserve


def test_what_cannot_be_asked_is_unknown() -> None:
    disk = Disk()
    disk.check()

    def fail(operation: str) -> None:
        raise OSError(errno.EIO, "simulated")

    disk.files.on_operation = fail
    disk.check()
    disk.check()

    assert disk.room.free_bytes is None
    assert [event for event, _ in disk.told] == ["could not check the free disk space"]
