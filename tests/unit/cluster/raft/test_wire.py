"""What the network may say: typed messages, and nothing that was forged."""

import pickle

import msgspec
import pytest

from cluster.entry import NO_OP, REGULAR
from cluster.raft import wire

LIFE = b"12345678"


def test_every_message_comes_back_as_it_was() -> None:
    messages: list[wire.AnyMessage] = [
        wire.Append(1, 2, 3, 1, 4, [(REGULAR + b"x", 4, 1), (NO_OP, 5, 1)]),
        wire.Ack(1, 2, True, False, 3),
        wire.RequestVote(1, 2, 3),
        wire.Vote(1),
        wire.TimeoutNow(1),
        wire.Forward(1, REGULAR + b"x"),
        wire.ForwardAnswer(1, 2, 3, 0),
        wire.PreVote(1, 2, 3, 4),
        wire.PreVoteGranted(1),
        wire.NewerTerm(1, to_append=True),
        wire.KeepAlive(1, "c1", 2, 3, 4, 5),
        wire.SnapshotOffer(1, 2, 3, 4),
        wire.SnapshotPiece(1, 2, b"data"),
        wire.SnapshotAck(1, 2, finished=True),
        wire.FoundQuery(1),
        wire.FoundState(1, "", 0),
        wire.Found("c1", ["a", "b"]),
        wire.LogEnd(1, 2, 3),
        wire.Condition("1.2.3", 1234, ["disk_low"]),
        wire.IndexQuery(1),
        wire.IndexAnswer(1, 2),
        wire.ReadQuery(1),
        wire.ReadAnswer(1, 2, 3, 4),
        wire.Question(1, "audit", b"x"),
        wire.Answer(1, b"y"),
    ]

    for message in messages:
        assert wire.decode(wire.encode(LIFE, message)) == (LIFE, message)


def test_later_versions_may_say_more_of_their_condition() -> None:
    told = raw(19, "1.2.3", 1234, ["disk_low"], True, "ab", True, ["r"], "new")
    known = wire.Condition("1.2.3", 1234, ["disk_low"], True, "ab", True, ("r",))

    assert wire.decode(told)[1] == known


class _Bomb:
    def __reduce__(self) -> tuple[object, tuple[str]]:
        return (exec, ("raise SystemExit",))


def raw(*fields: object) -> bytes:
    """Return a frame of arbitrary fields."""
    return LIFE + msgspec.msgpack.encode(fields)


HUGE = 2**62
MEMBERSHIP, VERSION = b"\x02", b"\x03"

FORGED = {
    "nothing": LIFE,
    "shorter than an incarnation": b"123",
    "garbage": LIFE + bytes(range(200, 256)),
    "a pickle": LIFE + pickle.dumps(_Bomb()),
    "an unknown type": raw(99, 1),
    "a dictionary, as the library's": LIFE
    + msgspec.msgpack.encode({"type": "apply_command", "command": b"\x02x"}),
    "too few fields": raw(2, 1, 2),
    "a long version": raw(19, "1" * (wire.MAX_WORD + 1), 0, []),
    "a long question": raw(24, 1, "audit", bytes(wire.MAX_BODY_BYTES + 1)),
    "a long answer": raw(25, 1, bytes(wire.MAX_BODY_BYTES + 1)),
    "many codes": raw(19, "1", 0, ["x"] * (wire.MAX_CODES + 1)),
    "a field too many": raw(4, 1, "extra"),
    "a text for a number": raw(4, "1"),
    "a negative number": raw(4, -1),
    "a huge number": raw(4, HUGE),
    "a number of floats": raw(4, 1.5),
    "a second message behind": raw(4, 1) + msgspec.msgpack.encode((4, 1)),
    "a forwarded membership change": raw(6, 1, MEMBERSHIP + b"x"),
    "a forwarded version": raw(6, 1, VERSION + b"x"),
    "a forwarded nothing": raw(6, 1, b""),
    "a forwarded no-op": raw(6, 1, NO_OP),
    "an entry of membership": raw(1, 1, 1, 1, 0, 1, [[MEMBERSHIP + b"x", 2, 1]]),
    "an entry of version": raw(1, 1, 1, 1, 0, 1, [[VERSION + b"x", 2, 1]]),
    "a no-op with a tail": raw(1, 1, 1, 1, 0, 1, [[NO_OP + b"x", 2, 1]]),
    "an empty entry": raw(1, 1, 1, 1, 0, 1, [[b"", 2, 1]]),
    "an entry out of order": raw(1, 1, 1, 1, 0, 1, [[NO_OP, 3, 1]]),
    "an entry twice": raw(1, 1, 1, 1, 0, 1, [[NO_OP, 2, 1], [NO_OP, 2, 1]]),
    "an entry of a later term": raw(1, 1, 1, 1, 0, 1, [[NO_OP, 2, 2]]),
    "an entry with a huge index": raw(1, 1, 1, HUGE - 1, 0, 1, [[NO_OP, HUGE, 1]]),
    "an entry of four": raw(1, 1, 1, 1, 0, 1, [[NO_OP, 2, 1, 1]]),
    "a found cluster without a name": raw(17, "", ["a"]),
    "a found member without a name": raw(17, "c1", [""]),
    "an endless cluster id": raw(17, "c" * 129, ["a"]),
}


@pytest.mark.parametrize("frame", FORGED.values(), ids=FORGED.keys())
def test_invalid_frames_are_refused(frame: bytes) -> None:
    with pytest.raises(ValueError, match=r"message|order|no regular"):
        wire.decode(frame)
