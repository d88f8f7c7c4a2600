"""Sends the application's questions to all members, without a leader or the log.

Questions and answers are opaque bytes, and are never repeated. They share the links
with Raft, so their size and their number are bounded.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from itertools import count

from cluster.ports import Report
from cluster.raft.peers import Peers
from cluster.raft.wire import MAX_BODY_BYTES, Answer, Message, Question

# The most unanswered questions per member and topic. Further questions are queued.
MAX_ASKING = 4
# The most questions from all peers that are handled at once. Further questions get no
# answer.
MAX_ANSWERING = 128
# A handler is cancelled after this time.
ANSWER_WITHIN_S = 10.0

Handler = Callable[[bytes], Awaitable[bytes]]


class Questions:
    """Sends this replica's questions, and answers those of its peers."""

    def __init__(
        self,
        node_id: str,
        peers: Peers,
        send: Callable[[str, Message], bool],
        *,
        first_number: int,
        report: Report,
    ) -> None:
        """Questions are numbered from ``first_number``, which must be random.

        That way we ignore late answers to questions from before our last restart.
        """
        self.handlers: Mapping[str, Handler] = {}
        self._node_id = node_id
        self._peers = peers
        self._put = send
        self._report = report
        self._numbers = count(first_number)
        self._turns: dict[tuple[str, str], asyncio.Semaphore] = defaultdict(
            lambda: asyncio.Semaphore(MAX_ASKING)
        )
        self._asked: dict[tuple[str, int], asyncio.Future[bytes | None]] = {}
        self._answering: dict[asyncio.Task[None], None] = {}

    async def ask(
        self, topic: str, body: bytes, deadline_s: float
    ) -> dict[str, bytes | None]:
        """Ask every member; return its answer by id, or None if it gave none."""
        if len(body) > MAX_BODY_BYTES:
            raise ValueError(f"a question may have at most {MAX_BODY_BYTES} bytes")
        question = Question(next(self._numbers), topic, body)
        members = sorted({self._node_id, *self._peers.members})
        asking = (self._ask(member, question, deadline_s) for member in members)
        return dict(zip(members, await asyncio.gather(*asking), strict=True))

    async def _ask(
        self, member: str, question: Question, deadline_s: float
    ) -> bytes | None:
        turn, key = self._turns[member, question.topic], (member, question.number)
        with suppress(TimeoutError):
            async with asyncio.timeout_at(deadline_s), turn:
                if member == self._node_id:
                    return await self._handle(question)
                if self._send(member, question):
                    self._asked[key] = asyncio.Future()
                    try:
                        return await self._asked[key]
                    finally:
                        del self._asked[key]
        return None

    def on_answer(self, peer: str, answer: Answer) -> None:
        """Wake the caller, if it still waits."""
        waiting = self._asked.get((peer, answer.number))
        if waiting is not None and not waiting.done():
            waiting.set_result(answer.body)

    def on_question(self, peer: str, question: Question) -> None:
        """Answer in a task, as a handler may wait."""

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

    def _send(self, peer: str, message: Message) -> bool:
        # Check the peer's version before sending answers, too: the peer may have
        # restarted with an older version.
        said = self._peers.find(peer).hello
        return said is not None and said.knows_questions and self._put(peer, message)

    def close(self) -> None:
        """Cancel the handlers that are answering questions of peers."""
        for task in self._answering:
            task.cancel()
