"""The frames between a read replica and a member."""

from dataclasses import replace

from cluster.config import ClusterConfig
from cluster.describe import before_start
from cluster.raft.wire import Answer, Question
from cluster.readers import messages
from cluster.readers.messages import (
    Entries,
    Failure,
    Piece,
    Poll,
    Status,
    Subscribe,
    Write,
    Written,
)
from cluster.status import Condition, MemberView, Trouble

_CONDITION = Condition("0.7.0", 0.002, ("disk_low",), "digest", readers=("r",))
_READER = MemberView(
    "r", "http://r", True, 7, 0.1, trouble=Trouble("gone"), condition=_CONDITION
)
_VIEW = before_start(ClusterConfig("a", ("a", "b")), stopping=False)

TO_MEMBER = [
    messages.encode(message)
    for message in (
        Poll(1.5, 7, "a", True, 2, 300, _CONDITION),
        Subscribe(2, 7),
        Write(3, [b"one", b"two"], 2.0),
        Question(4, messages.CALL, b"body"),
        Answer(4, b"body"),
    )
]
TO_READER = [
    messages.encode(message)
    for message in (
        Status(1.5, replace(_VIEW, readers=(_READER,)), 0.25, {"b": "10.0.0.2:8101"}),
        Piece(2, b"chunk"),
        Entries(2, 9, [b"one", b"two"], 12345),
        Written(3, 2304, [b"one", b"two"]),
        Written(3, failure=Failure("NoLeader", "text")),
    )
]


def to_member(frame: bytes) -> None:
    """Read a frame as a member does."""
    messages.decode(messages.to_member, frame)


def to_reader(frame: bytes) -> None:
    """Read a frame as a read replica does, down to the error that it may carry."""
    message = messages.decode(messages.to_reader, frame)
    if isinstance(message, Written) and message.failure is not None:
        message.failure.error()
