"""Sends the application's questions to other replicas, without a leader or the log.

A question is a request to one replica, as in an RPC. Questions and answers are opaque
bytes, and are never resent. They travel over the same connections as Raft's messages,
so their size and their number are bounded.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from itertools import count

from cluster.ports import Report
from cluster.raft.wire import MAX_BODY_BYTES, Answer, Message, Question

# The most unanswered questions per member and topic. Further questions are queued.
MAX_ASKING = 4
# The most questions from all peers that are handled at once. Further questions get no
# answer.
MAX_ANSWERING = 128
# A handler that has not answered a question within this time is cancelled.
ANSWER_WITHIN_S = 10.0

Handler = Callable[[bytes], Awaitable[bytes]]


class Questions:
    """Sends this replica's questions, and answers those of its peers."""

    def __init__(
        self,
        node_id: str,
        send: Callable[[str, Message], bool],
        *,
        first_number: int,
        report: Report,
    ) -> None:
        """``first_number`` is where the numbers of our questions start.

        It must be random, so that our numbers differ from those before our last
        restart. A late answer to a question from before the restart is then ignored.
        """
        self.handlers: Mapping[str, Handler] = {}
        self._node_id = node_id
        self._send = send
        self._report = report
        self._numbers = count(first_number)
        self._turns: dict[str, dict[str, asyncio.Semaphore]] = defaultdict(
            lambda: defaultdict(lambda: asyncio.Semaphore(MAX_ASKING))
        )
        self._asked: dict[tuple[str, int], asyncio.Future[bytes | None]] = {}
        self._answering: dict[asyncio.Task[None], None] = {}

    async def ask(
        self, peer: str, topic: str, body: bytes, deadline_s: float
    ) -> bytes | None:
        """Ask ``peer`` a question, and return its answer, or None if it gave none.

        ``peer`` may be this replica's own id. Our own handler then answers.
        """
        if len(body) > MAX_BODY_BYTES:
            raise ValueError(f"a question may have at most {MAX_BODY_BYTES} bytes")
        question = Question(next(self._numbers), topic, body)
        turn, key = self._turns[peer][topic], (peer, question.number)
        with suppress(TimeoutError):
            async with asyncio.timeout_at(deadline_s), turn:
                if peer == self._node_id:
                    return await self._handle(question)
                if self._send(peer, question):
                    self._asked[key] = asyncio.Future()
                    try:
                        return await self._asked[key]
                    finally:
                        del self._asked[key]
        return None

    def forget(self, peer: str) -> None:
        """Stop waiting for answers from a peer whose connection has ended."""
        self._turns.pop(peer, None)
        for asked, number in tuple(self._asked):
            if asked == peer:
                self.on_answer(peer, Answer(number, None))

    def on_answer(self, peer: str, answer: Answer) -> None:
        """Wake the caller, if it still waits."""
        waiting = self._asked.get((peer, answer.number))
        if waiting is not None and not waiting.done():
            waiting.set_result(answer.body)

    def on_question(self, peer: str, question: Question) -> None:
        """Answer a peer's question in a new task, since the handler may wait."""

        async def answer() -> None:
            self._send(peer, Answer(question.number, await self._handle(question)))

        if len(self._answering) < MAX_ANSWERING:
            task = asyncio.create_task(answer())
            self._answering[task] = None
            task.add_done_callback(self._answering.pop)

    async def _handle(self, question: Question) -> bytes | None:
        if (handler := self.handlers.get(question.topic)) is None:
            return None
        try:
            async with asyncio.timeout(ANSWER_WITHIN_S):
                body = await handler(question.body)
            if len(body) <= MAX_BODY_BYTES:
                return body
            reason = "the answer is too large"
        except Exception as error:
            # Report only the type: the error's text might quote a secret.
            reason = type(error).__name__
        self._report(
            "cannot answer a member", {"topic": question.topic, "reason": reason}
        )
        return None

    def close(self) -> None:
        """Cancel the handlers that are answering questions of peers."""
        for task in self._answering:
            task.cancel()
