"""Finds the files of a folder and its subfolders. Everything here may block."""

import os
import re
import stat
from collections.abc import Callable
from typing import NamedTuple

from registry.support.wording.visible import visible

ENDINGS = (".json", ".hcl", ".yaml", ".yml", ".toml")
MAX_ENTRIES = 10_000
MAX_TOTAL_BYTES = 16 << 20
# The maximum number of files that a warning names.
MAX_NAMED = 8

_HIDDEN_OR_BACKUP = re.compile(
    r"^[.#~]|~$|^lost\+found$|\.(dpkg-|ucf-|rpm)\w+$"
    r"|\.(bak|backup|old|orig|swp|tmp|disabled)$",
    re.IGNORECASE,
)
# Git does not store empty folders, so people put one of these files into a folder that
# they want to keep.
_PLACEHOLDERS = (".gitkeep", ".keep", ".gitignore")


class Unusable(Exception):
    """The folder cannot be listed. The message says why, and what to do."""


class Stamp(NamedTuple):
    """A fingerprint that changes with each change of a file."""

    inode: int = 0
    size_bytes: int = 0
    modified_ns: int = 0
    changed_ns: int = 0
    # Why this file or folder cannot be read.
    error: str = ""

    @property
    def version(self) -> tuple[int, int, int]:
        """The part of the stamp that stays the same when the file is renamed."""
        return self.inode, self.size_bytes, self.modified_ns

    @classmethod
    def of(cls, found: os.stat_result, max_bytes: int) -> Stamp:
        error = ""
        if not stat.S_ISREG(found.st_mode):
            error = "is a pipe, socket or device; only regular files are read"
        elif found.st_size > max_bytes:
            error = f"is larger than {max_bytes >> 20} MiB: split it"
        if error:
            return cls(error=error)
        return cls(found.st_ino, found.st_size, found.st_mtime_ns, found.st_ctime_ns)


class Scan:
    """One scan of a folder tree. Raises Unusable.

    ``on_folder`` is called with each folder's path.
    """

    def __init__(
        self,
        path: str,
        max_file_bytes: int,
        on_folder: Callable[[str], object] = lambda _: None,
    ) -> None:
        self._path, self._max_file_bytes = path, max_file_bytes
        self._on_folder, self._entries = on_folder, 0
        # The fingerprint (``Stamp``) of each file, by relative path.
        self.stamps: dict[str, Stamp] = {}
        # The files whose extensions are not in ENDINGS.
        self.ignored: list[str] = []
        # The folders that hold nothing but hidden files and backups. A folder with a
        # placeholder such as .gitkeep does not count.
        self.empty: set[str] = set()
        try:
            self._walk("", (os.stat(path),))
        except NotADirectoryError:
            raise Unusable(f"{path} is a file: name its folder") from None
        except OSError as error:
            raise Unusable(f"the folder {path} {cannot_be_read(error)}") from None
        except RecursionError:
            raise self._too_large("levels of folders") from None
        if sum(one.size_bytes for one in self.stamps.values()) > MAX_TOTAL_BYTES:
            raise self._too_large(f"definitions (over {MAX_TOTAL_BYTES >> 20} MiB)")
        self.ignored.sort()

    def _walk(self, prefix: str, above: tuple[os.stat_result, ...]) -> None:
        folder = os.path.join(self._path, prefix)
        self._on_folder(folder)
        self.empty.add(folder)
        with os.scandir(folder) as entries:
            for entry in entries:
                self._entries += 1
                if self._entries > MAX_ENTRIES:
                    raise self._too_large(f"files (over {MAX_ENTRIES:,})")
                if entry.name in _PLACEHOLDERS:
                    self.empty.discard(folder)
                if _HIDDEN_OR_BACKUP.search(entry.name):
                    continue
                self.empty.discard(folder)
                name = prefix + entry.name
                try:
                    found = entry.stat()
                    if stat.S_ISDIR(found.st_mode):
                        if not any(os.path.samestat(found, one) for one in above):
                            self._walk(f"{name}/", (*above, found))
                    elif name.lower().endswith(ENDINGS):
                        self.stamps[name] = Stamp.of(found, self._max_file_bytes)
                    else:
                        self.ignored.append(name)
                except OSError as error:
                    self.stamps[name] = Stamp(error=cannot_be_read(error))

    def _too_large(self, what: str) -> Unusable:
        return Unusable(f"{self._path} has too many {what}: name a smaller folder")


def warnings_of(ignored: list[str]) -> list[str]:
    """Return a warning that names the ignored files, if there are any."""
    named = ", ".join(ignored[:MAX_NAMED]) + ", …" * (len(ignored) > MAX_NAMED)
    text = f"ignored, as not named .json, .yaml, .toml or .hcl: {visible(named)}"
    return [text] if ignored else []


def cannot_be_read(error: OSError) -> str:
    """Return the reason for a read error, worded to follow a file name."""
    return f"cannot be read: {error.strerror}"
