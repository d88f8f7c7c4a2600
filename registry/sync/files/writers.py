"""Tells whether a program has a file open for writing. Only Linux can say that.

The kernel refuses a read lease on such a file. That answer is exact, but only the owner
of the file and root may ask. Other users learn from inotify that a file was modified
and not closed since, which misses writes from before its folder was watched.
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
# Enough for the 16,384 events that the kernel queues by default, with usual names.
_READ_BYTES = 1 << 20
# NFS and SMB also refuse a lease on a file that nobody writes. From <linux/magic.h>.
_REMOTE = (0x6969, 0xFF534D42, 0xFE534D42)


class Writers:
    """Belongs to one thread."""

    def __init__(self) -> None:
        self._libc = ctypes.CDLL(None)
        self._events = -1
        if sys.platform == "linux":
            self._events = self._libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        # Pairs of a folder's watch and a file's name.
        self._unclosed: set[tuple[int, bytes]] = set()

    def close(self) -> None:
        if self._events >= 0:
            os.close(self._events)

    def watch(self, folder: str) -> int:
        """Notice writes in a folder from now on; return its number. Call it often."""
        if self._events < 0:
            return -1
        with suppress(BlockingIOError):
            self._note(os.read(self._events, _READ_BYTES))
        path = os.fsencode(folder)
        return int(self._libc.inotify_add_watch(self._events, path, _WATCHED))

    def has_writer(self, path: str, descriptor: int) -> bool:
        """``descriptor`` is the same file, opened for reading. False if in doubt."""
        if sys.platform == "linux" and not self._is_remote(descriptor):
            try:
                # A writer that comes now causes a signal; SIGIO would end the process.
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
        statfs = (ctypes.c_ulong * 32)()  # Its first field is the type.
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
