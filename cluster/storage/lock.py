"""Creates the data directory, and locks it so that only one process uses it.

The lock is an flock, which ends with the process, so a stale lock file never prevents a
start. The pid in the file is only for the error message.
"""

import errno
import fcntl
import os
from contextlib import suppress
from pathlib import Path

from cluster.errors import StartRefused

LOCK_NAME = "lock"
_PID_BYTES = 32


def prepare_directory(path: Path) -> None:
    """Make the data directory (mode 0700) if it is missing. Raises StartRefused.

    Parent directories are not created: a missing parent may mean that a volume is not
    mounted, and creating it would hide that mistake.
    """
    try:
        path.mkdir(mode=0o700)
        # Sync the parent, or a power cut could remove the new directory with all its
        # files.
        _sync_directory(path.parent)
    except FileExistsError:
        if not path.is_dir():
            raise StartRefused(f"data directory {path} is not a directory") from None
    except FileNotFoundError:
        # Some file systems, such as /proc, raise this error although the parent
        # directory exists.
        there = path.parent.is_dir()
        reason = "takes no new directories" if there else "does not exist"
        raise StartRefused(
            f"data directory {path} cannot be made: {path.parent} {reason}"
        ) from None
    except NotADirectoryError:
        raise StartRefused(
            f"data directory {path} cannot be made: {path.parent} is not a directory"
        ) from None
    except OSError as error:
        raise StartRefused(
            f"data directory {path} cannot be made: {_reason(error)}"
        ) from error


def _reason(error: OSError) -> str:
    if error.errno == errno.EROFS:
        # Under systemd, the service may write only to the paths that its unit lists.
        return f"{error.strerror}. Under systemd, ReadWritePaths= must name it"
    return error.strerror or str(error)


def _sync_directory(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


class DirectoryLock:
    """The lock on a data directory, held until ``release`` or the process ends."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    @classmethod
    def acquire(cls, path: Path) -> DirectoryLock:
        """Take the lock without waiting. Raises StartRefused."""
        flags = os.O_RDWR | os.O_CREAT | os.O_CLOEXEC
        try:
            descriptor = os.open(path / LOCK_NAME, flags, 0o600)
        except OSError as error:
            raise StartRefused(
                f"data directory {path} is not writable: {_reason(error)}"
            ) from error
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            message = _refusal(path, descriptor, error)
            os.close(descriptor)
            raise StartRefused(message) from error
        # Write our process id, but ignore errors: the replica must be able to start on
        # a full disk, so that it can free space.
        with suppress(OSError):
            os.ftruncate(descriptor, 0)
            os.pwrite(descriptor, b"%d\n" % os.getpid(), 0)
        return cls(descriptor)

    def release(self) -> None:
        """Let another process use the directory."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1


def _refusal(path: Path, descriptor: int, error: OSError) -> str:
    if error.errno in (errno.EWOULDBLOCK, errno.EACCES):
        owner = os.pread(descriptor, _PID_BYTES, 0).decode("ascii", "replace").strip()
        return f"data directory {path} is in use by pid {owner or 'unknown'}"
    return f"data directory {path} cannot be locked: {error.strerror}"
