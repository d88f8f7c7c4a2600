"""Manages the directory of snapshots that `registry snapshot save DIR` fills.

The content of the files decides which snapshot is the newest. Their names are times,
and a clock may have been wrong.

1. Within one cluster, the snapshot with the later term and index is newer, as in Raft.
2. The id of a restored cluster records the cluster that its catalog came from. The
   restored cluster is newer than that origin. It is also newer than the clusters that
   began after the origin and existed at the time of the restore, because the operator
   chose not to restore those.
3. In all other cases the operator must choose. A cluster that began with empty disks
   knows only what was registered since; two clusters may also save into one directory.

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
# Suffixes for a file that is kept because it is the last one with verified content,
# keys or tokens.
SUFFIXES = {VERIFIED: ".verified", "keys": ".with-keys", "tokens": ".with-tokens"}
# An unfinished file that has not changed for this long was left by a killed process.
PART_FOR_S = 600.0
# At least this many snapshots of other clusters are kept.
OTHERS = 10
# If the disk has no room for this many more snapshots, only OTHERS snapshots of other
# clusters are kept.
ROOM = 2
# How many names are tried for a new file.
MAX_TRIED = 60
# How many files are read in full, to help the operator choose.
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
        """When it was saved, by the replica's clock or else by the file's name."""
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
    # How many snapshots are left of the saved cluster, and of other clusters.
    own: int
    others: int
    other_clusters: int
    damaged: dict[str, str]
    # How many older snapshots of the cluster have a later time in their names.
    misnamed: int
    # The cluster's newest snapshot with a higher index than the file just saved, which
    # means that writes were lost. Empty if there is none.
    lost: str
    # The newest snapshot of a former cluster, or empty. It is set only at the first
    # snapshot of a cluster that was not restored from any former one, since all disks
    # may then have been lost.
    former: str
    # Older snapshots that were kept because they have something that the new one lacks,
    # keyed by that thing.
    restorable: dict[str, Path]


@dataclass(frozen=True, slots=True)
class Candidate:
    """A file that the operator may choose. A damaged file has no ``summary``."""

    saved: Saved
    summary: Summary | None
    # How many snapshots of this cluster the directory holds.
    count: int


class Undecided(ArchiveRefused):
    """Only the operator can say which snapshot is right."""

    def __init__(self, why: str, candidates: Sequence[Candidate], more: int) -> None:
        super().__init__(why)
        self.candidates = candidates
        # How many further clusters are not shown. Their snapshots are smaller.
        self.more = more


@dataclass(frozen=True, slots=True)
class Newest:
    """The newest snapshot of a directory."""

    saved: Saved
    # The previous snapshot, in case the newest cannot be used.
    former: Saved | None
    # The number of older snapshots of the cluster that have a later time.
    later: int
    # Names of damaged files, with the reason.
    damaged: dict[str, str]


def name_at(now: datetime) -> str:
    """Return the name of a snapshot that is taken at ``now`` (UTC)."""
    return now.strftime(_NAME_TIME)


def take_name(directory: Path, now: datetime, temporary: Path) -> Path:
    """Reserve an unused name for a file, even if another job saves at the same time.

    The name holds ``now``, or one of the next seconds. Raises ArchiveRefused.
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
    """Keep the snapshot at ``path`` if the new snapshot may hold less.

    The new snapshot's cluster may have begun with empty disks, or may have lost writes.
    The last snapshot whose content was verified stays, too, as does the last one with
    keys or tokens. Returns the old file's second name, in the same directory. At most
    OTHERS files are set aside. Raises ArchiveRefused.
    """
    try:
        with closing(DirectoryFiles(path.parent).open_read(path.name)) as file:
            old = read_saved_ends(file)
    except OSError, SnapshotDamaged, NewerFormat:
        return None  # There is no file, or none that this version could have saved.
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
    """Return the snapshots with names from ``name_at``. Raises ArchiveRefused."""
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
            continue  # another job has removed it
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

    A full disk would otherwise never have room again. Without ``name``, this covers all
    names from ``name_at``. Errors are ignored, because the next write reports them.
    """
    with suppress(OSError):
        for part in directory.iterdir():
            match = _PART.fullmatch(part.name)
            if match and (match[1] == name if name else _SAVED.fullmatch(match[1])):
                with suppress(OSError):
                    # A clock that was ahead may have left a time in the future.
                    if abs(time.time() - part.stat().st_mtime) > PART_FOR_S:
                        part.unlink()


def prune(just_saved: Path, keep: int, summary: Summary | None = None) -> Pruned:
    """Remove old snapshots from the directory of ``just_saved``, but never that file.

    The newest ``keep`` snapshots of its cluster are kept. The same number is kept for
    all other clusters together: first the newest of each, then the second of each. So a
    new cluster does not push out the former cluster's snapshots. If there are more
    clusters than that, those whose newest snapshot is the smallest are removed first.
    The number for other clusters is at least OTHERS, and exactly OTHERS if the disk is
    nearly full. Damaged files are not counted, and are kept.

    For each thing that the new file's ``summary`` lacks, the cluster's newest older
    file that has it is kept, too. Raises ArchiveRefused.
    """
    directory = just_saved.parent
    found = find(directory)
    clusters = found.clusters.values()
    own = next((c for c in clusters if just_saved in (one.path for one in c)), None)
    if own is None:
        raise ArchiveRefused(f"{just_saved} is gone, or damaged already")
    others = [files for files in clusters if files is not own]
    (index,) = (one.meta.index for one in own if one.path == just_saved)
    # If the disks went back in time, the lost snapshots count as another cluster.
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
    """True if a cluster was restored from one of the others, or is the only one."""
    cluster_id = own[0].cluster_id
    return not others or any(came_from(cluster_id, o[0].cluster_id) for o in others)


def _in_turn(clusters: list[list[Saved]]) -> Iterator[Saved]:
    """Yield the newest of each cluster, then the second of each, and so on."""
    for row in zip_longest(*sorted(clusters, key=_size_bytes, reverse=True)):
        yield from (file for file in row if file is not None)


def _size_bytes(files: list[Saved]) -> int:
    return files[0].meta.size_bytes


def newest_in(directory: Path) -> Newest:
    """Return the newest snapshot in a directory.

    Raises Undecided if the files do not show which is newest, and ArchiveRefused.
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
    """Return the snapshots of the cluster that follows all others, if there is one."""
    for files in clusters:
        others = [other for other in clusters if other is not files]
        is_last = all(_is_after(files, other) for other in others)
        if is_last and not _rivals(files, others):
            return files
    return None


def _is_after(files: list[Saved], other: list[Saved]) -> bool:
    """True if a cluster began after the last snapshot of another."""
    begins = first_index(files[0].cluster_id)
    return begins > other[0].meta.index and files[-1].at_ms >= other[0].at_ms


def _rivals(files: list[Saved], others: list[list[Saved]]) -> list[list[Saved]]:
    """Return the other clusters that no restore has abandoned in favor of this one."""
    while others:
        origin = next(
            (o for o in others if came_from(files[0].cluster_id, o[0].cluster_id)), None
        )
        if origin is None:
            # Earlier versions did not record the origin.
            return others if len(others) > 1 else []
        # The operator saw the later snapshots, and still went back to the origin.
        others = [o for o in others if o is not origin and o[0].at_ms < origin[0].at_ms]
        files = origin
        if first_index(files[0].cluster_id) == 1:
            break
    return others


def _undecided(why: str, clusters: list[list[Saved]]) -> Undecided:
    """Build the error, reading the newest snapshots of the largest clusters in full."""
    clusters = sorted(clusters, key=_size_bytes, reverse=True)
    shown = [_candidate(files) for files in clusters[:MAX_SHOWN]]
    return Undecided(why, shown, len(clusters) - len(shown))


def _candidate(files: list[Saved]) -> Candidate:
    for file in files[:MAX_SHOWN]:
        with suppress(FileRefused):
            return Candidate(file, verified(file.path), len(files))
    return Candidate(files[0], None, len(files))
