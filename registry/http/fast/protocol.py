"""Connections that answer frequent requests from bytes, and leave others to aiohttp.

    chunk --parser--> whole plain requests --known--> answered here, in order
                 \\                          \\
                  anything else              an unknown one
                   \\--> aiohttp, unchanged <--/

Requests are answered here only while aiohttp waits for a request on this connection, so
answers keep their order. What arrives during a write waits until it is answered. When
the replica stops, aiohttp answers everything but the writes in progress.
"""

import asyncio
from collections import deque

from aiohttp import web

from registry.http.connections.connection import ApiProtocol, ConnectionSettings
from registry.http.fast import encoding
from registry.http.fast.fast_path import AIOHTTP_COSTS, FastPath
from registry.http.fast.parser import PlainRequest, RequestParser, rest_of

# What may arrive during a write. Beyond it reading pauses.
MAX_HELD_BYTES = 64 * 1024
# The answers to one chunk. aiohttp sends the rest, because it waits for slow readers.
MAX_AT_ONCE_BYTES = 256 * 1024
# After an answer, aiohttp needs some turns of the loop until it waits for a request.
MAX_TURNS = 4


class FastProtocol(ApiProtocol):
    """Invariants: every byte reaches the parser once, and in order. While ``_is_busy``
    all that arrives is kept in ``_held``.
    """

    __slots__ = (
        "_fast",
        "_held",
        "_held_bytes",
        "_http_parser",
        "_is_busy",
        "_is_reading_paused",
        "_queue",
        "_write",
        "_write_ended",
    )

    def __init__(
        self,
        manager: web.Server,
        *,
        loop: asyncio.AbstractEventLoop,
        settings: ConnectionSettings,
        fast_path: FastPath,
    ) -> None:
        super().__init__(manager, loop=loop, settings=settings)
        self._fast = fast_path
        self._queue = fast_path.queue
        self._http_parser = RequestParser()
        # A write is in progress, or a chunk waits for its turn.
        self._is_busy = False
        # What has arrived meanwhile.
        self._held: deque[bytes] = deque()
        self._held_bytes = 0
        self._is_reading_paused = False
        # The write in progress: the requests of its chunk, the chunk, and its number.
        self._write: tuple[list[PlainRequest], bytes, int] | None = None
        # Only while ``shutdown`` waits for it.
        self._write_ended: asyncio.Event | None = None

    # -- requests

    def data_received(self, data: bytes) -> None:
        """Take the next bytes. With none, aiohttp continues with what it has."""
        if not data:
            super().data_received(data)
        elif self._is_busy:
            self._hold(data)
        elif self._queue.room > 0 or self._queue.renew():
            self._take(data)
        else:
            self._is_busy = True
            self._hold(data)
            self._queue.call(self._release)

    def _take(self, data: bytes) -> None:
        requests = self._http_parser.scan(data)
        tokens = self._fast.tokens
        if requests is None or (tokens is not None and not tokens.permit(requests)):
            self._pass_on(data)
        elif self._is_awaiting():
            if len(requests) == 1 and self._take_one(requests, data):
                return  # nearly always
            if self._fast.know_all(requests):
                self._answer(requests, data)
            else:
                self._pass_on(data)
        elif self._is_between() and self._fast.know_all(requests):
            self._is_busy = True
            self._loop.call_soon(self._try_again, requests, data, MAX_TURNS)
        else:
            self._pass_on(data)

    def _pass_on(self, data: bytes) -> None:
        """Leave a chunk to aiohttp."""
        self._queue.room -= AIOHTTP_COSTS
        super().data_received(data)

    def _take_one(self, requests: list[PlainRequest], data: bytes) -> bool:
        """Answer or begin the only request of a chunk; False if aiohttp must."""
        request, fast, transport = requests[0], self._fast, self.transport
        if transport is None:
            return False
        now_s = self._loop.time()
        if request.method != b"GET":
            if fast.writes.knows(request):
                self._begin(requests, data, 0)
                return True
            answer = fast.posts.answer(request, self.peername, now_s)
        elif request.body:
            return False
        else:
            answer = None
            for (
                gets
            ) in fast.gets:  # As ``fast.answer``, which would cost one more call.
                if answer := gets.answer(request.target, request.condition, now_s):
                    break
        if answer is None:
            return False
        self._request_count += 1
        fast.answers += 1
        self._queue.room -= 1
        self._next_keepalive_close_time = now_s + self._keepalive_timeout
        transport.write(answer)
        return True

    def _try_again(self, requests: list[PlainRequest], data: bytes, turns: int) -> None:
        """Take a chunk that came while aiohttp was finishing the request before it."""
        if turns and self._is_between():
            self._loop.call_soon(self._try_again, requests, data, turns - 1)
            return
        self._continue(requests, data)

    def _continue(
        self, requests: list[PlainRequest], data: bytes, first: int = 0
    ) -> None:
        """Answer what waited, then take what has arrived meanwhile."""
        if first < len(requests):
            if self._is_awaiting() and not self._is_ending:
                self._answer(requests, data, first)
            else:
                super().data_received(rest_of(requests, data, first))
        if self._write is None:
            self._release()

    def _is_awaiting(self) -> bool:
        """Return True if aiohttp waits for a request and does nothing else."""
        waiter = self._waiter
        return (
            waiter is not None
            and not waiter.done()
            and not self._messages
            and not self._paused
            and not self._upgraded
            and self._payload_parser is None
        )

    def _is_between(self) -> bool:
        """Return True if aiohttp has just started or answered, and will soon wait."""
        return (
            self._waiter is None
            and self._task_handler is not None
            and not self._messages
            and not self._request_in_progress
            and not self._close
            and not self._force_close
        )

    # -- answers

    def _answer(
        self, requests: list[PlainRequest], data: bytes, first: int = 0
    ) -> None:
        """Answer from the request number ``first`` on."""
        fast, now_s = self._fast, self._loop.time()
        self._next_keepalive_close_time = now_s + self._keepalive_timeout
        answers: list[bytes] = []
        size = 0
        for number in range(first, len(requests)):
            request = requests[number]
            is_read = request.method == b"GET"
            if not is_read and fast.writes.knows(request):
                self._send(answers)
                self._begin(requests, data, number)
                return
            if size >= MAX_AT_ONCE_BYTES:
                answer = None
            elif is_read:
                answer = fast.answer(request, now_s)
            else:
                answer = fast.posts.answer(request, self.peername, now_s)
            if answer is None:  # no longer known, or enough is sent
                self._send(answers)
                super().data_received(rest_of(requests, data, number))
                return
            answers.append(answer)
            size += len(answer)
        self._send(answers)

    def _send(self, answers: list[bytes]) -> None:
        if not answers or self.transport is None:
            return
        self._request_count += len(answers)
        self._fast.answers += len(answers)
        self._queue.room -= len(answers)
        self.transport.write(answers[0] if len(answers) == 1 else b"".join(answers))

    def _stay_open(self) -> None:
        self._next_keepalive_close_time = self._loop.time() + self._keepalive_timeout

    # -- writes

    def _begin(self, requests: list[PlainRequest], data: bytes, number: int) -> None:
        self._is_busy = True
        self._queue.room -= 1
        self._write = (requests, data, number)
        self._fast.writes.begin(requests[number], self)

    def answer_write(self, answer: bytes | None) -> None:
        """Send the answer to the write in progress, and take what has waited for it.

        None closes the connection instead.
        """
        write, self._write = self._write, None
        if self._write_ended is not None:
            self._write_ended.set()
        transport = self.transport
        if write is None or transport is None:
            return
        if answer is None:
            self.force_close()
            return
        requests, data, number = write
        is_last = number + 1 == len(requests)
        self._request_count += 1
        self._fast.answers += 1
        self._queue.room -= 1
        self._next_keepalive_close_time = self._loop.time() + self._keepalive_timeout
        if self._is_ending and is_last and not self._has_more():
            self._is_busy = False
            transport.write(encoding.last(answer))
            self._hang_up()
            return
        transport.write(answer)
        if self._force_close or self._close:
            return
        if is_last and not self._held:
            self._is_busy = False  # nearly always
        else:
            self._continue(requests, data, number + 1)

    def _hold(self, data: bytes) -> None:
        self._held.append(data)
        self._held_bytes += len(data)
        if self._held_bytes < MAX_HELD_BYTES or self._is_reading_paused:
            return
        if self._open_transport is not None and not self._open_transport.is_closing():
            self._is_reading_paused = True
            self._open_transport.pause_reading()

    def _release(self) -> None:
        """Take what has arrived meanwhile, until a chunk must wait again."""
        self._is_busy = False
        while self._held and not self._is_busy:
            data = self._held.popleft()
            self._held_bytes -= len(data)
            self._take(data)
        if self._is_reading_paused and not self._is_busy:
            self._is_reading_paused = False
            if (
                self._open_transport is not None
                and not self._open_transport.is_closing()
                and not self._buffer_paused
                and not self._reading_paused
            ):
                self._open_transport.resume_reading()

    # -- ends

    def end_soon(self) -> None:
        """See ``ApiProtocol``. From now on aiohttp answers, as it can announce it."""
        super().end_soon()
        self._http_parser.give_up()

    def _has_more(self, *, has_whole_body: bool = True) -> bool:
        return bool(self._held) or super()._has_more(has_whole_body=has_whole_body)

    def _holds_input(self) -> bool:
        return self._is_busy

    def _process_keepalive(self) -> None:
        if self._write is not None:
            self._stay_open()
        super()._process_keepalive()

    def _close_if_silent(self) -> None:
        if self._write is None:
            super()._close_if_silent()

    async def shutdown(
        self,
        timeout: float | None = 15.0,  # noqa: ASYNC109  # aiohttp's signature
    ) -> None:
        """Answer a write in progress, then end like any other connection."""
        if self._write is not None:
            self._force_close = True
            self._write_ended = asyncio.Event()
            try:
                async with asyncio.timeout(timeout):
                    await self._write_ended.wait()
            except TimeoutError:  # For all connections at once.
                self._write = None
                self._fast.writes.abandon()
        await super().shutdown(timeout)

    def cut_off(self) -> None:
        """End it at once, with a write in progress."""
        self.answer_write(None)
        super().cut_off()
