"""The messages between replicas, as typed msgpack.

Nothing from the network is unpickled. The connection is closed if a message does not
decode exactly, or contains one of PySyncObj's entry types that we never write (such as
MEMBERSHIP or VERSION). Each frame begins with the id of the sender's process (its
incarnation), so frames from before the sender's restart can be recognised.
"""

from typing import Annotated

import msgspec

from cluster import members
from cluster.entry import MEMBERS, NO_OP, REGULAR

Count = Annotated[int, msgspec.Meta(ge=0, lt=2**62)]
Id = Annotated[str, msgspec.Meta(min_length=1, max_length=128)]

# A `Word` is a short string: a version, a problem code, a digest or a topic.
MAX_WORD = 64
MAX_CODES = 16
MAX_NAMES = 64
Word = Annotated[str, msgspec.Meta(max_length=MAX_WORD)]

# The size limit of the body of a `Question` or `Answer`. With this limit, such a
# message delays Raft's messages no more than a full batch of commands would.
MAX_BODY_BYTES = 256 * 1024
Body = Annotated[bytes, msgspec.Meta(max_length=MAX_BODY_BYTES)]

INCARNATION_BYTES = 8
# The largest entry that a message may carry. It is well above what a batch may hold
# (256 KiB, or one command of 640 KiB). Version 0.3.0 accepts only 512 KiB: see
# ``ClusterConfig.may_be_large``.
MAX_COMMAND_BYTES = 768 * 1024


class Message(
    msgspec.Struct,
    frozen=True,
    gc=False,
    array_like=True,
    forbid_unknown_fields=True,
):
    """The base of all messages."""


class Append(Message, frozen=True, gc=False, tag=1):
    """Entries from the leader; an empty append is a heartbeat."""

    term: Count
    commit_index: Count
    prev_index: Count
    prev_term: Count
    # A sequence number that the ack repeats, so that outdated acks can be recognised.
    seq: Count
    entries: list[tuple[bytes, Count, Count]]


class Ack(Message, frozen=True, gc=False, tag=2):
    """A follower's answer to an append (``next_node_idx`` in the library)."""

    term: Count
    next_index: Count
    reset: bool
    success: bool
    seq: Count


class RequestVote(Message, frozen=True, gc=False, tag=3):
    """A candidate asks for a vote."""

    term: Count
    last_index: Count
    last_term: Count


class Vote(Message, frozen=True, gc=False, tag=4):
    """A vote for the receiver in ``term``."""

    term: Count


class TimeoutNow(Message, frozen=True, gc=False, tag=5):
    """The leader asks the receiver to campaign at once (Raft dissertation, 3.10)."""

    term: Count


class Forward(Message, frozen=True, gc=False, tag=6):
    """A follower's proposal on its way to the leader."""

    request_id: Count
    command: bytes


class ForwardAnswer(Message, frozen=True, gc=False, tag=7):
    """The leader's answer to a `Forward`.

    It has the index and term of the new entry, or ``error`` > 0 if the leader refused.
    """

    request_id: Count
    index: Count
    term: Count
    error: Count


class PreVote(Message, frozen=True, gc=False, tag=8):
    """Asks whether the receiver would vote for the sender (Raft dissertation, 9.6)."""

    round: Count
    term: Count
    last_term: Count
    last_index: Count


class PreVoteGranted(Message, frozen=True, gc=False, tag=9):
    """The sender would vote for the receiver."""

    round: Count


class NewerTerm(Message, frozen=True, gc=False, tag=10):
    """Says that the receiver's term is outdated.

    ``to_append`` is true if this message answers an append, and not a pre-vote.
    """

    term: Count
    to_append: bool


class KeepAlive(Message, frozen=True, gc=False, tag=11):
    """The sender's state, sent to every peer each second."""

    term: Count
    cluster_id: str
    applied_index: Count
    # ``crc`` is the sender's running CRC as of the log index ``checked_index``. That
    # index is 0 if the sender has no CRC yet.
    checked_index: Count
    crc: Count
    # The newest entry schema that the sender understands.
    schema: Count


class SnapshotOffer(Message, frozen=True, gc=False, tag=12):
    """Offers a snapshot to a follower that needs entries the leader has dropped."""

    term: Count
    index: Count
    snapshot_term: Count
    size_bytes: Count


class SnapshotPiece(Message, frozen=True, gc=False, tag=13):
    """A part of the offered snapshot's file."""

    index: Count
    offset: Count
    data: bytes


class SnapshotAck(Message, frozen=True, gc=False, tag=14):
    """The follower has received the snapshot file up to ``offset``.

    ``finished`` is true if the follower needs no more pieces.
    """

    index: Count
    offset: Count
    finished: bool


class FoundQuery(Message, frozen=True, gc=False, tag=15):
    """Asks for the receiver's cluster id and term, before a cluster is founded."""

    round: Count


class FoundState(Message, frozen=True, gc=False, tag=16):
    """Answers FoundQuery. The cluster id is empty if the sender has no cluster."""

    round: Count
    cluster_id: str
    term: Count


class Found(Message, frozen=True, gc=False, tag=17):
    """Makes the receiver a founding member of a cluster."""

    cluster_id: Id
    members: list[Id]


class LogEnd(Message, frozen=True, gc=False, tag=18):
    """How far the sender's synced log reaches.

    Sent each second to every peer whose version knows this message.
    """

    term: Count
    last_term: Count
    last_index: Count


class Condition(Message, frozen=True, gc=False, tag=19, forbid_unknown_fields=False):
    """The sender's health, sent each second to peers whose version supports it.

    Later versions may add fields at the end.
    """

    version: Word
    # The 99th percentile of the sender's disk sync times; 0 without recent syncs.
    sync_p99_us: Count
    degraded: Annotated[list[Word], msgspec.Meta(max_length=MAX_CODES)]
    # True if the sender leads, or lags by at most ``Timing.near_s``. Since 0.4.0.
    is_near: bool = False
    # A digest of the access settings. It is equal on replicas that admit the same
    # clients. Since 0.5.0.
    access_digest: Word = ""
    # True while the sender is overloaded, so that its clients wait too long. Since
    # 0.7.0.
    is_overloaded: bool = False
    # The names of the read replicas that the sender knows of. Since 0.7.0.
    readers: Annotated[tuple[Word, ...], msgspec.Meta(max_length=MAX_NAMES)] = ()


class IndexQuery(Message, frozen=True, gc=False, tag=20):
    """Asks for the leader's commit index, so that a follower can measure its lag.

    Sent only to a leader whose version knows this message.
    """

    number: Count


class IndexAnswer(Message, frozen=True, gc=False, tag=21):
    """The leader's answer to an `IndexQuery`.

    ``index`` is a position in the leader's log. Every write that was acknowledged
    before the query is at or before that index.
    """

    number: Count
    index: Count


class ReadQuery(Message, frozen=True, gc=False, tag=22):
    """Asks a voter to confirm its term for a linearizable read (`read_index`).

    Sent only to peers whose version knows this message.
    """

    number: Count


class ReadAnswer(Message, frozen=True, gc=False, tag=23):
    """A voter's answer to a `ReadQuery`.

    ``term`` is the voter's current term, and ``epoch`` is the version number of its
    member list. ``index`` is the commit index if the voter is the leader, and 0
    otherwise.
    """

    number: Count
    term: Count
    epoch: Count
    index: Count


class Question(Message, frozen=True, gc=False, tag=24):
    """An opaque request of the application to a peer (see `questions`).

    Sent only to peers whose version knows this message.
    """

    number: Count
    topic: Word
    body: Body


class Answer(Message, frozen=True, gc=False, tag=25):
    """Answers a `Question`.

    ``body`` is None if the sender does not know the topic, or its handler failed.
    """

    number: Count
    body: Body | None


AnyMessage = (
    Append
    | Ack
    | RequestVote
    | Vote
    | TimeoutNow
    | Forward
    | ForwardAnswer
    | PreVote
    | PreVoteGranted
    | NewerTerm
    | KeepAlive
    | SnapshotOffer
    | SnapshotPiece
    | SnapshotAck
    | FoundQuery
    | FoundState
    | Found
    | LogEnd
    | Condition
    | IndexQuery
    | IndexAnswer
    | ReadQuery
    | ReadAnswer
    | Question
    | Answer
)

_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(AnyMessage)


def encode(incarnation: bytes, message: Message) -> bytes:
    """Return a frame: the id of our process (``incarnation``), then ``message``."""
    return incarnation + _encoder.encode(message)


def decode(frame: bytes) -> tuple[bytes, AnyMessage]:
    """Return (incarnation, message). Raises ValueError for an invalid frame."""
    try:
        message = _decoder.decode(memoryview(frame)[INCARNATION_BYTES:])
    except msgspec.MsgspecError as error:
        raise ValueError(f"not a message: {error}") from None
    if type(message) is Append:
        _check_entries(message)
    elif type(message) is Forward:
        _check_command(message.command)
    return frame[:INCARNATION_BYTES], message


def _check_command(command: bytes) -> None:
    if command[:1] == MEMBERS:
        members.decode(memoryview(command)[1:])
    elif command[:1] != REGULAR or len(command) > MAX_COMMAND_BYTES:
        text = f"{len(command)} bytes of type {command[:1]!r} are no regular entry"
        raise ValueError(text)


def _check_entries(message: Append) -> None:
    expected = message.prev_index + 1
    for command, index, term in message.entries:
        if index != expected or term > message.term:
            raise ValueError(f"entry {index} of term {term} is out of order")
        if command != NO_OP:
            _check_command(command)
        expected += 1
