"""The disk errors that indicate a temporary shortage, not a broken disk.

Space, inodes, quotas and descriptors can become available again, and a file system that
was made read-only can become writable again. So these errors do not end the replica:
the failed operation is retried later (see `retrying_worker`).
"""

import errno

# Codes in ``ClusterView.degraded``.
DISK_FULL = "disk_full"
DISK_READ_ONLY = "disk_read_only"
NO_DESCRIPTORS = "no_descriptors"

_CODES = {
    # ENOSPC is also the error when no inode is free.
    errno.ENOSPC: DISK_FULL,
    errno.EDQUOT: DISK_FULL,
    errno.EROFS: DISK_READ_ONLY,
    errno.EMFILE: NO_DESCRIPTORS,
    errno.ENFILE: NO_DESCRIPTORS,
}


def lacking(error: BaseException) -> str:
    """Return a code such as ``disk_full`` if ``error`` is a temporary shortage.

    Returns "" for any other error.
    """
    if not isinstance(error, OSError) or error.errno is None:
        return ""
    return _CODES.get(error.errno, "")


def is_full(error: BaseException) -> bool:
    """True if the error means that space, inodes or a quota have run out."""
    return lacking(error) == DISK_FULL
