"""A data directory on a real file system. Implements `cluster.ports.Files`.

The directory may be used from any thread. On macOS, only F_FULLFSYNC flushes data to
the storage medium. Elsewhere fdatasync is enough; it also syncs the file's size, but
not its timestamps.
"""

import errno
import fcntl
import os
import sys
from pathlib import Path

_FILE_MODE = 0o600
_FILLED_AT_ONCE = 1024 * 1024
# The unit of st_blocks, on every file system.
_BLOCK_BYTES = 512
_NO_FALLOCATE = (errno.EOPNOTSUPP, errno.EINVAL, errno.ENOSYS)


def _sync(descriptor: int) -> None:
    if sys.platform == "darwin":
        fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
    else:
        os.fdatasync(descriptor)


def _write_all(descriptor: int, data: bytes, offset: int) -> None:
    written = os.pwrite(descriptor, data, offset)
    while written < len(data):
        # A short write means that the disk is nearly full, or that a signal arrived.
        # Write the rest: if the disk is full, this call raises the error.
        rest = memoryview(data)[written:]
        written += os.pwrite(descriptor, rest, offset + written)


class _OpenFile:
    """Owns a file descriptor."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    def close(self) -> None:
        """Close the descriptor. A second call has no effect."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1


class _Appending(_OpenFile):
    """Implements AppendFile. The lock on the directory excludes other writers."""

    def __init__(self, descriptor: int) -> None:
        super().__init__(descriptor)
        self._size = os.fstat(descriptor).st_size

    def write(self, data: bytes) -> None:
        _write_all(self._descriptor, data, self._size)
        self._size += len(data)

    def prepare(self, ahead_bytes: int) -> None:
        _write_all(self._descriptor, bytes(ahead_bytes), self._size)
        _sync(self._descriptor)

    def trim(self) -> None:
        self.cut(self._size)

    def cut(self, size: int) -> None:
        os.ftruncate(self._descriptor, size)
        self._size = size
        _sync(self._descriptor)

    def sync(self) -> None:
        _sync(self._descriptor)

    def size(self) -> int:
        return self._size


class _Reading(_OpenFile):
    """Implements ReadFile."""

    def read_at(self, offset: int, count: int) -> bytes:
        return os.pread(self._descriptor, count, offset)

    def size(self) -> int:
        return os.fstat(self._descriptor).st_size


class DirectoryFiles:
    """The files of an existing directory, by plain file names."""

    def __init__(self, path: Path) -> None:
        self._directory = path
        # The directory's device and inode, as they were at the first check.
        self._place: tuple[int, int] | None = None

    def names(self) -> list[str]:
        """See Files."""
        with os.scandir(self._directory) as found:
            return sorted(e.name for e in found if e.is_file(follow_symlinks=False))

    def open_append(self, name: str) -> _Appending:
        """See Files."""
        self._check_place()
        flags = os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC
        return _Appending(os.open(self._path(name), flags, _FILE_MODE))

    def open_read(self, name: str) -> _Reading:
        """See Files."""
        return _Reading(os.open(self._path(name), os.O_RDONLY | os.O_CLOEXEC))

    def rename(self, old: str, new: str) -> None:
        """See Files."""
        self._path(old).replace(self._path(new))

    def unlink(self, name: str) -> None:
        """See Files."""
        self._path(name).unlink()

    def sync_directory(self) -> None:
        """See Files."""
        descriptor = os.open(self._directory, os.O_RDONLY | os.O_CLOEXEC)
        try:
            if sys.platform == "darwin":
                _sync(descriptor)
            else:
                os.fsync(descriptor)
        finally:
            os.close(descriptor)

    def free_bytes(self) -> int:
        """See Files."""
        self._check_place()
        status = os.statvfs(self._directory)
        return status.f_bavail * status.f_frsize

    def free_inodes(self) -> int | None:
        """Return the number of free inodes; None if there is no inode limit.

        A file system without such a limit, for example Btrfs, reports a total of 0
        inodes.
        """
        status = os.statvfs(self._directory)
        return status.f_favail if status.f_files else None

    def reserve(self, name: str, size: int) -> None:
        """See Files. After a failure the file is removed, so that its space is free."""
        flags = os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC
        descriptor = os.open(self._path(name), flags, _FILE_MODE)
        try:
            _allocate(descriptor, size)
            _sync(descriptor)
        except OSError:
            self.unlink(name)
            raise
        finally:
            os.close(descriptor)

    def _check_place(self) -> None:
        """Raise OSError if the path now leads to another directory than it first did.

        This detects an unmounted volume. Without the check, the log would be written to
        the empty directory underneath the mount point.
        """
        found = os.stat(self._directory)
        place = (found.st_dev, found.st_ino)
        if self._place is None:
            self._place = place
        elif place != self._place:
            message = "the directory was replaced: is its volume mounted?"
            raise OSError(errno.ENODEV, message, str(self._directory))

    def _path(self, name: str) -> Path:
        if not name or name in (".", "..") or "/" in name or "\0" in name:
            raise ValueError(f"not a plain file name: {name!r}")
        return self._directory / name


def _allocate(descriptor: int, size: int) -> None:
    """Make a file occupy ``size`` bytes on the disk.

    This tries fallocate first. It allocates the blocks on ext4, XFS, Btrfs and tmpfs,
    and overlayfs passes the call on. But it is not enough everywhere:

    - ZFS only checks that there is room, and makes a sparse file.
    - On old versions of NFS, the C library writes zeros instead, and a compressing file
      system does not store zeros.

    If fallocate is not available or has not allocated the blocks, this function fills
    the file with random bytes, which cannot be compressed.
    """
    os.ftruncate(descriptor, 0)
    if sys.platform != "darwin":
        try:
            os.posix_fallocate(descriptor, 0, size)
        except OSError as error:
            if error.errno not in _NO_FALLOCATE:
                raise
        else:
            if os.fstat(descriptor).st_blocks * _BLOCK_BYTES >= size:
                return
    for start in range(0, size, _FILLED_AT_ONCE):
        piece = os.urandom(min(_FILLED_AT_ONCE, size - start))
        _write_all(descriptor, piece, start)
        # Sync each piece, so that a sync of the log on the same disk never waits for
        # the whole file.
        _sync(descriptor)
