"""Detects whether a program has a file open for writing. Works only on Linux.

The kernel refuses a read lease (fcntl's F_SETLEASE) on a file that is open for writing.
That test is exact, but only the file's owner and root may use it. For other users we
fall back to inotify, which shows that a file was modified and not closed since. inotify
misses writes that happened before we began to watch the file's folder.
"""

import ctypes
import fcntl
import os
import signal
import struct
import sys
from contextlib import suppress

# From <sys/inotify.h>.
_MODIFY, _CLOSE_WRITE, _MOVE, _DELETE = 0x2, 0x8, 0xC0, 0x200
_OVERFLOW, _EXCL_UNLINK = 0x4000, 0x4000000
_WATCHED = _MODIFY | _CLOSE_WRITE | _MOVE | _DELETE | _EXCL_UNLINK
_EVENT = struct.Struct("iIII")
# The read size for inotify. It holds the 16,384 events that the kernel queues by
# default, if the file names have usual lengths.
_READ_BYTES = 1 << 20
# The file system types of NFS and SMB, from <linux/magic.h>. They refuse a file lease
# (F_SETLEASE) even if no program is writing to the file.
_REMOTE = (0x6969, 0xFF534D42, 0xFE534D42)


class Writers:
    """Detects files that are open for writing. Not thread-safe."""

    def __init__(self) -> None:
        self._libc = ctypes.CDLL(None)
        self._events = -1
        if sys.platform == "linux":
            self._events = self._libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        # The files with unfinished writes, as (watch descriptor, file name).
        self._unclosed: set[tuple[int, bytes]] = set()

    def close(self) -> None:
        if self._events >= 0:
            os.close(self._events)

    def watch(self, folder: str) -> int:
        """Watch a folder for writes, and return its watch descriptor.

        Call this often, as it also reads the queued events.
        """
        if self._events < 0:
            return -1
        with suppress(BlockingIOError):
            self._note(os.read(self._events, _READ_BYTES))
        path = os.fsencode(folder)
        return int(self._libc.inotify_add_watch(self._events, path, _WATCHED))

    def has_writer(self, path: str, descriptor: int) -> bool:
        """True if a program has the file open for writing. False if in doubt.

        ``descriptor`` is the same file, opened for reading.
        """
        if sys.platform == "linux" and not self._is_remote(descriptor):
            try:
                # If a writer opens the file while we hold the file lease (F_SETLEASE),
                # the kernel sends a signal. The default, SIGIO, would end the process,
                # so choose a harmless signal.
                fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGURG)
                fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_RDLCK)
                fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_UNLCK)
            except BlockingIOError:
                return True
            except OSError:
                pass
            else:
                return False
        return self.saw_writer(path)

    def saw_writer(self, path: str) -> bool:
        """True if a file in a watched folder was modified, and not closed since."""
        folder, name = os.path.split(os.path.realpath(path))
        return (self.watch(folder), os.fsencode(name)) in self._unclosed

    def _is_remote(self, descriptor: int) -> bool:
        # The first field of struct statfs is the type of the file system.
        statfs = (ctypes.c_ulong * 32)()
        self._libc.fstatfs(descriptor, statfs)
        return statfs[0] in _REMOTE

    def _note(self, events: bytes) -> None:
        end = 0
        while end < len(events):
            watch, mask, _, length = _EVENT.unpack_from(events, end)
            end += _EVENT.size + length
            file = (watch, events[end - length : end].rstrip(b"\0"))
            if mask & _OVERFLOW:
                self._unclosed.clear()
            elif mask & _MODIFY:
                self._unclosed.add(file)
            else:
                self._unclosed.discard(file)
