"""The files of the disk cache. Every method blocks, so call it in a thread.

    FOLDER/CALLER-URLS.cluster    a ``Cluster``: the cluster at the configured URLs
    FOLDER/OWNER-KEY.list         a ``SavedList``

A file has two lines. The second line is JSON. The first line holds FORMAT and a SHA-256
checksum, which covers the file's name and the second line.

All parts of the file names are hashes. ``OWNER`` is the hash of the caller and the
cluster's id, or of the caller and the configured URLs if the replicas send no id.
``KEY`` is the hash of the service's name.

A file is replaced by a rename, so processes can share the folder without a lock. There
is no fsync: a file that a crash has damaged counts as missing.
"""

import hashlib
import os
import re
import stat
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

import msgspec
from msgspec.structs import replace

from registry.client.listing import Entry, Listing, PolicyEvent
from registry.selection.defaults import USUAL, Defaults
from registry.state.catalog.policies.policy import DEFAULT, Policy

# The version of the file format. Files of another version count as missing.
FORMAT = 1
MAX_FILE_BYTES = 16 * 1024 * 1024
# Limits for the whole folder, which several callers may share. The oldest files are
# deleted first.
MAX_FILES, MAX_FOLDER_BYTES = 4_000, 128 * 1024 * 1024
# If a saved list is dated more than this many seconds into the future, a clock is
# wrong. The list's age is then unknown, so the list is not used.
MAX_AHEAD_S = 60.0
# A temporary file that is older than this was left behind by a process that died.
ABANDONED_S = 600.0
_OURS = re.compile(r"[0-9a-f]{32}-[0-9a-f]{32}\.(list|cluster)(\.[0-9a-f]{16})?")
_OTHERS_WRITE = stat.S_IWGRP | stat.S_IWOTH
NO_FILE = "there is none for this caller and cluster"


class Cluster(msgspec.Struct, frozen=True):
    """What is saved about a cluster: its last known id and member URLs.

    ``given`` has the URLs with which the client was configured, sorted.
    """

    given: tuple[str, ...] = ()
    id: str = ""
    members: tuple[str, ...] = ()


class SavedList(msgspec.Struct, frozen=True):
    """A service's instances and policy."""

    name: str
    entries: Sequence[Entry] = ()
    policy: Policy | None = None
    vacated: frozenset[tuple[str, int]] = frozenset()
    defaults: Defaults = USUAL
    # When a replica last confirmed the list, as a Unix time.
    confirmed_s: float = 0.0

    def listing(self) -> Listing:
        """Convert this saved list to a Listing.

        The Listing gets the Raft index 0. So a list that arrives from a replica counts
        as newer, and replaces the saved list.
        """
        policy = self.policy or DEFAULT
        event = PolicyEvent(
            policy=self.policy,
            vacated=self.vacated,
            breaker=policy.breaker,
            timeout_ms=policy.timeout_ms,
            explicit=policy.explicit,
        )
        return Listing(self.entries, 0, event, self.defaults)


def default_folder() -> str:
    """Return the default cache folder; empty if the user has no home directory."""
    cache = os.environ.get("XDG_CACHE_HOME", "")
    with suppress(RuntimeError):
        base = Path(cache) if Path(cache).is_absolute() else Path.home() / ".cache"
        return str(base / "service-registry" / "lists")
    return ""


class ListFiles:
    """Reads and writes the cache files that one caller keeps for one cluster.

    Each method may raise OSError.
    """

    def __init__(
        self, folder: Path, caller: str, max_age_s: float, cluster: Cluster
    ) -> None:
        """``caller`` is any string that distinguishes this caller from others."""
        self.folder, self.max_age_s, self.cluster = folder, max_age_s, cluster
        self._caller = caller
        self._prefix = f"{_hash(repr((caller, cluster.id or cluster.given)))}-"
        self._cluster_name = f"{_hash(caller)}-{_hash(repr(cluster.given))}.cluster"

    def of(self, cluster_id: str, members: Sequence[str]) -> ListFiles:
        """Return this caller's files for the cluster with this id."""
        cluster = Cluster(self.cluster.given, cluster_id, tuple(members))
        return ListFiles(self.folder, self._caller, self.max_age_s, cluster)

    def find_cluster(self) -> Cluster | None:
        """Return the saved cluster for the client's configured URLs.

        If no cluster was saved for exactly these URLs, return the newest saved cluster
        whose URLs include all of them.
        """
        found, start = [], f"{_hash(self._caller)}-"
        with suppress(FileNotFoundError), self._opened() as folder:
            for name in _listed(folder):
                if name.startswith(start) and name.endswith(".cluster"):
                    with suppress(FileNotFoundError, ValueError, msgspec.DecodeError):
                        one = msgspec.json.decode(_read(name, folder), type=Cluster)
                        at_s = os.stat(name, dir_fd=folder).st_mtime
                        if {*self.cluster.given} <= {*one.given, *one.members}:
                            found.append((name == self._cluster_name, at_s, name, one))
        return max(found)[-1] if found else None

    def read(self, key: str) -> SavedList | str:
        """Return the saved list, or the reason why there is no usable list."""
        try:
            with self._opened() as folder:
                body = _read(self._name(key), folder)
            saved = msgspec.json.decode(body, type=SavedList)
        except FileNotFoundError:
            return NO_FILE
        except ValueError, msgspec.DecodeError:
            return "its file is damaged, or has another format"
        if (age_s := time.time() - saved.confirmed_s) > self.max_age_s:
            return f"it is {age_s:.0f} s old, and the limit is {self.max_age_s:.0f} s"
        return saved if age_s >= -MAX_AHEAD_S else "its time is in the future"

    def write(self, lists: Mapping[str, SavedList], *, prunes: bool) -> None:
        """Save each list under its cache key. One failed write does not stop the rest.

        If ``prunes`` is True, also write the cluster's file, and delete old files.
        """
        self.folder.mkdir(0o700, parents=True, exist_ok=True)
        failure: OSError | None = None
        with self._opened() as folder:
            for key, saved in lists.items():
                try:
                    self._write(folder, self._name(key), saved)
                except OSError as error:
                    failure = error
            if prunes:
                self._prune(folder)
                if self.cluster.id:
                    _replace(self._cluster_name, folder, self.cluster, time.time())
        if failure:
            raise failure

    def delete(self, keys: Collection[str] | None) -> None:
        """Delete these lists, or all files of this caller if ``keys`` is None."""
        with suppress(FileNotFoundError), self._opened() as folder:
            for name in _listed(folder) if keys is None else map(self._name, keys):
                if name.startswith(self._prefix):
                    _unlink(name, folder)

    def _name(self, key: str) -> str:
        return f"{self._prefix}{_hash(key)}.list"

    @contextmanager
    def _opened(self) -> Iterator[int]:
        """Open the folder, check its permissions, and yield its descriptor.

        All file operations use this descriptor, so the folder cannot be swapped after
        the check.
        """
        folder = os.open(self.folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            _undo_fs_group(folder)
            if not _is_ours(os.fstat(folder)):
                raise PermissionError("other users can write to this folder")
            yield folder
        finally:
            os.close(folder)

    def _write(self, folder: int, name: str, saved: SavedList) -> None:
        with suppress(FileNotFoundError):
            present = os.stat(name, dir_fd=folder, follow_symlinks=False)
            if saved.confirmed_s + 0.001 < present.st_mtime <= time.time():
                return  # Another process has saved a newer list.
        followers = [entry.as_follower() for entry in saved.entries]
        _replace(name, folder, replace(saved, entries=followers), saved.confirmed_s)

    def _prune(self, folder: int) -> None:
        files = []
        for name in _listed(folder):
            with suppress(FileNotFoundError):
                found = os.stat(name, dir_fd=folder, follow_symlinks=False)
                files.append((time.time() - found.st_mtime, found.st_size, name))
        count = total_bytes = 0
        for age_s, size, name in sorted(files):
            count, total_bytes = count + 1, total_bytes + size
            # The age limit applies only to this caller's lists. Other callers that
            # share the folder may allow a different maximum age.
            is_expired = name.startswith(self._prefix) and age_s > self.max_age_s
            is_old = is_expired if name.count(".") == 1 else age_s > ABANDONED_S
            if is_old or count > MAX_FILES or total_bytes > MAX_FOLDER_BYTES:
                _unlink(name, folder)


def _undo_fs_group(folder: int) -> None:
    """Remove the permissions that Kubernetes has given to the pod's ``fsGroup``.

    Before a pod starts, the kubelet gives each file of a volume to that group, and adds
    0660 to the file's mode, or 2770 for a folder. It keeps the owner. The client would
    refuse such a group-writable cache. Only the pod's processes are in the group, and
    we must trust them not to have changed a file.

    A folder that does not look like the kubelet's work stays as it is, because its
    owner may share it on purpose.
    """
    found = os.fstat(folder)
    if not (
        found.st_mode & (stat.S_ISGID | _OTHERS_WRITE) == stat.S_ISGID | stat.S_IWGRP
        and found.st_uid == os.geteuid()
        and found.st_gid in (os.getegid(), *os.getgroups())
        and all(map(_OURS.fullmatch, os.listdir(folder)))
    ):
        return
    for name in _listed(folder):
        with suppress(OSError), _reading(name, folder) as file:
            own = os.fstat(file.fileno())
            if (stat.S_IMODE(own.st_mode), own.st_gid) == (0o660, found.st_gid):
                os.fchmod(file.fileno(), 0o600)
    # Change the folder last. Another process that finds the folder private skips this
    # function, so the files must already be private by then.
    os.fchmod(folder, stat.S_IMODE(found.st_mode) & ~stat.S_IRWXG)


def _reading(name: str, folder: int) -> BinaryIO:
    # Use O_NONBLOCK, so that ``open`` does not block if the file is a named pipe.
    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
    return open(name, "rb", opener=lambda n, _: _open(n, flags, folder))


def _read(name: str, folder: int) -> bytes:
    """Return the JSON of a file. Raises ValueError if its header does not match."""
    with _reading(name, folder) as file:
        found = os.fstat(file.fileno())
        if not (stat.S_ISREG(found.st_mode) and _is_ours(found)):
            raise PermissionError(f"{name} is not this user's private file")
        head, _, body = file.read(MAX_FILE_BYTES).partition(b"\n")
    if head != _head(name, body):
        raise ValueError(f"{name} is damaged")
    return body


def _replace(name: str, folder: int, value: SavedList | Cluster, at_s: float) -> None:
    """Replace a file atomically.

    If that fails, delete the former file, because it may hold a policy that has since
    been reverted. On a read-only disk the deletion fails as well, so the former list
    stays usable until its maximum age.
    """
    body = msgspec.json.encode(value)
    content = b"\n".join([_head(name, body), body])
    new = f"{name}.{os.urandom(8).hex()}"
    try:
        if isinstance(value, SavedList) and len(content) > MAX_FILE_BYTES:
            raise OSError(f"the list of {value.name} has over {MAX_FILE_BYTES} bytes")
        with open(new, "xb", opener=lambda n, how: _open(n, how, folder)) as file:
            file.write(content)
        os.utime(new, (at_s, at_s), dir_fd=folder)
        os.replace(new, name, src_dir_fd=folder, dst_dir_fd=folder)
    except OSError:
        _unlink(name, folder)
        _unlink(new, folder)
        raise


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode(errors="backslashreplace")).hexdigest()[:32]


def _head(name: str, body: bytes) -> bytes:
    return f"{FORMAT} {hashlib.sha256(name.encode() + body).hexdigest()}".encode()


def _is_ours(found: os.stat_result) -> bool:
    return found.st_uid == os.geteuid() and not found.st_mode & _OTHERS_WRITE


def _listed(folder: int) -> list[str]:
    """List only the cache's own files, because the folder may hold other files."""
    with os.scandir(folder) as entries:
        return [entry.name for entry in entries if _OURS.fullmatch(entry.name)]


def _open(name: str, flags: int, folder: int) -> int:
    return os.open(name, flags, 0o600, dir_fd=folder)


def _unlink(name: str, folder: int) -> None:
    with suppress(FileNotFoundError):
        os.unlink(name, dir_fd=folder)
