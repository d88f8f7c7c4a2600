"""Manages the directory of snapshots that `registry snapshot save DIR` fills.

The content of the files decides which snapshot is the newest. A file's name contains
the time of the backup, but the clock may have been wrong.

1. Within one cluster, the snapshot with the later term and index is newer, as in Raft.
2. The id of a restored cluster records its origin: the cluster that its catalog came
   from. The restored cluster is newer than its origin. It also counts as newer than any
   clusters that began between the origin and the restore, because the operator chose
   not to restore them.
3. In all other cases the operator must choose. For example, a cluster that began with
   empty disks has only what was registered since its start. Or two unrelated clusters
   may save into one directory.

Only the first and last frame of each file are read, as there may be hundreds of large
files. That detects a truncated file, but not damage in the middle of a file.
"""

import os
import re
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import islice, zip_longest
from pathlib import Path

from cluster.identity import first_index
from cluster.storage.files import DirectoryFiles
from cluster.storage.snapshot_file import (
    NewerFormat,
    SavedMeta,
    SnapshotDamaged,
    read_saved_ends,
)
from registry.replication.offline import came_from
from registry.replication.snapshot_files import (
    VERIFIED,
    ArchiveRefused,
    FileRefused,
    Summary,
    has,
    refusing,
    verified,
)

_NAME_TIME = "service-registry-%Y%m%dT%H%M%SZ.snap"
_SAVED = re.compile(r"service-registry-\d{8}T\d{6}Z\.snap")
_PART = re.compile(r"\.(.+)\.[0-9a-f]{8}\.part")
_ASIDE = re.compile(r"\.[0-9a-f]{16}(-[0-9a-f]+)?$")
# A new snapshot may be incomplete: its content could not be verified, or the keys or
# the tokens were left out. An older snapshot is then kept if it has what the newer ones
# lack. This maps what is lacking to the suffix for the older file's name.
SUFFIXES = {VERIFIED: ".verified", "keys": ".with-keys", "tokens": ".with-tokens"}
# An unfinished file that has not changed for this long was left by a killed process.
PART_FOR_S = 600.0
# The minimum number of snapshots of other clusters that pruning keeps.
OTHERS = 10
# The disk counts as nearly full if it has no room for this many more snapshots. Then
# pruning keeps only OTHERS snapshots of other clusters.
ROOM = 2
# How many names are tried for a new file.
MAX_TRIED = 60
# The most candidate files that are read in full, to help the operator choose one.
MAX_SHOWN = 5


@dataclass(frozen=True, slots=True)
class Saved:
    """A snapshot file, with the metadata from its first and last frame."""

    path: Path
    meta: SavedMeta

    @property
    def cluster_id(self) -> str:
        """The cluster that the snapshot was taken from."""
        return self.meta.cluster_id

    @property
    def position(self) -> tuple[int, int]:
        """The term and index. Within a cluster, a higher position is newer."""
        return self.meta.term, self.meta.index

    @property
    def at_ms(self) -> int:
        """The save time from the snapshot's metadata, or else from its file name."""
        if self.meta.saved_at_ms:
            return self.meta.saved_at_ms
        with suppress(ValueError):
            named = datetime.strptime(self.path.name, _NAME_TIME)
            return int(named.replace(tzinfo=UTC).timestamp()) * 1000
        return 0


@dataclass(slots=True)
class SnapshotListing:
    """The snapshots in a directory."""

    # The snapshots of each cluster, newest first.
    clusters: dict[str, list[Saved]] = field(default_factory=dict)
    # Names of damaged files, with the reason.
    damaged: dict[str, str] = field(default_factory=dict)
    # Files that this version or this user cannot read. They may be intact.
    unreadable: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Pruned:
    """What ``prune`` has removed, and what is left."""

    removed: tuple[str, ...]
    # The number of snapshots left after pruning: ``own`` for the cluster that was just
    # saved, and ``others`` for all other clusters.
    own: int
    others: int
    other_clusters: int
    damaged: dict[str, str]
    # The number of the cluster's older snapshots whose file name shows a later time
    # than the name of the file just saved. This happens if a clock was wrong.
    misnamed: int
    # The name of the newest snapshot that has a higher log index than the file just
    # saved, or "" if there is none. Such a snapshot shows that the cluster has lost
    # writes.
    lost: str
    # Normally "". If the file just saved is its cluster's first snapshot, and that
    # cluster was not restored from any other cluster in the directory, this is the name
    # of the other clusters' newest snapshot. The new cluster may have started empty
    # because all replicas lost their disks.
    former: str
    # Older snapshots that were kept because they have a part that the new snapshot
    # lacks. The key names the part: "verified", "keys" or "tokens".
    restorable: dict[str, Path]


@dataclass(frozen=True, slots=True)
class Candidate:
    """A file that the operator may choose. A damaged file has no ``summary``."""

    saved: Saved
    summary: Summary | None
    # How many snapshots of this cluster the directory holds.
    count: int


class Undecided(ArchiveRefused):
    """The files do not show which snapshot is the newest. The operator must choose."""

    def __init__(self, why: str, candidates: Sequence[Candidate], more: int) -> None:
        super().__init__(why)
        self.candidates = candidates
        # How many more clusters there are besides the candidates. They are left out
        # because their snapshots are the smallest.
        self.more = more


@dataclass(frozen=True, slots=True)
class Newest:
    """The newest snapshot of a directory."""

    saved: Saved
    # The previous snapshot, in case the newest cannot be used.
    former: Saved | None
    # How many older snapshots of the cluster have a later save time than ``saved``,
    # because a clock was wrong.
    later: int
    # Names of damaged files, with the reason.
    damaged: dict[str, str]


def name_at(now: datetime) -> str:
    """Return the name of a snapshot that is taken at ``now`` (UTC)."""
    return now.strftime(_NAME_TIME)


def take_name(directory: Path, now: datetime, temporary: Path) -> Path:
    """Reserve an unused name for a file, even if another job saves at the same time.

    The name contains the time ``now``, or the next free second if that name is taken.
    Raises ArchiveRefused.
    """
    for second in range(MAX_TRIED):
        path = directory / name_at(now + timedelta(seconds=second))
        try:
            os.link(temporary, path)
        except FileExistsError:
            continue
        except OSError:  # This file system has no hard links.
            if path.exists():
                continue
        return path
    raise ArchiveRefused(f"{directory} has no free name for the next {MAX_TRIED} s")


def set_aside(path: Path, summary: Summary) -> Path | None:
    """Keep the old snapshot at ``path`` if replacing it could lose data.

    ``summary`` describes the new snapshot that is about to replace the old one. The old
    file is kept under another name in two cases:

    - The new snapshot may lack some of the old data, because its cluster has begun with
      empty disks, or has lost writes.
    - The old snapshot has something that the new one lacks: verified content, keys or
      tokens.

    Returns the path of the kept file, which is in the same directory, or None if no
    file was kept. At most OTHERS files are set aside. Raises ArchiveRefused.
    """
    try:
        with closing(DirectoryFiles(path.parent).open_read(path.name)) as file:
            old = read_saved_ends(file)
    except OSError, SnapshotDamaged, NewerFormat:
        # There is no file, or the file is not one that this version could have saved.
        return None
    is_earlier = old.cluster_id == summary.cluster_id and old.index <= summary.index
    aside = path.with_name(f"{path.name}.{old.cluster_id}")
    if is_earlier or came_from(summary.cluster_id, old.cluster_id):
        what = next((one for one in summary.lacks if has(one, path)), None)
        if what is None:
            return None
        aside = path.with_name(path.name + SUFFIXES[what])
        with refusing(path):
            _link(path, aside)
        return aside
    with refusing(path):
        beside = (one.name for one in path.parent.iterdir() if one != aside)
        kept = [one for one in beside if _ASIDE.sub("", one) == path.name != one]
        if len(kept) >= OTHERS:
            raise ArchiveRefused(
                f"{path} is from another cluster, and {OTHERS} such files were already"
                " set aside: delete those that you do not need"
            )
        _link(path, aside)
    return aside


def _link(path: Path, aside: Path) -> None:
    aside.unlink(missing_ok=True)
    try:
        os.link(path, aside)
    except OSError:  # This file system has no hard links.
        path.rename(aside)


def names_in(directory: Path) -> list[str]:
    """List the files whose names have the format of ``name_at``.

    Raises ArchiveRefused.
    """
    with refusing(directory):
        return sorted(e.name for e in directory.iterdir() if _SAVED.fullmatch(e.name))


def find(directory: Path) -> SnapshotListing:
    """List the snapshots in a directory, by cluster. Raises ArchiveRefused."""
    found = SnapshotListing()
    for name in names_in(directory):
        try:
            with closing(DirectoryFiles(directory).open_read(name)) as file:
                saved = Saved(directory / name, read_saved_ends(file))
        except FileNotFoundError:
            continue  # Another job has removed the file.
        except SnapshotDamaged as error:
            found.damaged[name] = str(error)
        except (NewerFormat, OSError) as error:
            found.unreadable[name] = getattr(error, "strerror", None) or str(error)
        else:
            found.clusters.setdefault(saved.cluster_id, []).append(saved)
    for files in found.clusters.values():
        files.sort(key=lambda one: (one.position, one.at_ms, one.path), reverse=True)
    return found


def remove_unfinished(directory: Path, name: str = "") -> None:
    """Remove the unfinished files that killed processes have left.

    Otherwise a disk that these files have filled would stay full. ``name`` is the
    snapshot whose unfinished files are removed. If it is empty, all names in the format
    of ``name_at`` match. Errors are ignored, because the next write reports them.
    """
    with suppress(OSError):
        for part in directory.iterdir():
            match = _PART.fullmatch(part.name)
            if match and (match[1] == name if name else _SAVED.fullmatch(match[1])):
                with suppress(OSError):
                    # Use the absolute age: a clock that was ahead may have given the
                    # file a time in the future.
                    if abs(time.time() - part.stat().st_mtime) > PART_FOR_S:
                        part.unlink()


def prune(just_saved: Path, keep: int, summary: Summary | None = None) -> Pruned:
    """Remove old snapshots from the directory of ``just_saved``, but never that file.

    The cluster that ``just_saved`` belongs to keeps its ``keep`` newest snapshots.

    All other clusters share a separate quota, so that a new cluster does not push out
    the former cluster's snapshots. The quota is the larger of ``keep`` and OTHERS, or
    just OTHERS if the disk is nearly full. It is filled with the newest snapshot of
    each cluster, then the second newest of each, and so on. If there are more clusters
    than the quota allows, the size of each cluster's newest snapshot decides: the
    smallest clusters are removed first. Damaged files are not counted, and are kept.

    If the new file's ``summary`` lacks verified content, keys or tokens, the cluster's
    newest file that has the missing part is also kept. Raises ArchiveRefused.
    """
    directory = just_saved.parent
    found = find(directory)
    clusters = found.clusters.values()
    own = next((c for c in clusters if just_saved in (one.path for one in c)), None)
    if own is None:
        raise ArchiveRefused(f"{just_saved} is gone, or damaged already")
    others = [files for files in clusters if files is not own]
    (index,) = (one.meta.index for one in own if one.path == just_saved)
    # A snapshot with a higher index than the new file shows that the cluster has lost
    # writes. Treat such snapshots as those of another cluster.
    lost = [one for one in own if one.meta.index > index]
    own = [one for one in own if one.meta.index <= index]
    others += [lost] if lost else []
    with refusing(directory):
        free_bytes = DirectoryFiles(directory).free_bytes()
        has_room = free_bytes >= ROOM * just_saved.stat().st_size
    max_others = max(keep, OTHERS) if has_room else OTHERS
    stays = {just_saved, *(file.path for file in own[:keep])}
    stays |= {file.path for file in islice(_in_turn(others), max_others)}
    restorable = {}
    for what in summary.lacks if summary else ():
        older = (file.path for file in own if file.path not in stays)
        if newest := next(filter(partial(has, what), older), None):
            restorable[what] = newest
    stays.update(restorable.values())
    removed = [
        file.path
        for files in (own, *others)
        for file in reversed(files)
        if file.path not in stays
    ]
    for path in removed:
        with refusing(path):
            path.unlink(missing_ok=True)
    own_left = [file.path for file in own if file.path in stays]
    former = None
    if len(own) == 1 and not lost and not _continues(own, others):
        former = max((files[0] for files in others), key=lambda one: one.at_ms)
    return Pruned(
        removed=tuple(path.name for path in removed),
        own=len(own_left),
        others=len(stays) - len(own_left),
        other_clusters=sum(f[0].path in stays for f in others if f is not lost),
        lost=lost[0].path.name if lost else "",
        former=former.path.name if former else "",
        restorable=restorable,
        damaged=found.damaged | found.unreadable,
        misnamed=sum(path.name > just_saved.name for path in own_left),
    )


def _continues(own: list[Saved], others: list[list[Saved]]) -> bool:
    """True if the cluster of ``own`` was restored from one of ``others``.

    Also True if ``others`` is empty.
    """
    cluster_id = own[0].cluster_id
    return not others or any(came_from(cluster_id, o[0].cluster_id) for o in others)


def _in_turn(clusters: list[list[Saved]]) -> Iterator[Saved]:
    """Yield the newest snapshot of each cluster, then the second newest, and so on."""
    for row in zip_longest(*sorted(clusters, key=_size_bytes, reverse=True)):
        yield from (file for file in row if file is not None)


def _size_bytes(files: list[Saved]) -> int:
    return files[0].meta.size_bytes


def newest_in(directory: Path) -> Newest:
    """Return the newest snapshot in a directory.

    Raises Undecided if the files do not show which snapshot is the newest. May also
    raise ArchiveRefused.
    """
    found = find(directory)
    if found.unreadable:
        name, reason = next(iter(found.unreadable.items()))
        raise ArchiveRefused(
            f"{directory / name} may be the newest, but cannot be read: {reason}"
        )
    if not found.clusters:
        raise ArchiveRefused(
            f"{directory} holds no snapshot that was saved into it"
            + (f", but {len(found.damaged)} damaged ones" if found.damaged else "")
        )
    last = _last_cluster(list(found.clusters.values()))
    if last is None:
        raise _undecided(
            f"{directory} holds snapshots of {len(found.clusters)} clusters, and the"
            " files do not show which cluster is right. After a loss of all disks, a"
            " cluster that began empty may have saved an almost empty catalog",
            list(found.clusters.values()),
        )
    furthest = max(last, key=lambda one: one.meta.index)
    if furthest.meta.index > last[0].meta.index:
        rest = [one for one in last if one is not furthest]
        raise _undecided(
            f"cluster {last[0].cluster_id} has lost writes: the newest snapshot in"
            f" {directory} ends at index {last[0].meta.index}, and an older one at"
            f" {furthest.meta.index}",
            [rest, [furthest]],
        )
    later = sum(one.at_ms > last[0].at_ms for one in last)
    return Newest(last[0], last[1] if len(last) > 1 else None, later, found.damaged)


def _last_cluster(clusters: list[list[Saved]]) -> list[Saved] | None:
    """Return the snapshots of the cluster that came after all others, or None."""
    for files in clusters:
        others = [other for other in clusters if other is not files]
        is_last = all(_is_after(files, other) for other in others)
        if is_last and not _rivals(files, others):
            return files
    return None


def _is_after(files: list[Saved], other: list[Saved]) -> bool:
    """True if the cluster of ``files`` began after the last snapshot in ``other``."""
    begins = first_index(files[0].cluster_id)
    return begins > other[0].meta.index and files[-1].at_ms >= other[0].at_ms


def _rivals(files: list[Saved], others: list[list[Saved]]) -> list[list[Saved]]:
    """Return the clusters in ``others`` that could still be the newest one.

    ``files`` holds the snapshots of the cluster that seems to be the newest. That
    cluster may have been restored from another cluster (its origin), which may itself
    have been restored from a third, and so on. This function follows that chain
    backwards, and rules out the clusters that the restores have replaced.
    """
    while others:
        origin = next(
            (o for o in others if came_from(files[0].cluster_id, o[0].cluster_id)), None
        )
        if origin is None:
            # No other cluster is recorded as this cluster's origin. But earlier
            # releases of the registry did not record origins. So if just one other
            # cluster is left, assume that it is the origin. If several are left, none
            # of them can be ruled out.
            return others if len(others) > 1 else []
        # The operator chose to restore from ``origin``, although they could see any
        # clusters with later snapshots. That choice rules out those clusters, and
        # ``origin`` itself has been replaced. What remains to be checked are the
        # clusters whose last snapshot is older than that of ``origin``.
        others = [o for o in others if o is not origin and o[0].at_ms < origin[0].at_ms]
        files = origin
        if first_index(files[0].cluster_id) == 1:
            break
    return others


def _undecided(why: str, clusters: list[list[Saved]]) -> Undecided:
    """Build the error that asks the operator to choose a snapshot.

    The error offers one snapshot from each of the largest clusters, up to MAX_SHOWN. To
    describe what they contain, this reads the newest snapshot of each of these clusters
    in full.
    """
    clusters = sorted(clusters, key=_size_bytes, reverse=True)
    shown = [_candidate(files) for files in clusters[:MAX_SHOWN]]
    return Undecided(why, shown, len(clusters) - len(shown))


def _candidate(files: list[Saved]) -> Candidate:
    for file in files[:MAX_SHOWN]:
        with suppress(FileRefused):
            return Candidate(file, verified(file.path), len(files))
    return Candidate(files[0], None, len(files))
