"""`GET /events`: a stream of changes, for clients that mirror the catalog locally.

Every replica serves the stream. A client that reconnects, to any replica, sends the
last event id that it has seen. It then gets either the changes since that id, or a
``reset`` event followed by the whole list.

`GET /services/{name}/routing` returns, in a single response, the data that the stream
would send about one service.
"""

import asyncio
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from random import uniform

from aiohttp import web
from aiohttp.http import HttpVersion11

from registry.errors import Overloaded, RegistryError
from registry.http.access.gate import Gate
from registry.http.access.grants import Permission
from registry.http.access.judged import judge_again
from registry.http.access.rules import Rule
from registry.http.access.token_file import Tokens
from registry.http.answers import NODE_HEADER, pieces_response, read_headers
from registry.http.callers import note
from registry.http.connections.request_queue import Priority
from registry.http.connections.sockets import limit_unsent, reset_at_close
from registry.http.guard import judged_grant
from registry.http.problems import unexpected
from registry.http.warnings import header_of, warn, warnings_of
from registry.http.watchers import Watchers
from registry.protocols.frontend import Context
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import datacenters, options, parameters
from registry.protocols.native.messages.permitted import part_headers, part_of
from registry.protocols.native.rules import READ, watched
from registry.protocols.native.stream.catch_up import OTHER_HISTORY, START, Feed
from registry.protocols.native.stream.client_stream import FAILED, LOST, Stream
from registry.protocols.native.stream.event_text import Block, end_event, retry
from registry.routing.callers.lookups import WATCH
from registry.state.catalog.outages.callers import EVERYTHING
from registry.wire.instances import Routing

LIFETIME_S = 600.0
# A stream's lifetime varies randomly by this fraction, so that clients do not all
# reconnect together.
SPREAD = 0.2
# How long a client should wait before it reconnects. Each client gets a random value
# from this range.
RETRY_MS = (500, 2_500)
# The size of each of a stream's two send buffers: asyncio's and the kernel's. Without
# this limit, the kernel's buffer would grow to megabytes. That memory counts towards a
# container's limit, but ``Watchers.may_send`` cannot see it.
BUFFER_BYTES = 64 * 1024
# A connection counts as full when this many pieces are waiting for room in its send
# buffers. With a lower limit, a burst would drop even fast readers from the broadcast,
# and each reader would have to catch up individually.
MAX_WAITING = 32


class HttpWire:
    """The HTTP connection over which a stream's events are sent.

    It writes the body of the response, after the headers have been sent. It implements
    ``Wire`` and ``ConnectionListener``.
    """

    def __init__(self, request: web.Request, gate: Gate, watchers: Watchers) -> None:
        self._request = request
        self._watchers = watchers
        self._gate = gate
        # The registry's set of tokens when the stream was last authorized. None if the
        # registry has no tokens, or before the first authorization.
        self._judged_by: Tokens | None = None
        self._is_refused = False
        self._protocol = request.protocol
        self._is_chunked = request.version >= HttpVersion11
        self._room = asyncio.Event()
        # The pieces that wait while the send buffer is full. Keeping them in this list
        # saves memory: all streams share these objects, whereas each send buffer would
        # hold its own copy.
        self._waiting: list[Block] = []
        self.stream: Stream | None = None
        if (transport := request.transport) and not transport.is_closing():
            transport.set_write_buffer_limits(BUFFER_BYTES)
            limit_unsent(transport, BUFFER_BYTES)

    @property
    def is_full(self) -> bool:
        """See ``Wire``."""
        return len(self._waiting) >= MAX_WAITING

    def write(self, block: Block, *, is_last: bool = False) -> None:
        """See ``Wire``. With ``is_last``, send at once, skipping any waiting pieces."""
        if self._gate.tokens is not self._judged_by:
            self.judge()
        transport = None if self._is_refused else self._protocol.transport
        if transport is None or transport.is_closing():
            return
        if not self._watchers.may_send(self._request, len(block.text)):
            reset_at_close(transport)
            transport.abort()
        elif self._protocol.writing_paused and not is_last:
            self._waiting.append(block)
        else:
            transport.write(block.chunk if self._is_chunked else block.text)

    def judge(self) -> None:
        """Check the stream's token again, and end the stream if necessary.

        The stream ends if the token is revoked, or if the set of services that the
        token may see has changed.
        """
        self._judged_by = self._gate.tokens
        try:
            judge_again(self._request)
            if (stream := self.stream) and not stream.names:
                self._is_refused |= part_of(self._request) != stream.part
        except RegistryError:  # The client gets the error when it reconnects.
            self._is_refused = True
        if self._is_refused:
            self.lost()

    async def drained(self) -> None:
        """See ``Wire``."""
        while self._protocol.writing_paused:
            self._room.clear()
            await self._room.wait()

    def resumed(self) -> None:
        """See ``ConnectionListener``."""
        while self._waiting and not self._protocol.writing_paused:
            self.write(self._waiting.pop(0))
        self._room.set()

    def lost(self) -> None:
        """See ``ConnectionListener``."""
        if self.stream is not None:
            self.stream.end(LOST)


class EventsApi(Endpoints):
    """Handlers for event streams and for `routing`."""

    subject = "Finding"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        # An event can mention another service, for example the service that has
        # replaced an instance at its address. All streams get the same events, so we
        # show that service's name only if every client may see it.
        self._feed = Feed(
            context,
            context.watch,
            context.discovery,
            lambda _: context.gate.is_open,
            context.slow_start.since_s,
            context.reports.deferrals.ended,
        )
        self._defaults = context.config.load_balancing.defaults.header()
        context.metrics.register_source(self.counters)

    def stop(self) -> None:
        """End all streams, each with an event that says why."""
        self._feed.stop()

    def counters(self) -> dict[str, float]:
        """Return the metrics of the streams."""
        return {
            "registry_watch_streams": len(self._feed),
            "registry_watch_events_total": self._feed.events,
            "registry_watch_resets_total": self._feed.resets,
            "registry_watch_cut_off_total": self._feed.slow,
        }

    @Endpoint(
        "GET /events",
        "A stream of changes as server-sent events. It resumes after the last id",
        rule=Rule(Permission.DISCOVER, watched),
        priority=Priority.WATCH,
        allows_head=False,
        takes=(
            options.WATCHED,
            *options.OF_ALL,
            options.USES,
            options.MEMBERS,
            options.POLICIES,
            options.DEFERS,
            *options.RESUMED,
            *options.NEVER_STALE,
        ),
        answer="text/event-stream",
        refused=problems.WATCH,
    )
    async def events(self, request: web.Request) -> web.StreamResponse:
        names, wanted = options.watched_options(request.rel_url)
        deadline_s = self._context.deadline_s()
        await self._context.discovery.reach(wanted, deadline_s=deadline_s)
        added = options.datacenters(request.query, partial(warn, request), names)
        datacenters.asked_for(self._context, request, names, added)
        last_id = options.last_event_id(request.headers, request.rel_url)
        reset, at = await self._feed.resume(last_id, deadline_s=deadline_s)
        if reset == OTHER_HISTORY:
            self._context.new_cluster.note_watcher(request.remote)
        judge_again(request)
        part = None if names else part_of(request)
        if not names and options.PERMITTED.read(request.query):
            # Always send the whole list again, because the client's permissions may
            # have changed.
            reset = reset or START
        wire = HttpWire(request, self._context.gate, self._context.watchers)
        follows = options.follows_policies(request.headers)
        wire.stream = stream = Stream(
            wire, names, at, wants_policies=follows, datacenters=added, part=part
        )
        stream.members_tag = request.headers.get(options.MEMBERS.name, "")
        stream.defers = request.headers.get(options.DEFERS.name) == "1"
        with self._context.watchers.admitted(request, wire, wire.judge):
            services = _used(request, names)
            note(self._context.lookups, request, WATCH, lambda _: services)
            headers = self._headers() | header_of(warnings_of(request))
            response = web.StreamResponse(headers=headers | part_headers(part))
            response.force_close()
            # A ConnectionError means that the client has disconnected. We can ignore
            # the error, because the disconnect has already called ``wire.lost``, which
            # ends the stream.
            with suppress(ConnectionError):
                await response.prepare(request)
            stream.write(retry(uniform(*RETRY_MS)))
            lifetime_s = self._context.gate.longest_wait_s(
                judged_grant(request), LIFETIME_S * uniform(1 - SPREAD, 1 + SPREAD)
            )
            async with stream.lasting(lifetime_s):
                try:
                    stream.end(await self._feed.follow(stream, reset))
                except Exception as error:
                    # The response has begun, so no error response is possible.
                    unexpected(error, request.method, request.raw_path)
                    stream.end(FAILED)
            wire.write(end_event(stream.reason), is_last=True)
        return response

    @Endpoint(
        "GET /services/{service_name}/routing",
        "The policy and all instances, for a client that picks by itself",
        rule=READ,
        takes=options.CONSISTENCY,
        answer=Routing,
        headers=datacenters.LINK_HEADERS,
        refused=problems.READ,
        after="GET /services/{service_name}/policy",
    )
    async def routing(self, request: web.Request) -> web.Response:
        """Return a service's policy and instances.

        No lookup is recorded here, because one was already recorded when the client
        read the service's list.
        """
        context, name = self._context, parameters.ANY_NAME.read(request)
        wanted, deadline_s = options.consistency(request.rel_url), context.deadline_s()
        provenance = await context.discovery.reach(wanted, deadline_s=deadline_s)
        try:
            async with asyncio.timeout(deadline_s - context.clock.now_s()):
                index, pieces = await self._feed.routing(name)
        except TimeoutError as error:
            raise Overloaded("the list could not be built in time") from error
        headers = read_headers(index, provenance) | self._defaults
        headers |= datacenters.headers_for(context, request, name)
        return pieces_response(pieces, headers)

    def _headers(self) -> dict[str, str]:
        return {
            "Content-Type": "text/event-stream",
            "Cache-Control": "no-store",
            "X-Accel-Buffering": "no",  # Otherwise nginx buffers the events.
            NODE_HEADER: self._context.node_id,
            **self._defaults,
            **self._context.lifetimes.headers(),
        }


def _used(request: web.Request, names: Collection[str] | None) -> Collection[str]:
    """Return the services for which the stream's client counts as a caller."""
    if (sent := request.headers.get(options.USES.name)) is None:
        return (EVERYTHING,) if names is None else names
    used = {name.strip() for name in sent.split(",")}
    return used if names is None else used.intersection(names)
