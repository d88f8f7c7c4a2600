"""Replicas tell each other how they are, and older versions are left alone."""

import msgspec

from cluster.raft import hello, wire
from cluster.raft.peers import CONDITION_COUNTS_S
from cluster.status import Condition
from tests.scenarios.support_stage import Stage

SLOW = Condition("1.2.3", 0.25, ("disk_low",), "digest")


def shown(stage: Stage, name: str, peer: str) -> Condition | None:
    """Return what one replica would show of another."""
    views = {view.node_id: view for view in stage[name].node.peers.status()}
    return views[peer].condition


def keep_alive(stage: Stage, name: str) -> None:
    """Let a replica send what it sends each second."""
    stage.clock.advance(1.0)
    stage[name].node.gateway.tick(stage.clock.now_s())


async def test_a_replica_shows_what_its_peers_said_in_the_last_seconds() -> None:
    stage = await Stage.open("abc")
    stage["b"].condition = SLOW
    assert shown(stage, "a", "b") is None
    keep_alive(stage, "b")
    stage.deliver("b", "a")
    assert shown(stage, "a", "b") == SLOW

    stage.cut("a", "b")
    stage.clock.advance(CONDITION_COUNTS_S)

    assert shown(stage, "a", "b") is None


async def test_a_restarted_replica_has_said_nothing_yet() -> None:
    stage = await Stage.open("abc")
    keep_alive(stage, "b")
    stage.deliver("b", "a")
    assert shown(stage, "a", "b") == Condition()

    await stage.restart("b")

    assert shown(stage, "a", "b") is None


async def test_a_version_that_does_not_know_conditions_gets_none() -> None:
    """A message that a replica does not know would end the link."""
    stage = await Stage.open("abc")
    said = hello.decode(stage["c"].node.gateway.hello())
    assert said is not None
    former = msgspec.structs.replace(said, knows_condition=False)
    assert stage["a"].node.gateway.on_hello("c", hello.encode(former)) is None

    keep_alive(stage, "a")

    kinds = {peer: {type(m) for m in stage.peek("a", peer)} for peer in "bc"}
    assert kinds["b"] - kinds["c"] == {wire.Condition}
    assert wire.KeepAlive in kinds["c"]


async def test_long_conditions_are_cut_to_what_peers_accept() -> None:
    stage = await Stage.open("ab")
    stage["b"].condition = Condition("9" * 500, None, ("x" * 500,) * 500)
    keep_alive(stage, "b")
    stage.deliver("b", "a")

    expected = Condition("9" * wire.MAX_WORD, None, ("x" * wire.MAX_WORD,) * 16)
    assert shown(stage, "a", "b") == expected
