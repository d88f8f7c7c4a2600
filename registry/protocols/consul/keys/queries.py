"""Consistency and blocking queries for all reads of keys and sessions.

Unless a read has the option ``stale``, it waits for a read barrier: until this replica
has caught up with the leader. Consul forwards every such read to its leader. Patroni,
Vault and OpenTofu rely on getting current data that way, and do not ask for
``consistent``.
"""

import asyncio
from collections.abc import Callable, Hashable
from copy import copy
from functools import partial

from aiohttp import web

from registry.coordination.keys.watches import Subject
from registry.errors import RegistryError
from registry.http.answers import AWAITED, Headers, Held, Reply, Source
from registry.http.request import Request
from registry.http.watchers import HAS_WAITED
from registry.protocols.consul import conventions
from registry.protocols.consul.reading import options
from registry.protocols.frontend import Context
from registry.state.catalog.records import POSITION_BITS

# This flag is set on a request once it has waited for this replica to catch up with the
# leader (a read barrier). The replica's state only gets newer after that, so the
# request does not have to wait a second time.
_HAS_PASSED = web.RequestKey("has_passed_barrier", bool)
# The fast path (`registry.http.fast`) caches responses to answer repeated reads. It
# caches a response above this size only if the request has the option ``stale``.
MAX_KEPT_BYTES = 16 * 1024


class Queries:
    def __init__(self, context: Context) -> None:
        self._context = context

    def is_stale(self, request: Request) -> bool:
        """True if the request may be served without catching up with the leader."""
        query = request.query
        if not query or options.is_consistent(request):
            return False
        if max_age_s := options.duration_s(request, "max_stale"):
            return self._context.view().age_s <= max_age_s
        return "stale" in query

    async def reach(self, request: Request) -> None:
        """Wait until this replica is current enough for a read.

        Raises RegistryError.
        """
        context = self._context
        if self.is_stale(request):
            await context.reach()
        elif _HAS_PASSED not in request or not context.discovery.is_fresh():
            try:
                await (request.pop(AWAITED, None) or self._barrier())
            except RegistryError as error:
                if not options.duration_s(
                    request, "max_stale"
                ) or options.is_consistent(request):
                    raise
                own = copy(error)  # Other readers may share the same exception object.
                cause = error.detail or error.title
                own.detail = (
                    f"this replica's keys are older than max_stale, and {cause}"
                )
                raise own from None
            request[_HAS_PASSED] = True

    def _barrier(self) -> asyncio.Future[None]:
        return self._context.barriers.barrier(self._context.keys_deadline_s())

    def repeatable(
        self,
        request: Request,
        reply: Reply,
        key: Hashable,
        version: Callable[[], Hashable],
        render: Callable[[], Reply | None],
    ) -> Reply:
        """Mark a reply as cacheable if possible, and return it.

        The fast path (``registry.http.fast``) can then answer the same read again
        without running the handler. ``Source`` explains ``key``, ``version`` and
        ``render``.
        """
        if "index" in request.query or "max_stale" in request.query:
            return reply
        if self.is_stale(request):
            reply.source = Source(key, version, render, contact=self.contact)
        elif len(reply.body) <= MAX_KEPT_BYTES:
            short = partial(_if_short, render)
            reply.source = Source(
                (key, "current"), version, short, None, self.contact, self._barrier
            )
        return reply

    def held(self, request: Request, subject: Subject, position: int) -> Held | None:
        """Return a ``Held`` if a blocking query must wait for a change, or else None.

        ``position`` is the index that the response would have now. The query waits if
        the client has sent that index or a higher one, because the client then already
        has the current data.

        There is an exception: the client's index may be beyond the last log entry that
        this replica has applied. The client then got it from another cluster, or from a
        replica that is ahead. Such a client does not wait, and gets a response with
        this replica's index.
        """
        if not request.query:
            return None
        context, blocking = self._context, options.blocking(request)
        is_known = blocking.index >> POSITION_BITS <= context.catalog.index
        if blocking.index < position or not is_known or HAS_WAITED in request:
            return None
        if "stale" not in request.query or "max_stale" in request.query:
            context.key_watches.wake_when_partitioned()
        change = partial(context.key_watches.change, subject)
        return Held(subject, change, blocking.wait_s)

    def headers(self, position: int) -> Headers:
        """Return the response headers. Go's client fails if one is missing."""
        return ((conventions.INDEX_HEADER, str(position)), *self.contact())

    def contact(self) -> Headers:
        """Return the headers that say when this replica last heard from the leader."""
        return conventions.contact_headers(self._context.view())


def _if_short(render: Callable[[], Reply | None]) -> Reply | None:
    reply = render()
    return reply if reply is not None and len(reply.body) <= MAX_KEPT_BYTES else None
