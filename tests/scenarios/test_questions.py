"""A member asks all members. No test here elects a leader."""

import asyncio

import msgspec
import pytest

from cluster.raft import wire
from cluster.raft.questions import MAX_ANSWERING, MAX_ASKING
from tests.scenarios.support_stage import Stage

ALL = {"a": b"HI", "b": b"HI", "c": b"HI"}


async def shout(body: bytes) -> bytes:
    return body.upper()


async def fail(body: bytes) -> bytes:
    raise KeyError(body)


async def say_too_much(_: bytes) -> bytes:
    return bytes(wire.MAX_BODY_BYTES + 1)


async def answering() -> Stage:
    stage = await Stage.open("abc")
    for name in "abc":
        stage[name].node.questions.handlers = {"topic": shout}
    stage.clear()
    return stage


def ask(stage: Stage, body: bytes = b"hi", within_s: float = 60) -> asyncio.Task:
    deadline_s = asyncio.get_running_loop().time() + within_s
    questions = stage["a"].node.questions

    async def ask_all():
        asking = (questions.ask(name, "topic", body, deadline_s) for name in "abc")
        return dict(zip("abc", await asyncio.gather(*asking), strict=True))

    return asyncio.create_task(ask_all())


async def exchange(stage: Stage) -> None:
    for link in ("ab", "ac", "ba", "ca"):
        await stage.breathe()
        stage.deliver(*link)


def make_older(stage: Stage, name: str, *, seen_by: str) -> None:
    peer = stage[seen_by].node.peers[name]
    peer.hello = msgspec.structs.replace(peer.hello, knows_questions=False)


async def test_questions_take_turns_and_each_gets_its_own_answers() -> None:
    stage = await answering()
    bodies = [b"%d" % number for number in range(2 * MAX_ASKING)]
    asking = [ask(stage, body) for body in bodies]
    await stage.breathe()
    assert len(stage.peek("a", "b")) == MAX_ASKING

    await exchange(stage)
    await exchange(stage)

    assert await asyncio.gather(*asking) == [dict.fromkeys("abc", b) for b in bodies]


@pytest.mark.parametrize("handlers", [{}, {"topic": fail}, {"topic": say_too_much}])
@pytest.mark.parametrize("name", "ab")
async def test_a_handler_that_fails_costs_only_its_answer(name, handlers) -> None:
    stage = await answering()
    stage[name].node.questions.handlers = handlers

    asking = ask(stage)
    await exchange(stage)

    assert await asking == ALL | {name: None}


async def test_older_and_disconnected_members_are_not_waited_for() -> None:
    stage = await answering()
    make_older(stage, "b", seen_by="a")
    stage.cut("a", "c")

    assert await ask(stage) == ALL | {"b": None, "c": None}
    assert stage.peek("a", "b") == []


async def test_a_member_that_was_rolled_back_meanwhile_gets_no_answer() -> None:
    stage = await answering()
    stage["b"].node.questions.on_question("a", wire.Question(1, "topic", b""))
    make_older(stage, "a", seen_by="b")
    await stage.breathe()

    assert stage.peek("b", "a") == []


async def test_a_late_answer_is_not_taken_for_the_next() -> None:
    stage = await answering()
    assert (await ask(stage, b"old", within_s=0))["b"] is None

    asking = ask(stage)
    await exchange(stage)

    assert await asking == ALL


async def test_too_many_or_too_large_questions_are_not_handled() -> None:
    stage = await answering()
    for number in range(MAX_ANSWERING + 1):
        stage["b"].node.questions.on_question("a", wire.Question(number, "topic", b""))
    await stage.breathe()

    assert len(stage.peek("b", "a")) == MAX_ANSWERING
    with pytest.raises(ValueError, match="at most"):
        await ask(stage, bytes(wire.MAX_BODY_BYTES + 1))
