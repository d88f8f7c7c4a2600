"""A small file system of its own, which a test can fill. Needs root and Linux."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

MIB = 1024 * 1024


@contextmanager
def small_disk(
    folder: Path, *, megabytes: int, inodes: int = 100_000
) -> Iterator[SmallDisk]:
    """Mount one at ``folder``, which is made; skip the test if that is not possible."""
    if os.geteuid() != 0:
        missing = "to mount a small disk needs root"
        assert os.environ.get("CI") != "true", missing
        pytest.skip(missing)
    folder.mkdir()
    options = f"size={megabytes}m,nr_inodes={inodes}"
    subprocess.run(["mount", "-t", "tmpfs", "-o", options, "none", folder], check=True)
    try:
        yield SmallDisk(folder)
    finally:
        subprocess.run(["umount", "--lazy", folder], check=True)


class SmallDisk:
    """What other programs leave on it."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._files = folder / "others"
        self._files.mkdir()
        self._filler = folder / "filler"
        self._made = 0

    @property
    def free_bytes(self) -> int:
        """Bytes that can still be written."""
        status = os.statvfs(self.folder)
        return status.f_bavail * status.f_frsize

    @property
    def free_inodes(self) -> int:
        """Files that can still be made."""
        return os.statvfs(self.folder).f_favail

    def leave_bytes(self, count: int) -> None:
        """Fill it up to so many free bytes."""
        with self._filler.open("ab") as file:
            while (usage := self.free_bytes - count) > 0:
                try:
                    file.write(bytes(min(usage, MIB)))
                    file.flush()
                except OSError:
                    return

    def leave_inodes(self, count: int) -> None:
        """Make empty files until so many inodes are free."""
        while self.free_inodes > count:
            self._made += 1
            try:
                (self._files / str(self._made)).touch()
            except OSError:
                return

    def make_room(self) -> None:
        """Remove what the others have left."""
        self._filler.unlink(missing_ok=True)
        for file in self._files.iterdir():
            file.unlink()
