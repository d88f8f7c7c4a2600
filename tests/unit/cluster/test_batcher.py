"""The batcher gathers waiting commands, and proposes each batch until its outcome is
known.
"""

import asyncio
from collections.abc import Callable
from dataclasses import replace

import msgspec
import pytest

from cluster.batcher import (
    AttemptOutcome,
    Batcher,
    BatchInFlight,
    CommandQueue,
    OnOutcome,
    Waiter,
)
from cluster.config import Limits, Timing
from cluster.errors import NoLeader, OutcomeUnknown, Overloaded, Stopping, TooLarge
from cluster.ledger import Batch, BatchResult
from tests.support.simulation.virtual import virtually

INCARNATION = b"12345678"


class Submissions:
    """Every attempt, in order."""

    def __init__(self, limits: Limits | None = None) -> None:
        self.schema = 3
        self.payloads: list[bytes] = []
        self.answers: list[OnOutcome] = []
        self.forgotten: list[int] = []
        self.batcher = Batcher(
            "a",
            INCARNATION,
            self.submit,
            timing=Timing(),
            limits=limits or Limits(),
            schema=lambda: self.schema,
            may_be_large=lambda command, schema: command[:1] == b"L" and schema >= 4,
        )

    def submit(self, payload: bytes, answer: OnOutcome) -> Callable[[], None]:
        """Note an attempt."""
        number = len(self.payloads)
        self.payloads.append(payload)
        self.answers.append(answer)
        return lambda: self.forgotten.append(number)

    def batch(self, attempt: int = -1) -> Batch:
        """Return what an attempt proposed."""
        return msgspec.msgpack.decode(self.payloads[attempt], type=Batch)

    def done(self, index: int, attempt: int = -1) -> None:
        """Answer an attempt: applied at ``index``, each command by itself."""
        outcomes = [b"did " + command for command in self.batch(attempt).commands]
        self.answers[attempt](AttemptOutcome.DONE, BatchResult(index, outcomes))

    def say(self, verdict: AttemptOutcome, attempt: int = -1) -> None:
        """Answer an attempt otherwise."""
        self.answers[attempt](verdict, None)


async def turns(count: int = 3) -> None:
    """Let a few turns of the loop pass, and no time."""
    for _ in range(count):
        await asyncio.sleep(0)


async def pass_s(seconds: float) -> None:
    """Let virtual time pass."""
    await asyncio.sleep(seconds)


def now_s() -> float:
    """Return the loop's time."""
    return asyncio.get_running_loop().time()


ENOUGH = Limits()


async def waiter(command: bytes | None, deadline_s: float = 1.0) -> Waiter:
    """Return a waiting caller."""
    commands, future = [command] if command else [], asyncio.Future()
    return Waiter(commands, len(command or b""), future, deadline_s)


async def test_commands_that_were_put_back_come_first() -> None:
    queue = CommandQueue(ENOUGH)
    for command in (b"1", b"2"):
        queue.admit(await waiter(command))
    taken, _ = queue.take()
    queue.admit(await waiter(b"3"))
    queue.put_back(taken)
    _, commands = queue.take()

    assert commands == [b"1", b"2", b"3"]


async def test_each_way_out_of_the_queue_frees_its_bytes() -> None:
    queue = CommandQueue(replace(ENOUGH, waiting_bytes=10))
    for _ in range(3):
        taken = await waiter(b"1234")
        queue.admit(taken)
        queue.put_back(queue.take()[0])
        cancelled = await waiter(b"567")
        queue.admit(cancelled)
        cancelled.future.cancel()
        expired = await waiter(b"890", deadline_s=0.5)
        queue.admit(expired)
        with pytest.raises(Overloaded):
            queue.admit(await waiter(b"x"))
        assert queue.expire(0.7, NoLeader("late")) == (1, 1.0)
        queue.take()
        assert isinstance(expired.future.exception(), NoLeader)

    queue.admit(await waiter(b"x" * 10))


async def test_a_first_command_fits_whatever_its_size() -> None:
    queue = CommandQueue(replace(ENOUGH, entry_bytes=2))
    queue.admit(await waiter(b"large"))
    queue.admit(await waiter(b"next"))

    assert queue.take()[1] == [b"large"]
    assert queue.take()[1] == [b"next"]


async def test_a_barrier_never_expires_as_unknown() -> None:
    barrier, command = await waiter(None), await waiter(b"x")
    flight = BatchInFlight(b"", [barrier, command])
    assert flight.expire(2.0, NoLeader("late"))[0] == 2

    assert isinstance(barrier.future.exception(), NoLeader)
    assert isinstance(command.future.exception(), OutcomeUnknown)


async def test_an_answered_command_does_not_expire() -> None:
    answered = await waiter(b"x")
    answered.future.cancel()

    assert not answered.expire(2.0, NoLeader("late"))


@virtually
async def test_a_refused_batch_is_dissolved_and_proposed_again() -> None:
    """It was never in the log, so others may join it, under a number of its own; it
    waits a moment, for an election takes one.
    """
    to = Submissions()
    future = to.batcher.propose(b"x", 1.0)
    await turns()
    to.say(AttemptOutcome.REFUSED)
    to.batcher.propose(b"y", 1.0)
    await turns()
    assert len(to.payloads) == 1
    await pass_s(0.02)

    assert to.batch().commands == [b"x", b"y"]
    assert to.batch().number == 2
    to.done(5)
    assert (await future).index == 5


@virtually
async def test_a_refused_callers_command_is_never_in_the_log() -> None:
    to = Submissions()
    early = to.batcher.propose(b"early", 0.05)
    late = to.batcher.propose(b"late", 1.0)
    await turns()
    while not early.done():
        to.say(AttemptOutcome.REFUSED)
        await pass_s(0.011)
    with pytest.raises(NoLeader, match="until the deadline"):
        await early
    to.say(AttemptOutcome.REFUSED)
    await pass_s(0.02)

    assert to.batch().commands == [b"late"]
    to.done(3)
    assert (await late).outcome == b"did late"


@virtually
async def test_a_command_under_way_at_its_deadline_is_unknown() -> None:
    to = Submissions()
    future = to.batcher.propose(b"x", 0.2)
    await pass_s(0.3)

    with pytest.raises(OutcomeUnknown):
        await future


@virtually
async def test_a_deadline_is_kept_within_one_sweep() -> None:
    to = Submissions()
    future = to.batcher.propose(b"x", 0.2)
    with pytest.raises(OutcomeUnknown):
        await future

    assert 0.2 <= now_s() < 0.23


@virtually
async def test_an_unknown_batch_is_proposed_again_as_it_was() -> None:
    to = Submissions()
    future = to.batcher.propose(b"x", 1.0)
    await turns()
    to.say(AttemptOutcome.UNKNOWN)
    to.batcher.propose(b"y", 1.0)
    await pass_s(0.02)

    assert to.payloads[1] == to.payloads[0]
    to.done(4)
    assert (await future).index == 4


@virtually
async def test_a_refusal_after_an_unknown_attempt_proves_nothing() -> None:
    to = Submissions()
    future = to.batcher.propose(b"x", 0.2)
    await turns()
    to.say(AttemptOutcome.UNKNOWN)
    for _ in range(8):
        await pass_s(0.02)
        to.say(AttemptOutcome.REFUSED)
    assert set(to.payloads) == {to.payloads[0]}
    await pass_s(0.1)

    with pytest.raises(OutcomeUnknown):
        await future


@virtually
async def test_an_attempt_without_answer_is_repeated() -> None:
    to = Submissions()
    future = to.batcher.propose(b"x", 5.0)
    await pass_s(1.1)

    assert to.payloads == [to.payloads[0]] * 2
    to.done(4)
    assert (await future).index == 4
    assert to.forgotten == [0]


@virtually
async def test_a_slow_attempt_that_is_applied_answers_the_callers() -> None:
    to = Submissions()
    future = to.batcher.propose(b"x", 5.0)
    await pass_s(2.1)
    to.answers[0](AttemptOutcome.DONE, BatchResult(4, [b""]))

    assert (await future).index == 4
    assert sorted(to.forgotten) == [1, 2]


@virtually
async def test_a_late_answer_of_an_earlier_attempt_is_ignored() -> None:
    to = Submissions()
    future = to.batcher.propose(b"x", 5.0)
    await pass_s(1.1)
    to.say(AttemptOutcome.REFUSED, 0)
    await pass_s(0.1)

    assert len(to.payloads) == 2
    assert not future.done()


@virtually
async def test_a_change_of_leader_repeats_the_attempt_at_once() -> None:
    to = Submissions()
    to.batcher.propose(b"x", 5.0)
    await turns()
    to.batcher.leader_changed()
    await turns()

    assert to.payloads == [to.payloads[0]] * 2


@virtually
async def test_a_change_of_leader_ends_the_pause_after_a_refusal() -> None:
    to = Submissions()
    to.batcher.propose(b"x", 5.0)
    await turns()
    to.say(AttemptOutcome.REFUSED)
    to.batcher.leader_changed()
    await turns()

    assert len(to.payloads) == 2


@virtually
async def test_a_barrier_at_its_deadline_is_never_unknown() -> None:
    to = Submissions()
    barrier = to.batcher.barrier(0.2)
    await pass_s(0.3)

    with pytest.raises(NoLeader):
        await barrier


@virtually
async def test_a_full_queue_of_the_leader_is_overload() -> None:
    to = Submissions()
    future = to.batcher.propose(b"x", 5.0)
    await turns()
    to.say(AttemptOutcome.OVERLOADED)

    with pytest.raises(Overloaded, match="leader's queue"):
        await future


@virtually
async def test_a_batch_without_waiting_callers_does_not_delay_the_next() -> None:
    to = Submissions()
    given_up = to.batcher.propose(b"x", 0.1)
    await turns()
    to.batcher.propose(b"y", 5.0)
    await pass_s(0.2)

    assert isinstance(given_up.exception(), OutcomeUnknown)
    assert to.batch().commands == [b"y"]
    assert to.batch().number == 2


@virtually
async def test_abandoning_answers_all_callers() -> None:
    to = Submissions(replace(Limits(), entry_commands=1))
    under_way = to.batcher.propose(b"x", 60.0)
    waiting = to.batcher.propose(b"y", 60.0)
    await turns()
    to.batcher.close()
    to.batcher.abandon(Stopping("it ends"))

    assert isinstance(under_way.exception(), OutcomeUnknown)
    assert isinstance(waiting.exception(), Stopping)
    assert to.batcher.is_idle


@virtually
async def test_an_answer_to_cancelled_callers_is_harmless() -> None:
    to = Submissions()
    gone = to.batcher.propose(b"gone", 1.0)
    there = to.batcher.propose(b"there", 1.0)
    await turns()
    gone.cancel()
    to.done(2)

    assert (await there).outcome == b"did there"


@virtually
async def test_waiting_commands_form_one_batch() -> None:
    to = Submissions()
    for command in (b"x", b"y", b"z"):
        to.batcher.propose(command, 1.0)
    await turns()

    assert len(to.payloads) == 1
    batch = to.batch()
    assert (batch.replica, batch.incarnation, batch.number) == ("a", INCARNATION, 1)
    assert batch.commands == [b"x", b"y", b"z"]
    assert batch.schema == 3


@virtually
async def test_each_caller_gets_its_own_position_and_outcome() -> None:
    to = Submissions()
    futures = [to.batcher.propose(command, 1.0) for command in (b"x", b"y")]
    await turns()
    to.done(7)
    answers = [await future for future in futures]

    assert [answer.outcome for answer in answers] == [b"did x", b"did y"]
    assert [answer.position for answer in answers] == [7 * 256, 7 * 256 + 1]
    assert {answer.index for answer in answers} == {7}


@virtually
async def test_one_batch_is_under_way_at_a_time() -> None:
    to = Submissions()
    to.batcher.propose(b"x", 1.0)
    await turns()
    to.batcher.propose(b"y", 1.0)
    to.batcher.propose(b"z", 1.0)
    await turns()
    assert len(to.payloads) == 1
    to.done(2)
    await turns()

    assert to.batch().commands == [b"y", b"z"]
    assert to.batch().number == 2


@virtually
async def test_clients_that_were_just_answered_can_join_the_next_batch() -> None:
    to = Submissions()
    first = to.batcher.propose(b"x", 1.0)
    await turns()
    to.batcher.propose(b"waiting", 1.0)

    async def client() -> None:
        await first
        to.batcher.propose(b"again", 1.0)

    task = asyncio.get_running_loop().create_task(client())
    await turns()
    to.done(2)
    assert len(to.payloads) == 1
    await turns()
    await task

    assert to.batch().commands == [b"waiting", b"again"]


@virtually
async def test_a_batch_holds_so_many_commands_and_bytes() -> None:
    limits = replace(Limits(), entry_commands=3, entry_bytes=10)
    to = Submissions(limits)
    for command in (b"1", b"2", b"3", b"4", b"long-ish", b"longer"):
        to.batcher.propose(command, 1.0)
    await turns()
    taken = [to.batch().commands]
    for index in (2, 3):
        to.done(index)
        await turns()
        taken.append(to.batch().commands)

    assert taken == [[b"1", b"2", b"3"], [b"4", b"long-ish"], [b"longer"]]


@virtually
async def test_a_barrier_needs_no_place_in_the_entry() -> None:
    to = Submissions()
    barriers = [to.batcher.barrier(1.0) for _ in range(1000)]
    await turns()
    to.done(9)

    assert to.batch().commands == []
    assert {(await barrier).index for barrier in barriers} == {9}


@virtually
async def test_too_large_a_command_is_refused_at_once() -> None:
    to = Submissions(replace(Limits(), command_bytes=10))

    with pytest.raises(TooLarge, match="11 bytes are more than 10"):
        to.batcher.propose(b"x" * 11, 1.0)
    assert to.batcher.is_idle


@virtually
async def test_only_single_commands_of_the_right_kind_and_schema_may_be_large() -> None:
    to = Submissions(Limits(command_bytes=10, entry_bytes=15, large_command_bytes=20))

    with pytest.raises(TooLarge, match="more than 10"):
        to.batcher.propose(b"L" * 20, 1.0)
    to.schema = 4
    for commands in ([b"x" * 11], [b"L" * 21], [b"L" * 6, b"L" * 6]):
        with pytest.raises(TooLarge):
            to.batcher.propose_all(commands, 1.0, tuple)
    for command in (b"L" * 20, b"x"):
        to.batcher.propose(command, 1.0)
    await asyncio.sleep(0)

    assert to.batch().commands == [b"L" * 20]


@virtually
async def test_too_many_waiting_commands_are_refused_at_once() -> None:
    to = Submissions(replace(Limits(), waiting_commands=2))
    to.batcher.propose(b"x", 1.0)
    to.batcher.barrier(1.0)

    with pytest.raises(Overloaded, match="2 commands are waiting already"):
        to.batcher.propose(b"y", 1.0)
    with pytest.raises(Overloaded):
        to.batcher.barrier(1.0)


@virtually
async def test_too_many_waiting_bytes_are_refused_at_once() -> None:
    to = Submissions(replace(Limits(), waiting_bytes=10))
    to.batcher.propose(b"x" * 8, 1.0)
    with pytest.raises(Overloaded):
        to.batcher.propose(b"y" * 3, 1.0)
    await turns()

    to.batcher.propose(b"y" * 10, 1.0)


@virtually
async def test_a_command_of_a_cancelled_caller_is_not_proposed() -> None:
    to = Submissions()
    gone = to.batcher.propose(b"gone", 1.0)
    to.batcher.propose(b"there", 1.0)
    gone.cancel()
    await turns()

    assert to.batch().commands == [b"there"]


@virtually
async def test_nothing_is_proposed_while_paused() -> None:
    to = Submissions()
    to.batcher.pause()
    future = to.batcher.propose(b"x", 1.0)
    await turns()
    assert to.payloads == []
    to.batcher.resume()
    await turns()
    to.done(2)

    assert (await future).index == 2


@virtually
async def test_a_closed_batcher_finishes_what_is_under_way() -> None:
    to = Submissions()
    future = to.batcher.propose(b"x", 1.0)
    await turns()
    to.batcher.close()
    with pytest.raises(Stopping):
        to.batcher.propose(b"y", 1.0)
    to.done(2)

    assert (await future).index == 2
    assert to.batcher.is_idle


@virtually
async def test_a_batch_without_commands_can_raise_the_schema() -> None:
    to = Submissions()
    to.batcher.raise_schema(4)
    await turns()
    assert (to.batch().raise_to, to.batch().commands) == (4, [])
    to.schema = 4
    to.done(2)
    await turns()

    assert to.batcher.is_idle
    assert len(to.payloads) == 1


@virtually
async def test_an_agreement_that_holds_is_not_raised_again() -> None:
    to = Submissions()
    to.batcher.raise_schema(3)
    await turns()
    assert to.payloads == []
    to.batcher.propose(b"x", 1.0)
    await turns()

    assert to.batch().raise_to == 0


@virtually
async def test_after_a_large_batch_the_next_waits_for_the_answered_clients() -> None:
    to = Submissions()
    to.batcher.propose(b"a" * 400, 1.0)
    await turns()
    to.batcher.propose(b"b" * 400, 1.0)
    to.done(2)
    await turns()
    assert len(to.payloads) == 1
    to.batcher.propose(b"c" * 400, 1.0)
    await turns()

    assert to.batch().commands == [b"b" * 400, b"c" * 400]


@virtually
async def test_a_batch_waits_at_most_a_moment_for_more_commands() -> None:
    to = Submissions()
    to.batcher.propose(b"a" * 400, 1.0)
    await pass_s(0.04)
    to.batcher.propose(b"b" * 400, 1.0)
    to.done(2)
    await pass_s(0.009)
    assert len(to.payloads) == 1
    await pass_s(0.002)

    assert to.batch().commands == [b"b" * 400]


@virtually
async def test_an_election_does_not_lengthen_the_wait_for_more_commands() -> None:
    to = Submissions()
    to.batcher.propose(b"a" * 400, 9.0)
    await pass_s(0.9)
    to.batcher.propose(b"b" * 400, 9.0)
    to.done(2)
    await pass_s(0.011)

    assert to.batch().commands == [b"b" * 400]


@virtually
async def test_a_single_client_does_not_wait() -> None:
    to = Submissions()
    for number in range(1, 4):
        to.batcher.propose(b"a" * 1000, 1.0)
        await turns()
        assert len(to.payloads) == number
        to.done(number)


@virtually
async def test_a_group_goes_into_one_entry_without_what_was_withdrawn() -> None:
    log = Submissions(replace(ENOUGH, entry_commands=4))
    left: set[int] = set()
    single = log.batcher.propose(b"single", 5.0)
    group = log.batcher.propose_all([b"a", b"b", b"c"], 5.0, lambda: left)
    later = log.batcher.propose_all([b"d", b"e"], 5.0, tuple)
    assert log.batcher.waiting == 6
    left.add(1)
    await turns()
    assert log.batch().commands == [b"single", b"a", b"c"]
    left.add(2)  # Too late: it is proposed.
    log.done(7)
    await turns()
    log.done(8)

    assert (await single).outcome == b"did single"
    assert (await group).position == 7 * 256 + 1
    assert (await group).outcome == [b"did a", b"", b"did c"]
    assert (await later).outcome == [b"did d", b"did e"]


@virtually
async def test_commands_can_be_withdrawn_for_as_long_as_there_is_no_leader() -> None:
    log = Submissions()
    left: set[int] = set()
    group = log.batcher.propose_all([b"a", b"b"], 5.0, lambda: left)
    await turns()
    left |= {0, 1}
    log.say(AttemptOutcome.REFUSED)

    assert (await group).outcome == [b"", b""]
    assert len(log.payloads) == 1
    assert log.batcher.is_idle


@virtually
async def test_the_limits_count_each_command_of_a_group() -> None:
    log = Submissions(replace(ENOUGH, waiting_commands=3, command_bytes=4))
    log.batcher.propose_all([b"a", b"b"], 5.0, tuple).cancel()

    with pytest.raises(Overloaded, match="2 commands are waiting"):
        log.batcher.propose_all([b"c", b"d"], 5.0, tuple)
    with pytest.raises(TooLarge):
        log.batcher.propose_all([b"ccc", b"dd"], 5.0, tuple)


@virtually
async def test_refusing_the_waiting_callers_spares_the_batch_in_flight() -> None:
    to = Submissions(replace(Limits(), entry_commands=1))
    under_way = to.batcher.propose(b"x", 60.0)
    waiting = to.batcher.propose(b"y", 60.0)
    await turns()
    to.batcher.refuse_waiting(Stopping("it ends"))
    to.done(7)
    await pass_s(1.0)

    assert (await under_way).outcome == b"did x"
    assert isinstance(waiting.exception(), Stopping)
    assert len(to.payloads) == 1
