"""Errors of a disk that lacks something for now, as opposed to a broken one.

Space, inodes, quotas and descriptors can be had again, and a file system that was made
read-only can become writable again. So these errors do not end the replica: what failed
is done again later (see `retrying_worker`).
"""

import errno

# Codes in ``ClusterView.degraded``.
DISK_FULL = "disk_full"
DISK_READ_ONLY = "disk_read_only"
NO_DESCRIPTORS = "no_descriptors"

_CODES = {
    # Also without inodes.
    errno.ENOSPC: DISK_FULL,
    errno.EDQUOT: DISK_FULL,
    errno.EROFS: DISK_READ_ONLY,
    errno.EMFILE: NO_DESCRIPTORS,
    errno.ENFILE: NO_DESCRIPTORS,
}


def lacking(error: BaseException) -> str:
    """Return the code of what the disk or the process lacks; empty for other errors."""
    if not isinstance(error, OSError) or error.errno is None:
        return ""
    return _CODES.get(error.errno, "")


def is_full(error: BaseException) -> bool:
    """True if no space, no inode, or nothing of a quota is left."""
    return lacking(error) == DISK_FULL
