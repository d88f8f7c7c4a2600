"""The real directory: the contract, and what only a real one has."""

import errno
import os
import sys
import zlib
from contextlib import closing
from pathlib import Path

import pytest

from cluster.storage.files import DirectoryFiles
from tests.unit.cluster.storage.files_contract import FilesContract, put

pytestmark = pytest.mark.real_disk


class TestDirectoryFiles(FilesContract):
    """On a temporary directory."""

    @pytest.fixture
    def files(self, tmp_path: Path) -> DirectoryFiles:
        """Return Files on an empty directory."""
        return DirectoryFiles(tmp_path)

    def test_too_much_cannot_be_reserved(self, files, monkeypatch):
        """On ext4, the real call fills the disk before it fails, for all programs."""

        def run_out(descriptor: int, *_: object) -> None:
            os.write(descriptor, bytes(4_096))
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

        monkeypatch.setattr(os, "posix_fallocate", run_out, raising=False)
        monkeypatch.setattr(os, "pwrite", run_out)  # macOS reserves by writing.
        super().test_too_much_cannot_be_reserved(files)


def test_only_the_owner_can_read_the_files(tmp_path: Path) -> None:
    files = DirectoryFiles(tmp_path)
    put(files, "a", b"x")
    files.reserve("r", 10)

    assert (tmp_path / "a").stat().st_mode & 0o777 == 0o600
    assert (tmp_path / "r").stat().st_mode & 0o777 == 0o600


def test_directories_are_no_files(tmp_path: Path) -> None:
    (tmp_path / "lost+found").mkdir()
    (tmp_path / "wal-0000000000000001.log").mkdir()

    assert DirectoryFiles(tmp_path).names() == []


def test_reserved_space_is_real(tmp_path: Path) -> None:
    files = DirectoryFiles(tmp_path)
    files.reserve("r", 1024 * 1024)

    assert (tmp_path / "r").stat().st_blocks * 512 >= 1024 * 1024


def test_reserved_space_is_real_where_fallocate_makes_holes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As on ZFS, which also stores no zeros where it compresses."""

    def make_hole(descriptor: int, offset: int, length: int) -> None:
        os.truncate(descriptor, offset + length)

    monkeypatch.setattr(os, "posix_fallocate", make_hole, raising=False)
    size = 3 * 1024 * 1024 + 5
    DirectoryFiles(tmp_path).reserve("r", size)
    content = (tmp_path / "r").read_bytes()

    assert len(content) == size
    assert (tmp_path / "r").stat().st_blocks * 512 >= size
    assert len(zlib.compress(content, 1)) >= size


def test_syncing_into_prepared_blocks_changes_no_size(tmp_path: Path) -> None:
    files = DirectoryFiles(tmp_path)
    with closing(files.open_append("a")) as file:
        file.write(b"1")
        file.prepare(8_192)
        before = (tmp_path / "a").stat()
        file.write(b"2")
        file.sync()
        after = (tmp_path / "a").stat()

    assert after.st_size == before.st_size == 8_193
    assert after.st_blocks == before.st_blocks


def test_closing_twice_closes_no_other_file(tmp_path: Path) -> None:
    files = DirectoryFiles(tmp_path)
    file = files.open_append("a")
    file.close()
    with closing(files.open_append("b")) as other:
        file.close()
        other.write(b"x")

    assert (tmp_path / "b").read_bytes() == b"x"


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has /dev/full")
def test_a_full_device_is_an_error() -> None:
    with (
        closing(DirectoryFiles(Path("/dev")).open_append("full")) as file,
        pytest.raises(OSError, match="No space left"),
    ):
        file.write(b"x")


def test_log_does_not_go_on_below_an_unmounted_volume(tmp_path: Path) -> None:
    volume, below = tmp_path / "data", tmp_path / "below"
    volume.mkdir()
    below.mkdir()
    files = DirectoryFiles(volume)
    put(files, "a", b"x")
    volume.rename(tmp_path / "gone")
    below.rename(volume)

    with pytest.raises(OSError, match="is its volume mounted"):
        files.open_append("b")
    with pytest.raises(OSError, match="is its volume mounted"):
        files.free_bytes()
    assert list(volume.iterdir()) == []
