"""Reads the files of a folder once they are complete. Everything here may block.

It polls, as that also works for swapped symlinks, new mounts and network file systems.
A file is *unknown* if its content cannot be trusted now. The copies (registrations)
that were made from it then stay as they are.

1. Changes are applied together, once the folder has been unchanged for SETTLE_S. If
   that does not happen within MAX_WAIT_S, only the files that keep changing are
   unknown.
2. A file that is empty, broken, unreadable or open for writing is unknown. For the
   first MAX_WAIT_S that a file is open, no service's copy is removed, whichever file
   defined it. Services may be moving into the open file.
3. A folder that is missing or has no definition file is an error.
4. A file that disappears is unknown, as a deploy may bring it back. It counts as
   deleted once it has been missing for MISSING_S and no new file has appeared in that
   time, or at the latest after MAX_MISSING_S. The sync may start during a deploy, so at
   startup the same wait applies to files that it has never seen.
"""

import math
import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from registry.sync.files.definitions import File, combine, origin_of
from registry.sync.files.scan import (
    ENDINGS,
    MAX_ENTRIES,
    MAX_NAMED,
    Scan,
    Stamp,
    Unusable,
    cannot_be_read,
    warnings_of,
)
from registry.sync.files.writers import Writers
from registry.sync.source_listing import SourceListing

SETTLE_S = 0.4
MAX_WAIT_S = 10.0
MISSING_S = 15.0
MAX_MISSING_S = 120.0
MAX_FILE_BYTES = 2 << 20

_OPEN = "is open for writing; it is read when the program has closed it"
_CHANGING = "keeps changing; it is read when that ends"
_MISSING = f"is missing; its services stay for {MISSING_S:g} s, as it may come back"
# The sync may start during a deploy, when some files are missing that it has never seen
# (rule 4). It cannot know their names, so this one name stands for all of them.
_UNSEEN = ""


@dataclass(slots=True)
class _Entry:
    stamp: Stamp
    since_s: float
    # The name under which the file was last applied. If the file was renamed while it
    # was broken, its copies still carry this name.
    former_name: str
    # True if this version of the file, or the last readable one, had definitions.
    had_definitions: bool = False
    file: File | None = None


class _Missing(NamedTuple):
    since_s: float
    # True if the file held top-level Consul checks, or may have.
    had_checks: bool


class Folder:
    """Reads one folder. Not thread-safe.

    ``is_followed`` is False if the folder is listed only once.
    """

    def __init__(
        self,
        path: str,
        sync: str,
        host: str,
        now: Callable[[], float] = time.monotonic,
        *,
        is_followed: bool = True,
    ) -> None:
        self._path, self._sync, self._host, self._now = path, sync, host, now
        self._writers = Writers()
        self._entries: dict[str, _Entry] = {}
        # These two times decide when changes are applied (rule 1 in the module's
        # docstring). ``_changed_s`` is the time of the last change. ``_unrest_began_s``
        # is when the current series of changes began, or infinity once the folder has
        # stopped changing.
        self._changed_s = self._unrest_began_s = now()
        # The files that are open for writing or keep changing, each with the time at
        # which we first saw that. No copy is removed within MAX_WAIT_S after such a
        # time (rule 2).
        self._open_since_s: dict[str, float] = {}
        # The files that have disappeared, and the time at which a new file last
        # appeared. Together they decide when a missing file counts as deleted (rule 4).
        self._missing: dict[str, _Missing] = {}
        self._arrived_s = -math.inf
        # The files of the last listing, by their ``former_name``. The value is True if
        # the file may have had Consul checks that are defined outside any service.
        self._listed: dict[str, bool] = {_UNSEEN: False} if is_followed else {}
        # The last listing, and the inputs from which it was built.
        self._listing = SourceListing(())
        self._basis: object = None

    def close(self) -> None:
        self._writers.close()

    def look(self) -> SourceListing | None:
        """Return the folder's listing, or None until its files have stopped changing.

        The same object is returned as long as nothing changes. Raises Unusable.
        """
        try:
            scan = self._scan()
        except Unusable:
            self._note({})
            # Forget when each missing file disappeared, so that its timer restarts once
            # the folder can be read again.
            self._listed |= {n: one.had_checks for n, one in self._missing.items()}
            self._missing, self._basis = {}, None
            if self._is_settling():
                return None
            raise
        self._note(scan.stamps)
        if self._is_settling():
            return None
        read = {name: self._read(name, entry) for name, entry in self._entries.items()}
        now_s = self._now()
        self._open_since_s = {
            name: self._open_since_s.get(name, now_s)
            for name, result in read.items()
            if result in (_OPEN, _CHANGING)
        }
        keeps_all = any(now_s < s + MAX_WAIT_S for s in self._open_since_s.values())
        self._note_missing()
        if (basis := (read, scan.ignored, keeps_all, self._missing)) != self._basis:
            self._basis, self._listing = basis, self._list(*basis)
        return self._listing

    def _is_settling(self) -> bool:
        until_s = min(self._changed_s + SETTLE_S, self._unrest_began_s + MAX_WAIT_S)
        return self._now() < until_s

    def _note(self, stamps: dict[str, Stamp]) -> None:
        now_s, before = self._now(), self._entries
        same = {n: one for n, one in before.items() if stamps.get(n) == one.stamp}
        if len(same) == len(before) == len(stamps):
            if now_s >= self._changed_s + SETTLE_S:
                self._unrest_began_s = math.inf
            return
        self._unrest_began_s = min(self._unrest_began_s, now_s)
        self._changed_s = now_s
        left = {one.stamp.version: one for n, one in before.items() if n not in stamps}
        self._entries = {}
        for name, stamp in sorted(stamps.items()):
            old = before.get(name) or left.pop(stamp.version, None)
            new = _Entry(stamp, now_s, old.former_name if old else name)
            new.had_definitions = bool(old and old.had_definitions)
            self._entries[name] = same.get(name, new)
        if stamps.keys() - before.keys():
            self._arrived_s = now_s

    def _note_missing(self) -> None:
        now_s = self._now()
        present = {*self._entries, *(one.former_name for one in self._entries.values())}
        known = {name: _Missing(now_s, had) for name, had in self._listed.items()}
        missing = [
            (name, one)
            for name, one in (self._missing | known).items()
            if name not in present
            if now_s < max(one.since_s, self._arrived_s) + MISSING_S
            if now_s < one.since_s + MAX_MISSING_S
        ]
        self._missing = dict(missing[-MAX_ENTRIES:])

    def _list(
        self,
        read: dict[str, File | str],
        ignored: list[str],
        keeps_all: bool,
        missing: dict[str, _Missing],
    ) -> SourceListing:
        files = [
            one if isinstance(one, File) else File.unread(name, one)
            for name, one in read.items()
        ]
        checks = [File.unread(n, _MISSING) for n in missing if missing[n].had_checks]
        found = combine([*files, *checks], self._sync, self._host)
        for name in read.keys() - found.unknown:
            self._entries[name].former_name = name
        self._listed = {
            self._entries[one.name].former_name: one.may_have_checks for one in files
        }
        renamed = self._listed.keys() - read.keys()
        named_missing = sorted(missing.keys() - {_UNSEEN})
        unknown = set(map(origin_of, {*found.unknown, *renamed, *named_missing}))
        # An unreadable entry may be a folder, so also keep the copies that came from
        # files inside it.
        below = tuple(f"{origin}/" for origin in unknown)
        present = set(map(origin_of, read))

        def keeps(origin: str) -> bool:
            if keeps_all or origin in unknown:
                return True
            is_awaited = _UNSEEN in missing or origin.startswith(below)
            return origin not in present and is_awaited

        found.warnings += [
            f"{origin_of(name)}: {_MISSING}" for name in named_missing[:MAX_NAMED]
        ]
        found.warnings += warnings_of(ignored)
        return SourceListing(found.wanted, found.problems, keeps, found.warnings)

    def _read(self, name: str, entry: _Entry) -> File | str:
        """Return the file, or why it cannot be read now."""
        if known := entry.file or entry.stamp.error:
            return known
        if self._now() < entry.since_s + SETTLE_S:
            return _CHANGING
        path = os.path.join(self._path, name)
        try:
            # Open without blocking, as the file may have been replaced by a pipe since
            # the scan.
            with open(path, "rb", opener=_without_waiting) as opened:
                if self._writers.has_writer(path, opened.fileno()):
                    return _OPEN
                content = opened.read(entry.stamp.size_bytes)
                if Stamp.of(os.fstat(opened.fileno()), MAX_FILE_BYTES) != entry.stamp:
                    return _CHANGING
        except OSError as error:
            return cannot_be_read(error)
        entry.file = File.of(name, content, had_definitions=entry.had_definitions)
        if not entry.file.problem:
            entry.had_definitions = entry.file.has_definitions
        return entry.file

    def _scan(self) -> Scan:
        scan = Scan(self._path, MAX_FILE_BYTES, self._writers.watch)
        if not any(name.lower().endswith(ENDINGS) for name in scan.stamps):
            raise Unusable(
                f"{self._path} has no readable .json, .yaml, .toml or .hcl file. To"
                " list no service, put a file none.json with [] there"
            )
        return scan


def _without_waiting(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_NONBLOCK)
