"""Replicas of this version and of released ones understand each other's messages.

``python -m tests.formats.test_raft_frames`` adds the messages that the file lacks. It
never changes the others: the version that introduced them wrote them.
"""

import json
from pathlib import Path

import msgspec

from cluster.entry import NO_OP, REGULAR
from cluster.raft import hello, wire
from cluster.raft.high_water import HighWater
from cluster.raft.history import Run

SAMPLES = Path(__file__).parent / "raft_frames.json"
LIFE = b"12345678"
ENTRIES = [(REGULAR + b"x", 4, 1), (NO_OP, 5, 1)]
MESSAGES: tuple[wire.AnyMessage, ...] = (
    wire.Append(1, 2, 3, 1, 4, ENTRIES),
    wire.Ack(1, 2, reset=True, success=False, seq=3),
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
)
HELLO = hello.Hello(
    format=1,
    node_id="a",
    incarnation=LIFE,
    cluster_id="c1",
    epoch=2,
    members=("a", "b"),
    term=3,
    advertise="http://a:8100",
    schema=5,
    address="a:8101",
    joining=("c",),
    knows_changes=True,
)
# The "Hello" in the file is of a version that did not tell where its peers are, and the
# "FullHello" of one that did not compare logs, and the "ComparingHello" of one that did
# not tell its condition, and the "TellingHello" of one that knew no `IndexQuery`.
# The "AnsweringHello" is of a version that knew no `ReadQuery`, and the
# "ReadingHello" of one that knew no `Question`.
FULL_HELLO = msgspec.structs.replace(HELLO, peer_addresses={"b": "10.0.0.2:8101"})
COMPARING_HELLO = msgspec.structs.replace(
    FULL_HELLO,
    logs=hello.Logs(
        HighWater(3, 2, 9),
        commit_index=8,
        history=(Run(0, 1), Run(2, 2, 12345)),
        marks={"b": HighWater(3, 2, 7)},
    ),
)
TELLING_HELLO = msgspec.structs.replace(COMPARING_HELLO, knows_condition=True)
ANSWERING_HELLO = msgspec.structs.replace(TELLING_HELLO, knows_index_query=True)
READING_HELLO = msgspec.structs.replace(ANSWERING_HELLO, knows_read_query=True)
ASKING_HELLO = msgspec.structs.replace(READING_HELLO, knows_questions=True)


def frames() -> dict[str, str]:
    """Return each message as this version sends it."""
    found = {type(one).__name__: wire.encode(LIFE, one).hex() for one in MESSAGES}
    return found | {"AskingHello": hello.encode(ASKING_HELLO).hex()}


def test_messages_are_sent_as_released_versions_send_them() -> None:
    samples = json.loads(SAMPLES.read_text())
    del samples["Hello"], samples["FullHello"], samples["ComparingHello"]
    del samples["TellingHello"], samples["AnsweringHello"], samples["ReadingHello"]
    # Earlier versions pass over the four fields from `is_near` on.
    samples["Condition"] = samples["Condition"].replace("9413", "9813", 1) + "c2a0c290"

    assert frames() == samples


def test_messages_of_released_versions_keep_their_meaning() -> None:
    samples = {k: bytes.fromhex(v) for k, v in json.loads(SAMPLES.read_text()).items()}

    assert hello.decode(samples.pop("Hello")) == HELLO
    assert hello.decode(samples.pop("FullHello")) == FULL_HELLO
    assert hello.decode(samples.pop("ComparingHello")) == COMPARING_HELLO
    assert hello.decode(samples.pop("TellingHello")) == TELLING_HELLO
    assert hello.decode(samples.pop("AnsweringHello")) == ANSWERING_HELLO
    assert hello.decode(samples.pop("ReadingHello")) == READING_HELLO
    assert hello.decode(samples.pop("AskingHello")) == ASKING_HELLO
    assert [wire.decode(frame)[1] for frame in samples.values()] == list(MESSAGES)


if __name__ == "__main__":
    known = json.loads(SAMPLES.read_text()) if SAMPLES.exists() else {}
    SAMPLES.write_text(json.dumps(frames() | known, indent=2) + "\n")
