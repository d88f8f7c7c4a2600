"""Writes, verifies and reads files with the content of `GET /snapshot`."""

import os
import secrets
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from cluster import offline
from cluster.errors import StartRefused
from cluster.ledger import Ledger
from cluster.storage.files import DirectoryFiles
from cluster.storage.synced_writer import SyncedWriter
from registry.catalog.commands import SCHEMA
from registry.replication.state_machine import ReplicatedCatalog


class ArchiveRefused(Exception):
    """The operation was refused, and nothing was changed. The message says why."""


class FileRefused(ArchiveRefused):
    """The snapshot is damaged, or this version cannot read it."""


@dataclass(frozen=True, slots=True)
class Summary:
    """What a file or a directory holds."""

    cluster_id: str
    index: int
    # Wall time; 0 if it is not known.
    saved_at_ms: int
    schema: int
    services: int
    instances: int
    registrations: int


class LoadedState:
    """A catalog that was read from a disk, and belongs to no running replica."""

    def __init__(self) -> None:
        self.machine = ReplicatedCatalog()
        self.ledger = Ledger(self.machine, SCHEMA)

    def summary(self, cluster_id: str, saved_at_ms: int = 0) -> Summary:
        """Return what the catalog holds."""
        catalog = self.machine.catalog
        return Summary(
            cluster_id,
            self.ledger.index,
            saved_at_ms,
            self.ledger.min_schema,
            len(catalog.names()),
            catalog.instances,
            catalog.registrations,
        )


def is_directory(place: Path) -> bool:
    """Raises ArchiveRefused if the path is not accessible."""
    with refusing(place):
        return place.is_dir()


def inspect(path: Path) -> Summary:
    """Read a saved file completely, as a restore would. Raises FileRefused."""
    return load(path)[1]


def load(path: Path) -> tuple[LoadedState, Summary]:
    """Read a saved file for a restore. Raises FileRefused."""
    state = LoadedState()
    try:
        with (
            refusing(path),
            closing(DirectoryFiles(path.parent).open_read(path.name)) as file,
        ):
            meta = offline.load(file, state.ledger)
    except ArchiveRefused as error:
        raise FileRefused(str(error)) from error
    return state, state.summary(meta.cluster_id, meta.saved_at_ms)


# Takes the temporary path and the summary of a verified file, and returns its final
# path. A file at that path is replaced. Raises ArchiveRefused, or OSError.
Settle = Callable[[Path, Summary], Path]


def receive(
    pieces: Iterable[bytes], path: Path, settle: Settle
) -> tuple[Path, Summary]:
    """Write a snapshot file beside ``path``, verify it, and let ``settle`` name it.

    After ArchiveRefused, or an error of ``pieces``, no file is left.
    """
    with refusing(path):
        if path.exists() and not path.is_file():
            # As root this would replace /dev/null by a file.
            raise ArchiveRefused(f"{path} exists, and is not a regular file")
        temporary = path.with_name(f".{path.name}.{secrets.token_hex(4)}.part")
        writer = SyncedWriter(DirectoryFiles(path.parent), temporary.name)
    try:
        for piece in pieces:
            with refusing(path):
                writer.append(piece)
        with refusing(path):
            writer.sync()
            _forget_cached(temporary)
            summary = inspect(temporary)
            path = settle(temporary, summary)
            writer.publish(path.name)
            # If both names are links to one file, the rename has done nothing.
            temporary.unlink(missing_ok=True)
    except BaseException:
        writer.abort()
        raise
    return path, summary


def _forget_cached(path: Path) -> None:
    """Drop a synced file from the page cache, so that it is verified from the disk."""
    if sys.platform != "darwin":
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
        finally:
            os.close(descriptor)


@contextmanager
def refusing(place: Path) -> Iterator[None]:
    """Turn errors of the cluster or the system into ArchiveRefused."""
    try:
        yield
    except StartRefused as error:
        text = str(error)
        told = text if str(place) in text else f"{place}: {text}"
        raise ArchiveRefused(told) from error
    except OSError as error:
        raise ArchiveRefused(f"{place}: {error.strerror or error}") from error
