"""Files that reserve disk space and inodes for the moment when the disk is full.

Only a snapshot can shorten the log, and a snapshot needs space. Recovery needs space as
well, to copy the newest segment. So the reserve files are deleted just before a
snapshot or that copy is written. The reserve is allocated again when there is enough
space.
"""

from contextlib import closing

from cluster.ports import Files
from cluster.storage.exhaustion import is_full

RESERVE_NAME = "reserve"
# These empty files reserve one inode each, since the next segment and the next snapshot
# need inodes.
_INODES = tuple(f"reserve-{number}" for number in range(1, 8))


def take(files: Files, size_bytes: int) -> bool:
    """Reserve ``size_bytes``; False if there is not enough space."""
    try:
        names = files.names()
        missing = [name for name in _INODES if name not in names]
        if not _is_taken(files, names, size_bytes):
            files.reserve(RESERVE_NAME, size_bytes)
        elif not missing:
            return True
        for name in missing:
            files.open_append(name).close()
        files.sync_directory()
    except OSError as error:
        if is_full(error):
            return False
        raise
    return True


def _is_taken(files: Files, names: list[str], size_bytes: int) -> bool:
    if RESERVE_NAME not in names:
        return False
    with closing(files.open_read(RESERVE_NAME)) as file:
        return file.size() == size_bytes


def release(files: Files) -> bool:
    """Free the reserved space for the next write; False if none was reserved."""
    held = {RESERVE_NAME, *_INODES}.intersection(files.names())
    for name in sorted(held):
        files.unlink(name)
    if held:
        files.sync_directory()
    return bool(held)
