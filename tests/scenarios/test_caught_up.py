"""Terms decide whether a replica has caught up, not the present leader.

B is far behind, and proposes. The missing entries, the commit of its write, and C's
request for a vote arrive before B's next turn. In that turn it applies and answers,
while there is no leader.
"""

from dataclasses import replace

from cluster.raft import wire
from cluster.raft.leader_contact import LeaderContact
from tests.scenarios.support_actor import Attempt
from tests.scenarios.support_stage import PATIENT, Stage


class ByWhoLeads(LeaderContact):
    """Without the repair: the applied entry must be of the present leader."""

    def _has_leaders_log(self) -> bool:
        core = self._core
        return (
            core.leader is not None
            and core.applied_term == core.term
            and super()._has_leaders_log()
        )


async def _play(*lacking: type, near_s: float = 200.0) -> tuple[Stage, Attempt]:
    """Return the stage right after the turn in which B answered."""
    timing = replace(PATIENT, near_s=near_s)  # The script takes a minute.
    stage = await Stage.open("abc", lacking=lacking, timing=timing)
    stage.isolate("b")
    stage.elect("a", "c")
    stage["a"].propose(b"x")
    stage.run(among="ac")
    stage.link("a", "b")
    stage.link("b", "c")
    stage.tick("a")
    stage.clear()  # the entries are lost
    stage.tick("a")
    stage.deliver("a", "b")  # B hears the leader, and that it lacks entries
    attempt = stage["b"].propose(b"y")
    stage.tick("b", 0.0)
    stage.deliver("b", "a")
    stage.run(3, among="ac")
    assert stage["b"].last == 1
    stage.step_down("a")
    stage.elect("c", "a")
    request = wire.RequestVote(stage["c"].term, stage["c"].last - 1, 1)
    stage["c"].node.gateway.put("b", request)  # the request that it sent to all
    appends, requests = (stage.wires.queues[source, "b"] for source in "ac")
    while appends:
        stage["b"].receive("a", appends.popleft())
    stage["b"].receive("c", requests.pop())
    stage["b"].tick()
    return stage, attempt


async def test_a_replica_that_answered_a_write_has_caught_up() -> None:
    stage, attempt = await _play()

    assert attempt.acknowledged()
    assert stage["b"].core.leader is None
    assert stage["b"].node.leader_contact.caught_up


async def test_an_old_proposal_neither_proves_that_nor_is_answered() -> None:
    stage, attempt = await _play(near_s=PATIENT.near_s)

    assert not attempt.acknowledged()
    assert not stage["b"].node.leader_contact.caught_up


async def test_judged_by_the_present_leader_it_has_answered_without_catching_up() -> (
    None
):
    stage, attempt = await _play(ByWhoLeads)

    assert attempt.acknowledged()
    assert stage["b"].machine.commands == [b"x", b"y"]
    assert not stage["b"].node.leader_contact.caught_up
