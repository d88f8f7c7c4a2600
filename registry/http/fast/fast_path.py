"""Answers simple ("plain") requests without aiohttp, for each route that ``is_fast``.

    a GET that was answered before --> its barrier, if it has one --> cached bytes
    any other request --> queue --> guard --> the route's handler --> bytes
                                      ^                  \\--> Held: it waits, without
                                      \\---- a change <-------/      a task

These are the same queues, guard and handlers as in aiohttp (`app.py`). In each turn
(iteration) of the event loop, all handlers run first, and then their responses are
sent. Sending a response between two handlers would take a system call, which empties
the processor's caches.

Each response takes microseconds, but ten thousand of them would make a turn of the
event loop so long that the followers start an election. So after a few hundred
responses in one turn, connections only buffer what they receive, and a `TurnQueue` lets
them continue in later turns.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from math import inf
from time import perf_counter
from typing import Protocol

from registry.discovery.members import MemberList
from registry.http.answers import AWAITED, Held, Reply, Stream
from registry.http.app import COUNTED_STATUS, claim_connection, completed, refused
from registry.http.connections.request_queue import Priority
from registry.http.connections.turn_queue import Share, TurnQueue
from registry.http.context import ServerContext
from registry.http.fast import encoding
from registry.http.fast.cached_answers import CachedAnswers
from registry.http.fast.encoding import Encoder
from registry.http.fast.parser import Parser
from registry.http.fast.routes import FastRoute, Router
from registry.http.guard import TOKEN_HEADER, Guard, judged_grant
from registry.http.mounts import Mount, Route
from registry.http.problems import unexpected
from registry.http.request import (
    ASKED,
    NO_QUERY,
    SENDER,
    Client,
    PlainRequest,
    Sent,
    url_of,
)
from registry.http.warnings import NOTED
from registry.support.private_apis.jobs import Job, Jobs

# The fast path's budget per iteration of the event loop, about 10 ms. The unit is the
# cost of one cached response. The costs below use the same unit.
SHARE = Share(512, 1, inf)
# The cost of a read that is not cached and so runs its handler. Passing a chunk of
# received bytes on to aiohttp costs the same.
HANDLER_COSTS = 8
# The cost of handling a connection's EOF or loss, which cancels its pending work.
END_COSTS = 4
# The cost of a consistent read that is answered from the cache, after it has waited for
# this replica to catch up (its *barrier*).
BARRIER_COSTS = 2
# A write costs WRITE_COSTS, plus 1 for every BODY_BYTES of its body.
WRITE_COSTS, BODY_BYTES = 2, 64
# Sending a response costs one more unit for every SENT_BYTES.
SENT_BYTES = 16 * 1024
# A request with a body up to this size counts only as a fraction of a request in its
# priority's queue (``Share.small_costs``). If its priority is ``Priority.BATCH``, such
# a request does not queue at all.
SMALL_BYTES = 1024


class Answered(Client, Protocol):
    """The connection of a request in progress."""

    # How the connection itself authenticates the client, such as by a certificate.
    identity: str
    # None until a request identifies the user.
    user: str | None
    # Cancels the request in progress.
    abandon: Callable[[], None] | None
    is_watching: bool
    has_input_ended: bool

    def answer(self, sent: Sent, data: bytes, more: Sequence[bytes] = ()) -> None:
        """Send the response."""

    async def send(self, data: bytes) -> None:
        """Send a part of the response, and wait while the write buffer is full.

        Raises ConnectionError.
        """

    def close(self) -> None:
        """Close the connection without a response."""

    def cut_off(self) -> None:
        """Abort the connection, and drop unsent data."""


class FastPath:
    """The fast path's state, which is shared by all connections of a server."""

    def __init__(
        self, context: ServerContext, mounts: Sequence[Mount], guard: Guard
    ) -> None:
        self._context = context
        self._loop = asyncio.get_running_loop()
        self._guard = guard
        self._jobs = Jobs(context.pacer.now_s, after=self._send_all)
        self._unsent: list[tuple[Answered, Sent, bytes]] = []
        self._router = Router(mounts)
        self._encoder = Encoder(context.node_id)
        self.gate = context.gate
        self.member_list = MemberList(context)
        varying = [name for mount in mounts for name in mount.varying]
        self.parser = Parser(["Authorization", TOKEN_HEADER, "User-Agent", *varying])
        self.queue = TurnQueue(SHARE, context.clock, on_refused=lambda: None)
        self.cached = CachedAnswers(context, self._encoder, self.queue)
        for route in self._router.routes:
            context.metrics.register_settling(partial(route.settle, context.metrics))

    def end_in_turn(self, end: Callable[[], None]) -> None:
        """Call ``end`` now, or later if the fast path has no time left in this turn.

        ``end`` is one step of closing a connection. When a proxy or a client machine
        stops, thousands of connections end at once. So these steps count towards the
        limit on the work per iteration of the event loop (``SHARE``), as requests do.
        """
        if self.queue.room > 0 or self.queue.renew():
            self._end(end)
        else:
            self.queue.call(partial(self._end, end))

    def _end(self, end: Callable[[], None]) -> None:
        self.queue.room -= END_COSTS
        end()

    def takes(self, sent: Sent) -> bool:
        """Find the route of a request. Return False if aiohttp must answer."""
        path, _, query = sent.target.partition("?")
        found = self._router.find(sent.method, path)
        if found is None or not found[0].route.is_fast:
            return False
        sent.route, sent.match_info = found
        if query:  # Parse the query without the path, for more hits in yarl's cache.
            sent.query = url_of(f"?{query}").query
        if query or sent.method == "GET" or "%" in path:
            request = PlainRequest()
            request.sent = sent
            if found[0].mount.needs_hints(request):
                sent.route = None
        return sent.route is not None

    def begin(
        self, sent: Sent, connection: Answered, request: PlainRequest | None = None
    ) -> None:
        """Schedule a request's handler; it will respond or close the connection."""
        costs, barrier = WRITE_COSTS, None
        if sent.method == "GET":
            if request is None and not sent.body:
                barrier = self.cached.barrier_of(sent, connection.identity)
            costs = HANDLER_COSTS if barrier is None else BARRIER_COSTS
        self.queue.room -= costs + len(sent.body) // BODY_BYTES
        if barrier is not None:
            work = self._serve_after(barrier(), sent, connection)
        else:
            if request is None:
                request = PlainRequest()
                request.sent, request.protocol = sent, connection
            work = self._serve(request, sent.route, connection)
        job = Job(work.__await__())
        connection.abandon = job.cancel
        self._jobs.add(job)

    async def _serve_after(
        self, barrier: asyncio.Future[None], sent: Sent, connection: Answered
    ) -> None:
        """Serve a consistent read whose response is in the cache.

        First wait for ``barrier``, which is done when this replica has caught up. Then
        send the cached response, or run the handler if that response cannot be used.
        """
        began_s = perf_counter()
        try:
            await barrier
        except asyncio.CancelledError:
            connection.close()
            return
        except Exception:
            data = None  # The handler will raise the same error.
        else:
            identity, now_s = connection.identity, self._loop.time()
            data = self.cached.answer_after(sent, identity, connection.remote, now_s)
        if data:
            if connection.user is None:
                user = self.cached.user(sent, connection.identity, connection.remote)
                connection.belong_to(user)
            sent.route.latencies.observe(perf_counter() - began_s)
            self._unsent.append((connection, sent, data))
            return
        request = PlainRequest({AWAITED: barrier})
        request.sent, request.protocol = sent, connection
        await self._serve(request, sent.route, connection)

    async def _serve(
        self, request: PlainRequest, fast: FastRoute, connection: Answered
    ) -> None:
        began_s, route, sent = perf_counter(), fast.route, request.sent
        tokens, context = self.gate.tokens, self._context
        try:
            if route.priority is not _FIRST and (turn := self._turn(route, sent)):
                await turn
            if tokens is None and not route.rule.is_local:
                answer = await route.handler(request)
            else:
                answer = await self._guard.run(
                    request, route, fast.mount, route.handler
                )
            if isinstance(answer, Held):
                self._hold(request, connection, answer)
                return
            if isinstance(answer, Stream):
                fast.statuses[answer.status] += 1
                if "index" not in sent.query:
                    fast.latencies.observe(perf_counter() - began_s)
                await self._stream(sent, connection, answer)
                return
        except asyncio.CancelledError:
            connection.close()
            return
        except Exception as error:
            answer = refused(context, fast.mount, request, error)
        try:
            if connection.user is None and not sent.head.closes:
                claim_connection(context, request)
            if type(answer) is not Reply or NOTED in request:
                answer = Reply.of(completed(context, request, answer))
            is_timed = sent.query is NO_QUERY or "index" not in sent.query
            if is_timed:
                if SENDER in request:
                    began_s += request[SENDER].waited_s
                fast.latencies.observe(perf_counter() - began_s)
            if answer.source is not None and tokens is self.gate.tokens:
                grant, identity = judged_grant(request), connection.identity
                asked = request[ASKED][0] if ASKED in request else None
                self.cached.learn(sent, identity, fast, answer, grant, is_timed, asked)
            status, body = answer.status, answer.body
            counted = status if status < 500 else request.get(COUNTED_STATUS, status)
            fast.statuses[counted] += 1
            if isinstance(body, bytes) and len(body) < SENT_BYTES:
                head = self._encoder.head(status, answer.headers, len(body))
                self._unsent.append((connection, sent, head + body))
            else:
                # Encrypting a large body takes a long time. So queue the response, to
                # be sent when the fast path has time left in a turn of the event loop.
                pieces = (body,) if isinstance(body, bytes) else body
                head = self._encoder.head(status, answer.headers, sum(map(len, pieces)))
                self.queue.call(partial(connection.answer, sent, head, pieces))
        except Exception as defect:
            unexpected(defect, sent.method, sent.target)
            connection.close()

    async def _stream(self, sent: Sent, connection: Answered, stream: Stream) -> None:
        """Send a stream. Once the headers are out, an error aborts the connection."""
        head = self._encoder.chunked_head(stream.status, stream.headers)
        try:
            await connection.send(encoding.last(head) if sent.head.closes else head)
            await stream.send(lambda piece: connection.send(encoding.chunk(piece)))
        except Exception as error:
            if not isinstance(error, ConnectionError):
                unexpected(error, sent.method, sent.target)
            connection.cut_off()
        else:
            connection.answer(sent, b"", (encoding.LAST_CHUNK,))

    def _send_all(self) -> None:
        unsent, self._unsent = self._unsent, []
        for connection, sent, data in unsent:
            try:
                connection.answer(sent, data)
            except Exception as defect:
                # Keep going, so that the other connections still get their responses.
                unexpected(defect, sent.method, sent.target)
                connection.close()

    def _turn(self, route: Route, sent: Sent) -> asyncio.Future[None] | None:
        """Return a future to wait on if the request must queue, or else None."""
        is_small = len(sent.body) <= SMALL_BYTES
        if is_small and route.priority is _BATCH:
            return None
        queue = self._context.queues[route.priority]
        return None if queue.enter(is_small=is_small) else queue.wait()

    def _hold(self, request: PlainRequest, connection: Answered, held: Held) -> None:
        def ask_again() -> None:
            if not connection.is_watching:
                return  # The client has gone meanwhile.
            connection.is_watching = False
            sent, identity, now_s = request.sent, connection.identity, self._loop.time()
            if data := self.cached.answer(sent, identity, "", now_s, is_new=False):
                connection.answer(sent, data)
            else:
                self.begin(sent, connection, request)

        wake = partial(self.queue.call, ask_again)
        connection.abandon = self._context.watchers.park(request, held, wake)
        connection.is_watching = True
        if connection.has_input_ended:
            connection.close()


# Aliases, because looking up an enum member is slow.
_FIRST, _BATCH = Priority.FIRST, Priority.BATCH
