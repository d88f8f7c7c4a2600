"""Wraps the application's state machine to skip duplicate batches and keep a CRC.

1. A batch is proposed again under its number until its outcome is known, so it may be
   in the log several times. The ledger applies each number once. It remembers the
   outcomes of the last batches of each replica, and returns them for later duplicates.
   These outcomes are part of the replicated state.
2. The running CRC covers all outcomes. Replicas compare their CRCs to prove that their
   states are equal.
"""

import struct
import zlib
from collections import OrderedDict
from collections.abc import Iterable, Iterator

import msgspec

from cluster.entry import REGULAR
from cluster.state_machine import (
    POSITIONS_PER_INDEX,
    ChunkEdit,
    StateMachine,
    UnknownCommand,
)

# The newest format of the ledger's part of a snapshot that this version can read.
FORMAT = 1
REMEMBERED_BATCHES = 16
# To detect duplicates, the ledger remembers the batches from this many process runs
# (incarnations) of each replica. That is enough, since a duplicate is not delayed
# across several restarts of its sender.
REMEMBERED_INCARNATIONS = 4
# The size limit of a chunk in the ledger's own part of a snapshot.
PIECE_BYTES = 512 * 1024
CHECK_EVERY = 16
CHECKS_KEPT = 256
# The outcome that the ledger records for a command if the state machine raises an
# ordinary exception while applying it. The outcome is a constant, so it is the same on
# every replica. It is the msgpack encoding of the list ``[1]``.
INTERNAL_REFUSAL = b"\x91\x01"


class Batch(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The content of one log entry: commands that one replica proposed together.

    ``schema`` is the schema that was agreed when the batch was proposed, and
    ``raise_to`` is a newer schema to agree on, or 0.
    """

    schema: int
    replica: str
    incarnation: bytes
    number: int
    commands: list[bytes]
    raise_to: int = 0


class BatchResult(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The index at which a batch was applied first, and the outcome of each command."""

    index: int
    outcomes: list[bytes]

    @property
    def position(self) -> int:
        """The log position of the first command."""
        return self.index * POSITIONS_PER_INDEX


class _Header(msgspec.Struct, frozen=True, array_like=True):
    """The ledger's own state. In a snapshot it precedes the state machine's state."""

    format: int
    min_schema: int
    index: int
    crc: int
    sessions: list[tuple[str, list[tuple[bytes, list[tuple[int, BatchResult]]]]]]


_encoder = msgspec.msgpack.Encoder()
_batch_decoder = msgspec.msgpack.Decoder(Batch)
_header_decoder = msgspec.msgpack.Decoder(_Header)
_index_bytes = struct.Struct(">Q").pack
_length = struct.Struct(">Q")
_length_bytes = _length.pack

_Session = OrderedDict[int, BatchResult]


def encode_batch(batch: Batch) -> bytes:
    """Return the batch as the payload of a proposal."""
    return _encoder.encode(batch)


def raises_schema(entry: bytes) -> bool:
    """True if a log entry increases the agreed schema version."""
    return entry[:1] == REGULAR and _batch_decoder.decode(entry[1:]).raise_to > 0


class Ledger:
    """Applies batches to the application's state machine, and skips duplicates.

    A replica numbers its batches afresh each time that its process starts. The batches
    of one such process are called a session.

    Invariants: within a session, each batch number is applied at most once. The
    checksum ``crc`` depends only on the applied part of the log.
    """

    def __init__(self, machine: StateMachine, schema: int = 1) -> None:
        self.index = 1
        self.crc = 0
        # The agreed schema, which all members understand. Commands of a newer schema
        # may not be written yet.
        self.min_schema = 1
        # The newest schema that this replica understands.
        self.schema = schema
        # Counts the duplicate batches that were skipped, for the metrics.
        self.duplicates = 0
        # For the metrics: the number of commands that made the state machine raise an
        # exception.
        self.refusals = 0
        self.checks: OrderedDict[int, int] = OrderedDict()
        self._machine = machine
        self._sessions: dict[str, OrderedDict[bytes, _Session]] = {}

    def apply(self, index: int, entry: bytes) -> BatchResult | None:
        """Apply the entry at ``index``, and return the result of its batch.

        Returns None if the entry holds no batch, or a batch so old that the ledger no
        longer remembers its result. Raises UnknownCommand if the entry needs a newer
        schema than this replica understands. Every exception from this method must stop
        the replica.
        """
        result = self._apply_batch(index, entry) if entry[:1] == REGULAR else None
        self.index = index
        if index % CHECK_EVERY == 0:
            self.checks[index] = self.crc
            if len(self.checks) > CHECKS_KEPT:
                self.checks.popitem(last=False)
        return result

    def _apply_batch(self, index: int, entry: bytes) -> BatchResult | None:
        batch = _batch_decoder.decode(memoryview(entry)[1:])
        needed = max(batch.schema, batch.raise_to)
        if needed > self.schema:
            message = f"entry {index} needs schema {needed}: upgrade this replica"
            raise UnknownCommand(message)
        session = self._session(batch.replica, batch.incarnation)
        known = session.get(batch.number)
        if known is not None:
            self.duplicates += 1
            return known
        if session and batch.number <= next(reversed(session)) - REMEMBERED_BATCHES:
            self.duplicates += 1
            # This batch is too old to be remembered. Either it was applied already, or
            # its proposer gave up on it long ago.
            return None
        if batch.raise_to > self.min_schema:
            self.min_schema = batch.raise_to
            self._machine.agreed(batch.raise_to)
        outcomes = self._apply_commands(index * POSITIONS_PER_INDEX, batch.commands)
        self._machine.applied(index)
        joined = b"".join(outcomes)
        self.crc = zlib.crc32(joined, zlib.crc32(_index_bytes(index), self.crc))
        result = BatchResult(index, outcomes)
        self._remember(session, batch.number, result)
        return result

    def _apply_commands(self, position: int, commands: list[bytes]) -> list[bytes]:
        outcomes: list[bytes] = []
        while len(outcomes) < len(commands):
            try:
                self._machine.apply_all(position, commands, outcomes)
            except MemoryError, RecursionError, UnknownCommand:
                raise
            # Every replica gets the same exception for this command. So we can refuse
            # the command and continue, and the replicas' states stay equal.
            except Exception:
                self.refusals += 1
                outcomes.append(INTERNAL_REFUSAL)
        return outcomes

    def _session(self, replica: str, incarnation: bytes) -> _Session:
        lives = self._sessions.setdefault(replica, OrderedDict())
        session = lives.get(incarnation)
        if session is None:
            session = lives[incarnation] = OrderedDict()
            if len(lives) > REMEMBERED_INCARNATIONS:
                lives.popitem(last=False)
        return session

    @staticmethod
    def _remember(session: _Session, number: int, result: BatchResult) -> None:
        is_late = bool(session) and number < next(reversed(session))
        session[number] = result
        # A proposer may give up on a batch, and that batch may still reach the log
        # later than batches with higher numbers. Keep the batches sorted by number, so
        # that the lowest number is forgotten first.
        if is_late:
            for later in [n for n in session if n > number]:
                session.move_to_end(later)
        while len(session) > REMEMBERED_BATCHES:
            session.popitem(last=False)

    def begin_anew(self, index: int) -> None:
        """Make the current state the initial state of a new cluster, at ``index``.

        The remembered batches are dropped, since no batch of the former cluster will be
        proposed again. The caller must move the state machine to the same index.
        """
        self.index = index
        self._sessions.clear()
        self.checks.clear()

    # -- snapshots

    def snapshot(self, edit: ChunkEdit = iter) -> Iterable[bytes]:
        """Return the state as chunks: the ledger's first, then the state machine's."""
        sessions = [
            (
                replica,
                [(life, list(session.items())) for life, session in lives.items()],
            )
            for replica, lives in sorted(self._sessions.items())
        ]
        header = _Header(FORMAT, self.min_schema, self.index, self.crc, sessions)
        return self._chunks(_encoder.encode(header), edit(self._machine.snapshot()))

    @staticmethod
    def _chunks(header: bytes, rest: Iterable[bytes]) -> Iterator[bytes]:
        yield _length_bytes(len(header))
        for start in range(0, len(header), PIECE_BYTES):
            yield header[start : start + PIECE_BYTES]
        yield from rest

    @staticmethod
    def _joined(chunks: Iterator[bytes]) -> bytes:
        (length,) = _length.unpack(next(chunks))
        header = bytearray()
        while len(header) < length:
            header += next(chunks)
        return bytes(header)

    def restore(self, chunks: Iterator[bytes]) -> Iterator[None]:
        """Replace the state by that of a snapshot, in steps. Raises ValueError."""
        try:
            header = _header_decoder.decode(self._joined(chunks))
        except (StopIteration, struct.error, msgspec.MsgspecError) as error:
            message = f"the snapshot does not begin with a ledger: {error}"
            raise ValueError(message) from None
        if header.format > FORMAT or header.min_schema > self.schema:
            message = (
                f"the snapshot has format {header.format} and needs schema "
                f"{header.min_schema}: upgrade this replica"
            )
            raise UnknownCommand(message)
        yield from self._machine.restore(chunks)
        self.index, self.crc = header.index, header.crc
        self.min_schema = header.min_schema
        self._machine.agreed(header.min_schema)
        self.checks.clear()
        self._sessions = {
            replica: OrderedDict((life, OrderedDict(items)) for life, items in lives)
            for replica, lives in header.sessions
        }
