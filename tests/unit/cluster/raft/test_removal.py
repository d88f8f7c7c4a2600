"""A replica that was removed says so at once, and stops when its clients have left."""

from cluster.raft.removal import STOPS_AFTER_S
from tests.scenarios.support_stage import Stage


async def removed(stage: Stage) -> None:
    """Let A lead B and C, and remove C; then a peer tells C."""
    stage.elect("a", "b", "c")
    stage.run()
    stage["a"].change(stage["a"].member_list.remove("c"))
    stage.run(among="ab")
    stage.isolate("c")
    c = stage["c"].node.gateway
    verdict = stage["b"].node.gateway.on_hello("c", c.hello())
    assert verdict == "removed"
    c.on_refused("b", verdict)


async def test_it_stops_once_its_clients_had_time_to_leave() -> None:
    stage = await Stage.open("abc")
    await removed(stage)
    removal = stage["c"].node.removal
    assert removal.is_removed
    removal.check(stage.clock.now_s())
    assert stage["c"].retired == []
    for _ in range(2):
        stage.clock.advance(STOPS_AFTER_S)
        removal.check(stage.clock.now_s())

    (reason,) = stage["c"].retired
    assert "`registry member add c`" in reason


async def test_it_goes_on_if_it_was_added_again() -> None:
    stage = await Stage.open("abc")
    await removed(stage)
    stage["a"].change(stage["a"].member_list.add("c"))
    stage.run(among="ab")
    assert stage.link("a", "c") == [None, None]
    stage.run(among="ac")
    removal = stage["c"].node.removal
    assert not removal.is_removed
    stage.clock.advance(2 * STOPS_AFTER_S)
    removal.check(stage.clock.now_s())

    assert stage["c"].retired == []


async def test_it_does_not_stop_while_it_still_lacks_the_log() -> None:
    """Its own log says that it was removed until it has the newer entries."""
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage.run()
    stage["a"].log_worker.eager = False  # So that C learns of it before A forgets C.
    stage["a"].change(stage["a"].member_list.remove("c"))
    for _ in range(4):
        stage.tick("a")
        stage.ask("a", "b", "c")
    stage["a"].log_worker.eager = True
    c = stage["c"]
    assert c.node.identity.members == ("a", "b")
    stage.isolate("c")
    stage["a"].change(stage["a"].member_list.add("c"))
    stage["a"].propose(b"x")
    stage.run(among="ab")
    assert stage.link("a", "c") == [None, None]
    for _ in range(4):
        stage.clock.advance(STOPS_AFTER_S / 2)
        stage.tick("a").sync()
        stage.drop("c", "a")  # So A does not learn where the log of C ends.
        assert stage.deliver("a", "c")
        c.node.removal.check(stage.clock.now_s())
    assert c.machine.commands == []
    assert c.retired == []
    stage.run()

    assert c.machine.commands == [b"x"]
    assert not c.node.removal.is_removed


async def test_a_replica_that_leads_a_majority_was_not_removed() -> None:
    """The peer that says so lags behind."""
    stage = await Stage.open("abc")
    stage.elect("a", "b", "c")
    stage.run()
    stage["a"].node.removal.notified()
    was_removed = stage["a"].node.removal.is_removed
    stage.run()

    assert was_removed
    assert not stage["a"].node.removal.is_removed
