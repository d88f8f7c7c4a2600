"""Strangers at the Raft port cause a count and a log line, and nothing else."""

import os
import pickle
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import msgspec
import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.http import metric
from bench.launchers.load import Load
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until
from cluster.raft.wire import INCARNATION_BYTES, Append, Forward, Message, encode
from cluster.transport.framing import framed
from cluster.transport.keys import generate_key, parse_keys, read_key_file
from cluster.transport.reasons import HandshakeFailed
from cluster.transport.settings import NoSecurity, Security, SharedKeys
from tests.support.processes.stranger import Stranger, many_descriptors

pytestmark = [pytest.mark.e2e, pytest.mark.realtime]

REJECTED = "registry_raft_links_rejected_total"
# The library's type of an entry that changes the members: a pickle follows.
MEMBERSHIP = b"\x02"
CROWD = 2_000


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    """Run one cluster with a key for all of these: none of them may hurt it."""
    folder = tmp_path_factory.mktemp("strangers")
    with process_cluster(folder, with_key=True) as running:
        yield running


class Bomb:
    """Makes a file when it is unpickled."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def __reduce__(self) -> tuple[Callable[[str], int], tuple[str]]:
        return os.system, (f"touch {self._path}",)


def raft_port(replica: ReplicaProcess) -> int:
    """Return where its peers connect to."""
    peers = replica.settings["SERVICE_REGISTRY_PEERS"].split(",")
    own = next(p for p in peers if p.startswith(f"{replica.node_id}="))
    return int(own.rpartition(":")[2])


def key_of(cluster: ProcessCluster) -> SharedKeys:
    """Return the cluster's own key."""
    path = next(iter(cluster)).settings["SERVICE_REGISTRY_RAFT_KEY_FILE"]
    return SharedKeys(read_key_file(Path(path)))


def withstands(
    cluster: ProcessCluster,
    attack: Callable[[ReplicaProcess], None],
    reason: str,
    *,
    times: int = 1,
) -> None:
    """Under load: leader and term stay, every write is done, the leader counts it."""

    def attack_under_load(leader: ReplicaProcess) -> None:
        before = metric(leader.url, REJECTED)
        with Load(cluster.urls, per_s=100.0, writers=3) as load:
            load.wait_acknowledged(10)
            attack(leader)
            wait_until(
                lambda: metric(leader.url, REJECTED) >= before + times, "the counter"
            )
            load.wait_acknowledged(30)
        assert load.failures == []
        load.verify(leader.url)
        lines = leader.logged("Raft connection rejected")
        assert any(str(line["reason"]).startswith(reason) for line in lines)

    cluster.keeps_its_leader(attack_under_load)


def send(leader: ReplicaProcess, data: bytes) -> None:
    """Connect, send it, and wait until the other side has closed."""
    with Stranger(raft_port(leader)) as stranger:
        stranger.send(data)
        stranger.wait_closed()


def test_garbage_at_the_raft_port(cluster: ProcessCluster) -> None:
    def attack(leader: ReplicaProcess) -> None:
        for sent in (
            os.urandom(5_000),
            b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
            (10_000_000).to_bytes(4, "big") + bytes(1_000_000),
        ):
            send(leader, sent)

    withstands(cluster, attack, "garbage", times=3)


def test_pickle_is_not_executed(cluster: ProcessCluster, tmp_path: Path) -> None:
    crater = tmp_path / "crater"
    sent = framed(pickle.dumps(Bomb(crater)))
    withstands(cluster, lambda leader: send(leader, sent), "garbage")

    assert not crater.exists()


def be_refused(
    cluster: ProcessCluster, leader: ReplicaProcess, security: Security
) -> None:
    """Say to be a follower, and be turned away in the handshake."""
    own = cluster.others(leader)[0].node_id
    with (
        Stranger(raft_port(leader)) as stranger,
        pytest.raises(HandshakeFailed, match="the other side says"),
    ):
        stranger.enter(own, leader.node_id, security, b"hello")


def test_peer_without_a_key(cluster: ProcessCluster) -> None:
    withstands(
        cluster,
        lambda leader: be_refused(cluster, leader, NoSecurity()),
        "other_security",
    )


def test_peer_with_another_key(cluster: ProcessCluster) -> None:
    other_key = SharedKeys(parse_keys(generate_key(), "here"))
    withstands(
        cluster, lambda leader: be_refused(cluster, leader, other_key), "unknown_key"
    )


def test_slow_handshake(cluster: ProcessCluster) -> None:
    half = b"\x00\x00\x00\x40SRLK"
    withstands(cluster, lambda leader: send(leader, half), "handshake_late")


def test_connections_without_a_handshake_are_bounded(cluster: ProcessCluster) -> None:
    def attack(leader: ReplicaProcess) -> None:
        with many_descriptors(CROWD + 500), ExitStack() as crowd:
            for _ in range(CROWD):
                crowd.enter_context(Stranger(raft_port(leader)))

    withstands(cluster, attack, "unauthenticated_full", times=CROWD // 2)


def dictionary(**fields: object) -> Callable[[Path], bytes]:
    """Return a frame that holds a message as the library writes it."""
    data = bytes(INCARNATION_BYTES) + msgspec.msgpack.encode(fields)
    return lambda _: data


def message(forged: Message) -> Callable[[Path], bytes]:
    """Return a frame that holds a message of ours."""
    data = encode(bytes(INCARNATION_BYTES), forged)
    return lambda _: data


FORGED: dict[str, Callable[[Path], bytes]] = {
    "apply_command of a membership change": message(
        Forward(1, MEMBERSHIP + b"\x80\x04rem_node")
    ),
    "an entry that changes the members": message(
        Append(1, 0, 0, 0, 1, [(MEMBERSHIP + b"add", 1, 1)])
    ),
    "the library's apply_command": dictionary(
        type="apply_command", command=MEMBERSHIP + b"add", request_id=1
    ),
    "the library's transmission": dictionary(
        type="append_entries", term=99, transmission="start", data=b"x", prevLogIdx=None
    ),
    "a pickled bomb": lambda crater: (
        bytes(INCARNATION_BYTES) + pickle.dumps(Bomb(crater))
    ),
    "nothing": lambda _: b"",
}


def forge(
    cluster: ProcessCluster, leader: ReplicaProcess, act: Callable[[Stranger], None]
) -> None:
    """Play a follower that lives, so that what is sent is read before it is refused.

    With its key, its id, and the hello that the follower itself gave away. That one
    dials again, and may take the forger's place too soon: then it is played once more.
    """
    key, victim = key_of(cluster), cluster.others(leader)[0]
    before = metric(leader.url, REJECTED)

    def is_refused() -> bool:
        with Stranger(raft_port(victim)) as spy:
            hello = spy.enter(leader.node_id, victim.node_id, key, b"")
        with Stranger(raft_port(leader)) as forger:
            forger.enter(victim.node_id, leader.node_id, key, hello)
            act(forger)
            forger.wait_closed()
        return metric(leader.url, REJECTED) > before

    wait_until(is_refused, "a refusal")


def test_frames_forged_with_the_key(cluster: ProcessCluster, tmp_path: Path) -> None:
    crater = tmp_path / "crater"

    def attack(leader: ReplicaProcess) -> None:
        for make in FORGED.values():
            frame = make(crater)
            forge(cluster, leader, lambda forger, frame=frame: forger.send_frame(frame))  # type: ignore[misc]

    withstands(cluster, attack, "bad_frame", times=len(FORGED))

    assert not crater.exists()


def test_oversized_frame_after_the_handshake(cluster: ProcessCluster) -> None:
    sent = (10_000_000).to_bytes(4, "big") + bytes(1_000_000)
    withstands(
        cluster,
        lambda leader: forge(cluster, leader, lambda forger: forger.send(sent)),
        "frame_too_long",
    )
