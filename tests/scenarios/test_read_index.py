"""A read without an entry in the log needs the leader's index, and a majority in its
term. A leads at first.
"""

import msgspec
import pytest

from cluster.members import Members
from cluster.raft import wire
from tests.scenarios.support_stage import Stage


async def led_by_a(names: str) -> Stage:
    stage = await Stage.open(names)
    stage.elect("a", *names[1:])
    stage.run(12)
    assert all(actor.node.leader_contact.caught_up for actor in stage.actors.values())
    stage.clear()
    return stage


@pytest.mark.parametrize("names", ["abc", "abcde"])
@pytest.mark.parametrize("reader", "ab")
async def test_one_round_trip_gives_the_commit_index(names: str, reader: str) -> None:
    stage = await led_by_a(names)
    last = stage["a"].last

    asking = stage[reader].node.read_index.begin()
    stage.ask(reader, *names.replace(reader, ""))

    assert asking.result() == stage["a"].commit == stage["a"].last == last


@pytest.mark.parametrize("reader", "ab")
async def test_a_deposed_leader_and_its_follower_get_no_index(reader: str) -> None:
    stage = await led_by_a("abcde")
    stage.elect("c", "d", "e")
    written = stage["c"].propose(b"new")
    for _ in range(4):
        stage.tick("c")
        stage.ask("c", "d", "e")
    stage.clear()
    assert written.acknowledged()
    assert stage["a"].leads

    asking = stage[reader].node.read_index.begin()
    for other in "abcde".replace(reader, ""):
        for source, target in ((reader, other), (other, reader)):
            queue = stage.wires.queues[source, target]
            while queue:  # Without a turn, in which A would notice its loss.
                stage[target].receive(source, queue.popleft())

    assert not asking.done()


async def test_a_new_leader_names_no_index_before_its_first_commit() -> None:
    stage = await led_by_a("abc")
    stage.elect("b", "c")
    assert stage["b"].leads
    assert stage["b"].core.applied_term < stage["b"].term

    assert stage["b"].node.read_index.begin() is None


async def test_no_round_begins_while_the_members_change() -> None:
    stage = await led_by_a("abc")
    stage["a"].change(Members(stage["a"].member_list.epoch + 1, ("a", "b")))
    stage.tick("a")

    assert stage["a"].node.read_index.begin() is None


async def test_an_answer_with_other_members_or_to_another_round_counts_nothing() -> (
    None
):
    stage = await led_by_a("abc")
    own = stage["b"].node.read_index
    asking = own.begin()
    stage.deliver("b", "a")
    (answer,) = (one for one in stage.peek("a", "b") if type(one) is wire.ReadAnswer)

    for field in ("epoch", "number"):
        other = {field: getattr(answer, field) + 1}
        own.on_answer("a", msgspec.structs.replace(answer, **other))
    assert not asking.done()

    own.on_answer("a", answer)
    assert asking.done()


async def test_a_replica_that_has_not_caught_up_neither_asks_nor_answers() -> None:
    stage = await led_by_a("abc")
    stage["b"].node.leader_contact.caught_up = False

    stage["b"].node.read_index.on_query("a", wire.ReadQuery(1))

    assert stage.peek("b", "a") == []
    assert stage["b"].node.read_index.begin() is None


async def test_an_older_version_is_not_asked() -> None:
    stage = await led_by_a("abc")
    leader = stage["b"].node.peers["a"]
    leader.hello = msgspec.structs.replace(leader.hello, knows_read_query=False)

    assert stage["b"].node.read_index.begin() is None
    assert stage.peek("b", "a") == []
