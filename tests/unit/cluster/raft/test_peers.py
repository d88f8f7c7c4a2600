"""Peers: their present life is the one that counts."""

import msgspec

from cluster.identity import FORMAT_VERSION, Identity, Standing
from cluster.raft.hello import Hello, encode
from cluster.raft.peers import LIVE_S, MAX_REPORTED, REPORT_EVERY_S, Peers

ME = Identity("a", "c1", 1, ("a", "b", "c"), Standing.MEMBER)
FIRST, SECOND = b"life-001", b"life-002"


class World:
    """Peers of replica a, a clock, and what they tell."""

    def __init__(self) -> None:
        self.now_s = 100.0
        self.new_lives: list[str] = []
        self.contradicting: set[str] = set()
        self.reports: list[dict[str, object]] = []
        self.peers = Peers(
            ("b", "c"),
            now_s=lambda: self.now_s,
            new_life=self.new_lives.append,
            contradicts=lambda peer, _: peer in self.contradicting,
            report=lambda _, fields: self.reports.append(fields),
        )

    def hello(self, life: bytes, **fields: object) -> str | None:
        """Judge a hello of b."""
        said = Hello(FORMAT_VERSION, "b", life, "c1", 1, ME.members, 1, "http://b:1", 2)
        said = msgspec.structs.replace(said, **fields)
        return self.peers.judge(ME, 1, "b", encode(said))


def test_only_frames_of_the_process_that_sent_the_hello_count() -> None:
    world = World()
    before = world.peers.heard("b", FIRST)
    world.hello(FIRST)
    heard = [world.peers.heard("b", life) for life in (FIRST, SECOND)]

    assert (before, heard) == (False, [True, False])
    assert world.peers.stale_frames == 2


def test_a_restart_is_reported_and_makes_old_frames_stale() -> None:
    world = World()
    world.hello(FIRST)
    world.peers["b"].applied_index = 7
    reason = world.hello(SECOND)

    assert reason is None
    assert world.new_lives == ["b"]
    assert world.peers.status()[0].applied_index is None
    assert not world.peers.heard("b", FIRST)


def test_another_hello_of_the_same_process_is_no_restart() -> None:
    world = World()
    world.hello(FIRST)
    world.hello(FIRST)

    assert world.new_lives == []


def test_a_second_process_with_the_id_of_a_live_one_is_refused() -> None:
    world = World()
    world.hello(FIRST)
    world.peers["b"].is_connected = True
    world.peers.heard("b", FIRST)

    assert world.hello(SECOND) == "duplicate_id"
    assert world.peers.heard("b", FIRST)
    assert world.reports == [{"peer": "b", "reason": "duplicate_id"}]
    assert world.peers.refused == 1


def test_a_silent_process_can_be_replaced() -> None:
    world = World()
    world.hello(FIRST)
    world.peers["b"].is_connected = True
    world.peers.heard("b", FIRST)
    world.now_s += LIVE_S

    assert world.hello(SECOND) is None


def test_a_disconnected_process_can_be_replaced_at_once() -> None:
    world = World()
    world.hello(FIRST)
    world.peers.heard("b", FIRST)

    assert world.hello(SECOND) is None


def test_a_refused_hello_does_not_replace_the_former_one() -> None:
    world = World()
    world.hello(FIRST)

    assert world.hello(SECOND, cluster_id="c2") == "other_cluster"
    assert world.peers.judge(ME, 1, "b", b"garbage") == "bad_hello"
    assert world.peers.heard("b", FIRST)
    assert world.peers.refused == 2


def test_a_peers_refusal_is_known_until_it_accepts_us() -> None:
    world = World()
    for _ in range(3):
        world.peers.refused_by("b", "other_cluster")
    assert world.peers.refusals() == {"b": "other_cluster"}
    assert len(world.reports) == 1
    world.peers.let_in("b")

    assert world.peers.refusals() == {}


def test_the_schemas_of_members_are_known() -> None:
    world = World()
    world.hello(FIRST)
    world.peers["b"].is_connected = True
    missing = world.peers.missing()
    world.peers["c"].is_connected, world.peers["c"].schema = True, 7

    assert (missing, world.peers.missing()) == (["c"], [])
    assert world.peers.schemas() == {"b": 2, "c": 7}


def test_the_status_lists_each_member() -> None:
    world = World()
    world.hello(FIRST)
    world.peers.heard("b", FIRST)
    world.peers["b"].is_connected = True
    world.peers["b"].applied_index = 9
    world.now_s += 0.5
    b, c = world.peers.status()

    assert (b.node_id, b.advertise, b.connected) == ("b", "http://b:1", True)
    assert (b.applied_index, b.contact_age_s) == (9, 0.5)
    assert (c.advertise, c.connected) == ("", False)
    assert (c.applied_index, c.contact_age_s) == (None, None)
    assert world.peers.connected() == frozenset({"b"})


def test_refusals_are_logged_again_after_a_flood_of_different_ones():
    world = World()
    for number in range(MAX_REPORTED + 1):
        world.peers.report_refusal("refused", f"stranger-{number}", "unknown")
    assert len(world.reports) == MAX_REPORTED

    world.now_s += REPORT_EVERY_S
    world.peers.report_refusal("refused", "b", "another cluster")
    assert world.reports[-1]["peer"] == "b"
