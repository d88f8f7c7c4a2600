"""One connection. Either the fast path or aiohttp owns it, so responses stay in order.

    a whole plain request for a fast route --> the fast path
    any other chunk --> aiohttp, whose objects are made only now

A chunk is the data of one read, and `parser.py` defines a plain request. The fast path
takes the connection back when a plain request for a fast route arrives while aiohttp is
idle. When the replica stops, aiohttp answers all further requests.

A client may stop sending, or close the connection, without waiting for responses.
Requests that arrived whole are carried out all the same, and answered if the client
still reads. Only streams and blocking queries end with the input.

No variable holds the connection's state, as updating it would cost time in each
request. The state is the first one in this table whose field is set:

    WATCHING        is_watching   a blocking query waits for a change
    ANSWERING       abandon       the fast path works on a request
    STOPPED         is_stopped    the connection takes no further request
    WITH_AIOHTTP    _aiohttp      aiohttp reads and answers
    AWAITING_BODY   _begun        the headers have arrived; the body may follow at once
    IDLE                          between requests; cached responses are sent at once

These are all legal transitions. One chunk may cause several.

    IDLE          -> ANSWERING       a whole plain request needs its handler
    IDLE          -> AWAITING_BODY   a plain request lacks a part of its body
    IDLE          -> WITH_AIOHTTP    any other chunk
    IDLE          -> STOPPED         either side closes
    AWAITING_BODY -> ANSWERING       the next chunk completes the request
    AWAITING_BODY -> IDLE            it does not, or is late; IDLE takes the bytes
    AWAITING_BODY -> STOPPED         the connection is lost or aborted
    ANSWERING     -> IDLE            the response is written
    ANSWERING     -> WATCHING        the handler returns ``Held``
    ANSWERING     -> STOPPED         the last response is written, or is given up
    WATCHING      -> ANSWERING       a change, or the end of the wait
    WATCHING      -> STOPPED         the input ends, or the connection is aborted
    WITH_AIOHTTP  -> IDLE            a plain request finds aiohttp idle
    WITH_AIOHTTP  -> STOPPED         either side closes

Flow control is separate from the state: while ``_is_busy`` or ``_is_paused``, arriving
chunks wait in ``_held``. These invariants hold between two callbacks of the loop:

1. At most one of ``_begun``, ``abandon`` and ``_aiohttp`` is set.
2. A request in progress keeps ``_is_busy`` set, so no later request overtakes it.
3. ``is_watching`` requires a request in progress, and input that has not ended.
4. ``_borders`` exists exactly while ``_aiohttp`` does.
5. ``_is_paused`` is not set while aiohttp has the connection: aiohttp pauses itself.

These invariants also hold, until the connection is stopped or its transport closes:

6. Chunks are held only while ``_is_busy`` or ``_is_paused``, so none is forgotten.
7. ``_held_bytes`` is the size of the held chunks.
8. ``_is_reading_paused`` requires held chunks, or input that has ended.

The differential tests check each step against the table and the invariants
(`tests/support/oracles/connection_states.py`).
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from functools import cached_property, partial
from math import inf
from typing import cast

from registry.health.leases.batch_delay import Pace
from registry.http.access.certificates import caller_at
from registry.http.connections import sockets
from registry.http.connections.connection import (
    GIVES_UP_AFTER_S,
    ApiProtocol,
    ConnectionSettings,
)
from registry.http.connections.half_close import DiscardingTransport
from registry.http.connections.limits import Connection
from registry.http.fast import encoding
from registry.http.fast.fast_path import END_COSTS, HANDLER_COSTS, SENT_BYTES, FastPath
from registry.http.fast.parser import Borders
from registry.http.request import ConnectionPeer, Sent

# Reading pauses once this many received bytes are waiting to be processed.
MAX_HELD_BYTES = 64 * 1024
# After a response, aiohttp needs a few iterations of the event loop to become idle.
# Only then can the fast path take the connection back. The next request waits at most
# this many iterations for that.
MAX_TURNS = 4


class FastProtocol(Connection):
    """A client's connection. The module's docstring lists its legal states."""

    def __init__(self, settings: ConnectionSettings, fast_path: FastPath) -> None:
        self._settings = settings
        self._fast = fast_path
        self._queue = fast_path.queue
        self._loop = settings.loop
        self._aiohttp: ApiProtocol | None = None
        self._borders: Borders | None = None
        # True while a request is in progress, or received data waits to be processed.
        self._is_busy = False
        # True while the write buffer is full. No request is taken until the client
        # reads.
        self._is_paused = False
        # The future on which a stream waits until writing resumes.
        self._resumed: asyncio.Future[None] | None = None
        self._held: deque[bytes] | None = None
        self._held_bytes = 0
        self._is_reading_paused = False
        self._turns_left = MAX_TURNS
        # The method of the last request that went to its handler.
        self._method = "GET"
        # The bytes of a request whose body is still expected, and the timer for that
        # wait.
        self._begun: tuple[bytes, asyncio.TimerHandle] | None = None
        self._timer: asyncio.TimerHandle | None = None
        # When the connection was opened, and when the last response was sent, on the
        # loop's clock.
        self._opened_s = self._loop.time()
        self._answered_s = -inf
        # If True, the next response announces that the connection will close.
        self._is_ending = False
        # The time at which the client ended its input, if the cluster had no leader
        # then.
        self._left_without_leader_s = -inf
        self.identity = ""
        self.user = None
        self.abandon: Callable[[], None] | None = None
        self.is_watching = False
        self.has_input_ended = False
        self.pace: Pace | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        # Read the address now, because a lost connection has no peer.
        peer = transport.get_extra_info("peername")
        self.remote = peer[0] if isinstance(peer, tuple) else ""
        if self._fast.gate.tokens is not None:
            self.identity = repr((self.caller.is_by_socket, self.caller.names))

    @cached_property
    def caller(self) -> ConnectionPeer:
        return caller_at(self.transport, self.remote)

    # -- requests

    def data_received(self, data: bytes) -> None:
        if self._is_busy or self._is_paused:
            self._hold(data)
        elif self._queue.room > 0 or self._queue.renew():
            self._take(data)
        else:
            self._hold(data)
            self._release()

    def _take(self, data: bytes) -> None:
        if self._aiohttp is not None and not self._take_back(self._aiohttp, data):
            return
        fast, begun = self._fast, self._begun
        if begun is not None:
            data, self._begun = begun[0] + data, None
            begun[1].cancel()
        if self._is_ending:
            self._pass_on(data)
            return
        if (sent := fast.parser.repeated(data)) is None:
            sent = fast.parser.parse(data)
            if sent is None or len(sent.body) != sent.head.body_bytes:
                self._take_unusual(data, sent, may_wait=begun is None)
                return
        if (tag := sent.head.members_tag) and fast.member_list.news_for(tag):
            self._pass_on(data)  # A cached response would lack the updated member list.
            return
        if sent.method == "GET" and not sent.body:
            now_s = self._loop.time()
            if answer := fast.cached.answer(sent, self.identity, self.remote, now_s):
                if sent.head.closes:
                    self.answer(sent, answer)
                    return
                if self.user is None:
                    self.belong_to(fast.cached.user(sent, self.identity, self.remote))
                self._queue.room -= 1 + len(answer) // SENT_BYTES
                self._answered_s = now_s
                self.transport.write(answer)
                return
        if sent.route is not None or fast.takes(sent):
            self._is_busy, self._method = True, sent.method
            fast.begin(sent, self)
        else:
            self._pass_on(data)

    def _take_unusual(self, data: bytes, sent: Sent | None, *, may_wait: bool) -> None:
        """Handle a chunk of input that is not exactly one plain request."""
        wait_s = self._settings.body_follows_s if may_wait else 0
        if sent is None or not self._fast.takes(sent):
            self._pass_on(data)
        elif len(sent.body) < sent.head.body_bytes and wait_s:
            self._begun = (data, self._loop.call_later(wait_s, self._pass_on_begun))
        elif chunks := self._fast.parser.split(data):
            self._queue.room -= len(chunks) / 8
            self._put_back(chunks)
        else:
            self._pass_on(data)

    def answer(self, sent: Sent, data: bytes, more: Sequence[bytes] = ()) -> None:
        """Send the current request's response, then process any buffered input."""
        self.abandon, transport = None, self.transport
        self._queue.room -= 1 + len(data) // SENT_BYTES
        self._answered_s = self._loop.time()
        # ``data`` is empty at the end of a stream. The stream's headers are already
        # sent, so they cannot announce that the connection will close.
        is_last = sent.head.closes or (
            self._is_ending and bool(data) and not self._has_more()
        )
        if transport.is_closing():
            return  # ``connection_lost`` will clean up.
        transport.write(encoding.last(data) if is_last else data)
        for piece in more:
            self._queue.room -= len(piece) / SENT_BYTES
            transport.write(piece)
        if sent.head.closes or self.is_stopped:
            self.close()
        elif is_last:
            self.is_stopped = True
            sockets.hang_up(transport, self._loop)
        elif self._held or self.has_input_ended:
            self._loop.call_soon(self._release)
        else:
            self._is_busy = False

    async def send(self, data: bytes) -> None:
        """See ``Answered``."""
        if self.transport.is_closing():
            raise ConnectionResetError("the client has gone")
        self.transport.write(data)
        if self._is_paused:
            self._resumed = self._loop.create_future()
            await self._resumed  # ``abandon`` cancels this wait.

    def _has_more(self) -> bool:
        has_more = bool(self._held) or sockets.has_unread(self.transport)
        return has_more and not self.is_stopped

    # -- held chunks

    def _hold(self, data: bytes) -> None:
        if self.is_stopped:
            return
        self._held = self._held or deque()
        self._held.append(data)
        self._held_bytes += len(data)
        if self._held_bytes >= MAX_HELD_BYTES and not self.transport.is_closing():
            self._is_reading_paused = True
            self.transport.pause_reading()

    def _put_back(self, chunks: list[bytes]) -> None:
        """Put chunks at the front of the input buffer, to be processed later."""
        self._held = self._held or deque()
        self._held.extendleft(reversed(chunks))
        self._held_bytes += sum(map(len, chunks))
        self._is_busy = True
        self._loop.call_soon(self._queue.call, self._release)

    def _release(self) -> None:
        """Process the buffered chunks, until one has to wait again."""
        if self.is_stopped or self.abandon is not None:
            return
        self._is_busy = False
        while self._held and not self._is_busy and not self._is_paused:
            if self.transport.is_closing():
                return  # ``connection_lost`` will clean up.
            if self._queue.room > 0:
                data = self._held.popleft()
                self._held_bytes -= len(data)
                self._take(data)
            else:
                self._is_busy = True
                self._queue.call(self._release)
        if self._held:
            return
        if self._is_reading_paused and not self.has_input_ended:
            self._is_reading_paused = False
            is_full = self._aiohttp is not None and self._aiohttp.is_full
            if not is_full and not self.transport.is_closing():
                self.transport.resume_reading()
        if self.has_input_ended and not self._is_busy:
            self._pass_on_begun()
            if self._aiohttp is None:
                self.close()
            else:
                self._aiohttp.end_input()

    def pause_writing(self) -> None:
        if self._aiohttp is None:
            self._is_paused = True
        else:
            self._aiohttp.pause_writing()

    def resume_writing(self) -> None:
        if self._aiohttp is not None:
            self._aiohttp.resume_writing()
            return
        self._is_paused, self._answered_s = False, self._loop.time()
        if self._resumed is not None and not self._resumed.done():
            self._resumed.set_result(None)
        if not self._is_busy:
            self._put_back([])

    # -- aiohttp

    def _pass_on(self, data: bytes) -> None:
        if self._aiohttp is None or self._borders is None:
            if self.handshake is not None:
                self.handshake.note_request(data)
            self._aiohttp = ApiProtocol(self._settings, self._forget, self.belong_to)
            self._aiohttp.connection_made(self.transport)
            self._aiohttp.pace = self.pace
            self._borders = Borders()
            if self._is_ending:
                self._aiohttp.end_soon()
            if self._is_paused:
                self._is_paused = False
                self._aiohttp.pause_writing()
        self._queue.room -= HANDLER_COSTS
        self._turns_left = MAX_TURNS
        self._aiohttp.data_received(self._borders.feed(data))

    def _pass_on_begun(self) -> None:
        if self._begun is not None:
            (data, timer), self._begun = self._begun, None
            timer.cancel()
            self._pass_on(data)

    def _take_back(self, aiohttp: ApiProtocol, data: bytes) -> bool:
        """Try to take the connection back from aiohttp, and return True on success.

        Otherwise the chunk is passed to aiohttp, or buffered for another try.
        """
        assert self._borders is not None
        is_free = self._borders.is_at_border and not self._is_ending
        sent = self._fast.parser.parse(data) if is_free else None
        if sent is not None and self._fast.takes(sent):
            if aiohttp.is_idle:
                self._answered_s, self.pace = aiohttp.leave(), aiohttp.pace
                self._borders.stop()
                self._aiohttp = self._borders = None
                return True
            if aiohttp.is_finishing and self._turns_left:
                self._turns_left -= 1
                self._put_back([data])
                return False
        self._pass_on(data)
        return False

    # -- closing

    @property
    def is_answering(self) -> bool:
        return self.abandon is not None

    @property
    def idle_since_s(self) -> float:
        aiohttp = self._aiohttp
        if self._is_busy or self._begun or (aiohttp and not aiohttp.is_idle):
            return inf
        return max(self._opened_s, aiohttp.answered_s if aiohttp else self._answered_s)

    @property
    def is_kept(self) -> bool:
        if self._aiohttp is not None and self._aiohttp.transport is None:
            return False
        return not self.is_stopped and not self.transport.is_closing()

    def has_given_up(self, since_s: float) -> bool:
        return self._left_without_leader_s - since_s > GIVES_UP_AFTER_S

    def eof_received(self) -> bool:
        is_idle = not (self._is_busy or self._held or self._begun or self._aiohttp)
        is_over = self.is_stopped and not self.is_answering
        if is_over or (is_idle and self._queue.room > 0):
            self._queue.room -= END_COSTS
            return False
        # A TLS transport closes at EOF, whatever we return.
        stays_open = self.transport.can_write_eof()
        self.end_input()
        return stays_open

    def end_input(self) -> None:
        if not self.has_input_ended and not self._settings.has_leader():
            self._left_without_leader_s = self._settings.now_s()
        self._fast.end_in_turn(self._handle_eof)

    def _handle_eof(self) -> None:
        self.has_input_ended = True
        if self.is_watching:
            self.close()
        elif not self._is_busy:
            self._release()

    def connection_lost(self, exc: Exception | None) -> None:
        has_work = self._held or (self.abandon is not None and self._method != "GET")
        if self._aiohttp is not None:
            while self._held:
                self._pass_on(self._held.popleft())
            self.is_stopped = self.is_lost = True
            if self._aiohttp.drop_transport():
                self._fast.end_in_turn(partial(self._handle_loss, exc))
            else:
                self._aiohttp.connection_lost(exc)
        elif has_work and not (self.is_stopped or self._is_paused):
            self.transport = DiscardingTransport(self.transport, self, (self.remote, 0))
            self.end_input()
            self._release()
        else:
            self._give_up()
            self._forget()
            self._fast.end_in_turn(self._handle_loss)

    def _handle_loss(self, exc: Exception | None = None) -> None:
        """Clean up after a lost connection.

        Freeing a connection's TLS buffers is slow, so it must be spread out when many
        connections are lost at once. The fast path's queue does that as a side effect:
        this method is called from the queue, and the queued call keeps the connection
        and its buffers alive until it has run.
        """
        if self._aiohttp is not None:
            self._aiohttp.connection_lost(exc)

    def _forget(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._borders is not None:
            self._borders.stop()
        self._settings.on_closed(self)

    def close_when_idle(self) -> None:
        keep_alive_s, now_s = self._settings.keep_alive_s, self._loop.time()
        is_aiohttps = self._aiohttp is not None and self._aiohttp.request_count > 0
        left_s = max(self._opened_s, self._answered_s) + keep_alive_s - now_s
        if is_aiohttps or self._is_busy or self._is_paused or self._begun:
            left_s = keep_alive_s
        if left_s > 0:
            self._timer = self._loop.call_later(left_s, self.close_when_idle)
            return
        if self._answered_s == -inf:
            self._settings.observer.observe_cut_off()
        self.close()

    def end_soon(self) -> None:
        self._is_ending = True
        if self._aiohttp is not None:
            self._aiohttp.end_soon()

    def stop(self) -> None:
        self._pass_on_begun()
        if self._aiohttp is None:
            self.is_stopped = True
            if not self.is_answering:
                self.close()

    def close(self) -> None:
        """End the connection and its request, once the responses so far are sent."""
        self._give_up()
        sockets.close(self.transport)

    def cut_off(self) -> None:
        self._give_up()
        if self._aiohttp is None:
            self.transport.abort()
        else:
            self._aiohttp.cut_off()

    def _give_up(self) -> None:
        abandon, self.abandon, self._held = self.abandon, None, None
        self.is_stopped, self._is_busy, self.is_watching = True, True, False
        if self._begun is not None:
            self._begun[1].cancel()
            self._begun = None
        if abandon is not None:
            abandon()
