"""Writes, verifies and reads files with the content of `GET /snapshot`."""

import os
import secrets
import stat
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import msgspec

from cluster import offline
from cluster.errors import StartRefused
from cluster.ledger import Ledger
from cluster.ports import ReadFile
from cluster.state_machine import UnknownCommand
from cluster.storage.files import DirectoryFiles
from cluster.storage.snapshot_file import (
    NewerFormat,
    SnapshotDamaged,
    read_chunks,
    read_saved_meta,
    verify,
)
from cluster.storage.synced_writer import SyncedWriter
from registry.replication.state_machine import ReplicatedCatalog
from registry.state.catalog.commands import SCHEMA
from registry.state.catalog.snapshots import snapshot
from registry.state.catalog.tokens.store import LEFT_OUT

USE_NEWER = "Use `registry` in the version of the replicas that it came from"
VERIFIED = "verified"


class ArchiveRefused(Exception):
    """The operation was refused, and nothing was changed. The message says why."""


class FileRefused(ArchiveRefused):
    """The snapshot is damaged, or this version cannot read it."""


@dataclass(frozen=True, slots=True)
class Summary:
    """What a snapshot file or data directory holds. A None field is unknown."""

    cluster_id: str
    index: int
    # Wall time; 0 if it is not known.
    saved_at_ms: int
    schema: int | None
    services: int | None = None
    instances: int | None = None
    registrations: int | None = None
    keys: int | None = None
    sessions: int | None = None
    # How many keys were left out because the backup's token could not read them.
    keys_left_out: int | None = None
    # How many locks were held, including those of elections.
    locks: int | None = None
    # The number of the cluster's tokens, and how many were left out of the backup.
    tokens: int | None = None
    tokens_left_out: int | None = None
    # Why only the checksums were verified; empty if the content was read, too.
    unverified: str = ""

    @property
    def left_out(self) -> dict[str, int]:
        """How many tokens and keys were left out of the backup.

        The result maps "tokens" and "keys" to these counts, and omits a count of 0.
        "tokens" comes first, because code that looks for a more complete older backup
        goes through the names in order. A backup that has the tokens always has the
        keys too, so it fills both gaps.
        """
        counts = {"tokens": self.tokens_left_out, "keys": self.keys_left_out}
        return {part: count for part, count in counts.items() if count}

    @property
    def lacks(self) -> list[str]:
        """What this file lacks, compared with a complete and verified backup.

        The result is ``[VERIFIED]`` if the file's content could not be verified.
        Otherwise it names what was left out: "tokens", "keys", both or nothing. An
        older file that has what this file lacks must be kept.
        """
        return [VERIFIED] if self.unverified else list(self.left_out)


class FileNewer(FileRefused):
    """The checksums are right, but only a newer version can read the content."""

    def __init__(self, path: Path, summary: Summary) -> None:
        super().__init__(
            f"{path} has right checksums, but a newer version has written it:"
            f" {summary.unverified}. {USE_NEWER}"
        )
        self.summary = summary


class LoadedState:
    """A catalog that was read from a disk, and belongs to no running replica."""

    def __init__(self) -> None:
        self.machine = ReplicatedCatalog()
        self.ledger = Ledger(self.machine, SCHEMA)

    def summary(self, cluster_id: str, saved_at_ms: int = 0) -> Summary:
        """Summarize the catalog's contents."""
        catalog, store = self.machine.catalog, self.machine.keys.store
        return Summary(
            cluster_id,
            self.ledger.index,
            saved_at_ms,
            self.ledger.min_schema,
            catalog.instances.service_count,
            catalog.instances.count,
            catalog.registrations,
            len(store.pairs),
            len(store.sessions),
            self.machine.keys_left_out,
            len(self.machine.locks.store.sessions),
            len(catalog.tokens.holders),
            catalog.tokens.marks.get(LEFT_OUT, 0),
        )


def is_directory(place: Path) -> bool:
    """True for a directory. Raises ArchiveRefused if the path is not accessible."""
    with refusing(place):
        try:  # From Python 3.14 on, `is_dir` hides every error.
            return stat.S_ISDIR(place.stat().st_mode)
        except FileNotFoundError, NotADirectoryError:
            return False


def inspect(path: Path) -> Summary:
    """Read a saved file completely, as a restore would. Raises FileRefused."""
    return load(path)[1]


def verified(path: Path) -> Summary:
    """Like ``inspect``, but accept a newer version's file if its checksums match."""
    try:
        return inspect(path)
    except FileNewer as newer:
        return newer.summary


def has(what: str, path: Path) -> bool:
    """True if a file has the part ``what``: verified content, keys or tokens.

    See ``Summary.lacks``.
    """
    try:
        found = inspect(path)
    except FileRefused:
        return False
    return bool({VERIFIED: True, "keys": found.keys, "tokens": found.tokens}[what])


def load(path: Path) -> tuple[LoadedState, Summary]:
    """Read a saved file for a restore. Raises FileRefused or FileNewer."""
    state = LoadedState()
    try:
        with (
            refusing(path),
            closing(DirectoryFiles(path.parent).open_read(path.name)) as file,
        ):
            try:
                meta = offline.load(file, state.ledger)
            except StartRefused as error:
                _raise_if_newer(path, file, error)
                raise
    except FileRefused:
        raise
    except ArchiveRefused as error:
        raise FileRefused(str(error)) from error
    return state, state.summary(meta.cluster_id, meta.saved_at_ms)


def _raise_if_newer(path: Path, file: ReadFile, failure: BaseException) -> None:
    """Find out why a file did not load, and raise if it is damaged or too new.

    If both apply, the damage is reported.
    """
    try:
        verify(file)
    except SnapshotDamaged as error:
        raise FileRefused(f"{path}: {error}") from error
    # The format is so new that this version cannot even verify the checksums.
    except NewerFormat as error:
        raise FileRefused(f"{path}: {error}. {USE_NEWER}") from error
    try:
        schema = _schema_of(file)
    except ValueError:
        return
    while failure.__cause__ is not None:
        failure = failure.__cause__
    if schema is None:
        why = "its format is unknown here"
    elif schema > SCHEMA:
        why = f"it has schema {schema}, and this version knows {SCHEMA}"
    elif isinstance(failure, msgspec.ValidationError):
        why = f"it has unknown sections or fields ({failure})"
    else:
        return  # This version understands the format, so the content is invalid.
    meta = read_saved_meta(file)
    raise FileNewer(
        path,
        Summary(meta.cluster_id, meta.index, meta.saved_at_ms, schema, unverified=why),
    )


def _schema_of(file: ReadFile) -> int | None:
    """Return the schema in a file's headers; None if their format is newer.

    Raises ValueError if the file is not a snapshot of a catalog.
    """
    machine = _HeaderReader()
    ledger = Ledger(machine, sys.maxsize)
    try:
        for _ in ledger.restore(read_chunks(file)):
            pass
    except UnknownCommand:
        return None
    if not machine.schema and ledger.min_schema <= SCHEMA:
        raise ValueError("the header of the catalog is missing")
    return max(ledger.min_schema, machine.schema)


class _HeaderReader(ReplicatedCatalog):
    """Reads only the schema in a snapshot's header, and ignores the rest."""

    # 0 if the header is not understood: a newer schema may have changed it.
    schema = 0

    def restore(self, chunks: Iterator[bytes]) -> Iterator[None]:
        with suppress(msgspec.DecodeError):
            header = msgspec.msgpack.decode(next(chunks, b""), type=snapshot.Header)
            self.schema = header.schema
        yield

    def agreed(self, schema: int) -> None:
        pass


# A function that decides where a verified file is stored. It takes the file's temporary
# path and summary, and returns the final path. An existing file at the final path is
# replaced. The function may raise ArchiveRefused or OSError.
Settle = Callable[[Path, Summary], Path]


def receive(
    pieces: Iterable[bytes], path: Path, settle: Settle
) -> tuple[Path, Summary]:
    """Write a snapshot file beside ``path``, verify it, and let ``settle`` name it.

    If this raises ArchiveRefused, or iterating ``pieces`` fails, no file is left
    behind.
    """
    with refusing(path):
        if path.exists() and not path.is_file():
            # Without this check, root could replace /dev/null with a regular file.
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
            summary = verified(temporary)
            path = settle(temporary, summary)
            writer.publish(path.name)
            # Remove the temporary name. The rename leaves it in place if both names are
            # hard links to one file.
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
    """Turn a StartRefused or an OSError into ArchiveRefused."""
    try:
        yield
    except StartRefused as error:
        text = str(error)
        message = text if str(place) in text else f"{place}: {text}"
        raise ArchiveRefused(message) from error
    except OSError as error:
        raise ArchiveRefused(f"{place}: {error.strerror or error}") from error
