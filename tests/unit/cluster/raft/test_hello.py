"""Which hellos are accepted, and the reasons to refuse others."""

import msgspec
import pytest

from cluster.identity import FORMAT_VERSION, Identity, Standing
from cluster.raft.hello import REFUSALS, Hello, Logs, decode, encode, refusal
from cluster.raft.high_water import HighWater
from cluster.raft.history import Run

ME = Identity("a", "c1", 3, ("a", "b", "c"), Standing.MEMBER)
GOOD = Hello(
    FORMAT_VERSION,
    "b",
    b"12345678",
    "c1",
    3,
    ("a", "b", "c"),
    5,
    "http://b",
    1,
    knows_changes=True,
)
EMPTY = Identity("a", members=("a", "b", "c"))


def changed(**fields: object) -> Hello:
    """Return a good hello with other fields."""
    return msgspec.structs.replace(GOOD, **fields)


def test_a_members_hello_is_accepted() -> None:
    assert decode(encode(GOOD)) == GOOD
    assert refusal(ME, 1, "b", GOOD) is None


def test_an_empty_members_hello_is_accepted() -> None:
    """It is about to found a cluster, or to join ours: then its list is not asked for,
    as it comes from settings.
    """
    empty = changed(cluster_id="", term=0, epoch=1)

    assert refusal(ME, 1, "b", empty) is None
    assert refusal(EMPTY, 1, "b", empty) is None
    assert refusal(ME, 1, "b", changed(cluster_id="", members=("b", "x"))) is None


def test_founding_replicas_need_the_same_member_list() -> None:
    other = changed(cluster_id="", members=("a", "b", "d"))
    without_us = changed(cluster_id="", members=("b", "c", "d"))

    assert refusal(EMPTY, 1, "b", other) == "member_list_differs"
    assert refusal(EMPTY, 1, "b", without_us) == "not_a_member"


CASES = [
    (changed(format=FORMAT_VERSION + 1), "newer_format"),
    (changed(schema=0), "older_version"),
    (changed(node_id="c"), "wrong_id"),
    (changed(knows_changes=False), "older_version"),
    (changed(epoch=9, members=("b", "c", "d")), "left"),
    (changed(members=("a", "b", "d")), "member_list_differs"),
    (changed(cluster_id="c2"), "other_cluster"),
    (None, "bad_hello"),
]


@pytest.mark.parametrize(("hello", "reason"), CASES, ids=[c[1] for c in CASES])
def test_others_are_refused_with_a_reason(hello: Hello | None, reason: str) -> None:
    assert refusal(ME, 1, "b", hello) == reason
    assert reason in REFUSALS


def test_an_unknown_replica_is_refused() -> None:
    hello = changed(node_id="x", members=("a", "b", "c", "x"), epoch=2)

    assert refusal(ME, 1, "x", hello) == "removed"
    empty = msgspec.structs.replace(hello, cluster_id="")
    assert refusal(ME, 1, "x", empty) == "not_a_member"


def test_the_newer_of_two_lists_decides_about_membership() -> None:
    newer = changed(node_id="x", members=("a", "x", "y"), epoch=8)

    assert refusal(ME, 1, "x", newer) is None
    assert refusal(ME, 1, "b", changed(members=("b", "c"), epoch=1)) is None


def test_a_version_without_member_changes_is_accepted_until_the_first_change() -> None:
    before = Identity("a", "c1", 1, ("a", "b", "c"), Standing.MEMBER)

    assert refusal(before, 1, "b", changed(epoch=1, knows_changes=False)) is None


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"garbage",
        encode(changed(incarnation=b"short")),
        msgspec.msgpack.encode(["b"]),
        msgspec.msgpack.encode({"format": 1}),
    ],
)
def test_an_invalid_hello_is_none(data: bytes) -> None:
    assert decode(data) is None


def test_addresses_of_peers_are_left_out_of_a_hello_that_would_be_too_long() -> None:
    many = {f"{number:0200}": "10.0.0.1:8101" for number in range(30)}
    few = {"c": "10.0.0.3:8101"}

    assert decode(encode(changed(peer_addresses=few))) == changed(peer_addresses=few)
    assert decode(encode(changed(peer_addresses=many))) == GOOD


class FormerHello(msgspec.Struct, frozen=True, array_like=True):
    """As it was before members could change."""

    format: int
    node_id: str
    incarnation: bytes
    cluster_id: str
    epoch: int
    members: tuple[str, ...]
    term: int
    advertise: str
    schema: int


class ReleasedHello(FormerHello, frozen=True, array_like=True):
    """As it was before it had the addresses of peers."""

    address: str = ""
    joining: tuple[str, ...] = ()
    knows_changes: bool = False


def test_released_versions_ignore_the_addresses_of_peers() -> None:
    hello = changed(address="b:8101", peer_addresses={"c": "10.0.0.3:8101"})
    released = msgspec.msgpack.decode(encode(hello), type=ReleasedHello)

    assert released.address == "b:8101"
    assert released.knows_changes
    assert decode(msgspec.msgpack.encode(released)) == changed(address="b:8101")


def test_hellos_of_the_former_version_are_compatible() -> None:
    former = msgspec.msgpack.decode(encode(GOOD), type=FormerHello)
    back = decode(msgspec.msgpack.encode(former))

    assert back == changed(knows_changes=False)


def test_a_hello_that_is_too_long_keeps_its_marks_and_loses_its_history() -> None:
    mark = HighWater(5, 5, 9)
    history = tuple(Run(n, n, n) for n in range(1, 1_000))
    data = encode(changed(logs=Logs(mark, 9, history, {"a": mark})))

    assert decode(data) == changed(logs=Logs(mark, 9, (), {"a": mark}))
