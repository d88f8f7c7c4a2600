"""What a read replica and a member send to each other.

    read replica                      member
    Poll       -------------------->
               <--------------------  Status
    Subscribe  -------------------->
               <--------------------  Piece ... Piece(last), if a snapshot is needed
               <--------------------  Entries, Entries, ...
    Write      -------------------->
               <--------------------  Written

Both sides also ask and answer questions (`cluster.raft.questions`). Later versions may
add fields at the end of a message.
"""

from typing import Annotated

import msgspec

from cluster import errors
from cluster.members import Members
from cluster.raft.wire import Answer, Count, Question, Word
from cluster.state_machine import POSITIONS_PER_INDEX
from cluster.status import ClusterView, Condition

# The question topics (see `cluster.raft.questions`) that only read replicas use.
CALL, RELAY = "reader.call", "reader.relay"
# Why a member refuses a read replica's hello.
OLDER_VERSION, TOO_MANY, SAME_NAME = "older_version", "too_many_readers", "same_name"
NO_TOKENS = "no_tokens"


class Message(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The base of all messages."""


class Hello(Message, frozen=True, gc=False):
    """Introduces a read replica in the handshake."""

    incarnation: Count
    advertise: str
    schema: int
    has_tokens: bool = False


class Poll(Message, frozen=True, gc=False, tag=1):
    """Asks for the member's status, and reports the read replica's own status."""

    # When this poll was sent, on the read replica's clock. The `Status` repeats it.
    sent_s: float
    index: Count
    feeder: Word
    # True while the read replica needs the polled member: the member is its feeder, or
    # has not yet answered one of its writes.
    is_needed: bool
    # The number of the current subscription, and how many bytes of it the read replica
    # has processed.
    subscription: Count
    taken_bytes: Count
    condition: Condition


class Status(Message, frozen=True, gc=False, tag=2):
    """A member's answer to a `Poll`.

    ``lag_s`` is exactly how far the member is behind the leader. It is sent separately
    because the status in ``view`` shows a small lag as 0.
    """

    sent_s: float
    view: ClusterView
    lag_s: float
    # The addresses at which this member reaches the other members, by node id. The read
    # replica needs them while DNS still has a member's former address.
    peer_addresses: dict[str, str] = {}


class Subscribe(Message, frozen=True, gc=False, tag=3):
    """Asks for all entries after ``index``. Index 0 asks for a snapshot first."""

    subscription: Count
    index: Count


class Piece(Message, frozen=True, gc=False, tag=4):
    """The next chunk of a snapshot. ``chunk`` is None at the end of the snapshot."""

    subscription: Count
    chunk: bytes | None


class Entries(Message, frozen=True, gc=False, tag=5):
    """Applied entries that end at ``index``, and the ledger's CRC at that index.

    ``entries`` may be empty.
    """

    subscription: Count
    index: Count
    entries: list[bytes]
    crc: Count


class Write(Message, frozen=True, gc=False, tag=6):
    """Asks a member to propose these commands together, in one log entry.

    If ``commands`` is empty, the member just waits until a new log entry has been
    applied (a barrier).
    """

    number: Count
    commands: Annotated[list[bytes], msgspec.Meta(max_length=POSITIONS_PER_INDEX)]
    within_s: float


class Failure(Message, frozen=True, gc=False):
    """An error from `cluster.errors`, as its class name and its message."""

    kind: Word
    text: str

    @classmethod
    def of(cls, error: errors.ClusterError) -> Failure:
        """Return the error as a message."""
        return cls(type(error).__name__, str(error))

    def error(self) -> errors.ClusterError:
        """Return this failure as an exception.

        The result is OutcomeUnknown unless ``kind`` names a known subclass of Refused.
        """
        kind = vars(errors).get(self.kind)
        is_known = isinstance(kind, type) and issubclass(kind, errors.Refused)
        return (
            kind(self.text) if kind and is_known else errors.OutcomeUnknown(self.text)
        )


class Written(Message, frozen=True, gc=False, tag=7):
    """Answers a write, with the log position of its first command."""

    number: Count
    position: Count = 0
    outcomes: list[bytes] = []
    failure: Failure | None = None


class Call(Message, frozen=True, gc=False):
    """Asks a member to call a method of its `Replica`. Sent on the topic CALL."""

    method: Word
    node_id: str
    within_s: float


class Reply(Message, frozen=True, gc=False):
    """The answer to a `Call`."""

    value: int | Members | None = None
    failure: Failure | None = None


class Relay(Message, frozen=True, gc=False):
    """Asks a member to pass a question on to another read replica (topic RELAY)."""

    reader: Word
    topic: Word
    body: bytes
    within_s: float


ToMember = Poll | Subscribe | Write | Question | Answer
ToReader = Status | Piece | Entries | Written | Question | Answer

encode = msgspec.msgpack.Encoder().encode
to_member: msgspec.msgpack.Decoder[ToMember] = msgspec.msgpack.Decoder(ToMember)
to_reader: msgspec.msgpack.Decoder[ToReader] = msgspec.msgpack.Decoder(ToReader)


def decode[T](decoder: msgspec.msgpack.Decoder[T], frame: bytes) -> T:
    """Return the message in a frame. Raises ValueError for an invalid one."""
    try:
        return decoder.decode(frame)
    except msgspec.MsgspecError as error:
        raise ValueError(f"not a message: {error}") from None
