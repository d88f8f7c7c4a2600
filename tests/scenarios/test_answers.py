"""An exception in the callback of a proposal never leads to an entry applied twice.

The library answers before it moves its index. After an exception in the callback, that
replica alone applies the entry again.
"""

from cluster.batcher import AttemptOutcome
from cluster.ledger import BatchResult
from cluster.raft.core import RaftCore
from tests.scenarios.support_actor import Attempt, HandNode
from tests.scenarios.support_stage import Stage


class AnswersFirst(RaftCore):
    """As released: the index moves after the answers."""

    def apply_committed(self) -> None:
        before = self.applied_index
        try:
            super().apply_committed()
        except LookupError:
            self.applied_index = before
            raise


class GoesOn(HandNode):
    """As released: what a tick raises is logged, and the next tick tries again."""

    def turn(self) -> None:
        """Take a turn, whatever it raises."""
        self.writer.write()
        try:
            self._tick()
        except LookupError:
            self.reported = True
        self.writer.write()


class Breaking(Attempt):
    """A proposal with a callback that raises."""

    def answer(self, verdict: AttemptOutcome, result: BatchResult | None) -> None:
        """Take the answer, then raise."""
        super().answer(verdict, result)
        raise LookupError("the listener's mistake")


async def _play(*lacking: type) -> Stage:
    stage = await Stage.open("abc", lacking=lacking)
    stage.elect("a", "b", "c")
    stage.run()
    stage["a"].submit(Breaking(b"x", stage["a"].batch(b"x")))
    stage.run()
    return stage


async def test_a_callback_that_raises_ends_the_replica_and_keeps_the_state() -> None:
    stage = await _play()
    assert "listener's mistake" in stage["a"].died
    assert stage["a"].machine.commands == [b"x"]
    await stage.restart("a")
    stage.step_down("b")
    stage.elect("b", "a", "c")
    stage.run()

    assert all(state == [b"x"] for state in stage.states().values())


async def test_answering_before_the_index_moves_applies_an_entry_twice() -> None:
    """The defect: this replica's index goes back behind what its state contains; only
    the numbers of batches keep the state itself from doubling.
    """
    stage = await _play(AnswersFirst, GoesOn)

    assert stage["a"].listener.applied_indexes.count(3) == 2
    assert stage["b"].listener.applied_indexes.count(3) == 1
    assert stage["a"].node.ledger.duplicates == 1
