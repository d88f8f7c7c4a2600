"""What a replica knows of an upgrade that others may have finalized. A leads."""

from dataclasses import replace

from cluster.describe import describe
from cluster.ledger import Batch, encode_batch
from tests.scenarios.support_actor import Attempt
from tests.scenarios.support_stage import Stage


async def upgraded() -> Stage:
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage.run()
    for actor in stage.actors.values():
        actor.node.config = replace(actor.node.config, schema=2)
    return stage


async def test_only_an_unapplied_agreement_may_raise_the_schema() -> None:
    stage = await upgraded()
    agreement = encode_batch(Batch(1, "a", b"a0000000", 99, [], raise_to=2))

    for payload, may_rise in ((stage["a"].batch(b"x"), False), (agreement, True)):
        stage["a"].submit(Attempt(b"", payload))
        stage.tick("a")

        view = describe(stage["a"].node, stopping=False)
        assert view.last_index > view.applied_index
        assert view.may_schema_rise is may_rise


async def test_a_member_counts_as_silent_while_its_link_is_still_open() -> None:
    stage = await upgraded()
    stage.clock.advance(0.2)
    stage.run(2, among="ab")

    assert stage["a"].node.peers.missing() == []
    assert stage["a"].node.peers.silent_for(0.2) == ["c"]
