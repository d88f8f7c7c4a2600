"""The handlers of Eureka's writes: each parses, calls the writer and responds."""

from collections.abc import Awaitable, Callable
from functools import partial
from math import inf

from aiohttp import web

from registry.errors import EncodedBody, UnknownServiceId
from registry.http.access.grants import Permission
from registry.http.answers import Reply
from registry.http.callers import sender_of
from registry.http.connections.request_queue import Priority
from registry.http.guard import judged_grant
from registry.http.mounts import Route
from registry.http.reading import parse
from registry.http.request import Request
from registry.http.warnings import warn
from registry.protocols.eureka import stored
from registry.protocols.eureka.conventions import refuse_if_partitioned
from registry.protocols.eureka.stored import EurekaStatus
from registry.protocols.eureka.writing import bodies, instances
from registry.protocols.eureka.writing.translation import request_of
from registry.protocols.eureka.writing.writer import Writer, unchanged
from registry.protocols.frontend import Context
from registry.protocols.writes import ROUTINE_WRITE, WRITE, Permissions, by_our_rule
from registry.support.wording.redaction import has_hidden

_INSTANCE = "/apps/{app}/{instance_id}"
# Eureka's clients send these query options routinely, so we do not warn about them,
# even on paths where they have no effect. On those paths, Netflix's server ignores them
# too, except in requests from another Eureka server.
_REPEATED = frozenset(("lastDirtyTimestamp", "overriddenstatus", "status"))
# Before a heartbeat, we normally test whether this replica is partitioned. The fast
# path skips that test if the replica has committed another heartbeat within this many
# seconds.
_FRESH_S = 0.1
# Module-level aliases, because looking up an enum member is slow.
_DOWN, _REGISTER = EurekaStatus.DOWN, Permission.REGISTER

# Takes an application and an alias, and returns the id of that instance.
ResolveAlias = Callable[[Request, str, str], Awaitable[str | None]]


class Writes:
    """The POST, PUT and DELETE paths of one replica."""

    def __init__(self, context: Context, resolve_alias: ResolveAlias) -> None:
        self._context = context
        self._resolve_alias = resolve_alias
        # The arrival time of the heartbeat that was committed last.
        self._renewed_s = -inf

    def routes(self) -> list[Route]:
        """Return the paths of these handlers, without the prefix."""
        queued = Priority.REGISTRATION
        return [
            Route("POST", "/apps/{app}", self._register, WRITE, queued),
            Route("PUT", _INSTANCE, self._renew, ROUTINE_WRITE),
            Route("DELETE", _INSTANCE, self._cancel, WRITE),
            Route("PUT", f"{_INSTANCE}/status", self._set_override, WRITE),
            Route("DELETE", f"{_INSTANCE}/status", self._remove_override, WRITE),
            Route("PUT", f"{_INSTANCE}/metadata", self._add_metadata, WRITE, queued),
        ]

    async def _register(self, request: Request) -> Reply:
        app = request.match_info["app"]
        # Note now which service the request is about, using the application name in the
        # path. The audit log and `registry why` can then name the service even if the
        # body is refused.
        subject = request[parse.SUBJECT] = {"name": str(stored.service_name_of(app))}
        noted = partial(warn, request)
        _warn_of_options(request)
        document = bodies.document_of(await self._body(request), noted)
        sent = instances.sent_instance(document, app, noted)
        if not self._context.write_rules().eureka_original_ids:
            sent = instances.under_released_id(sent)
        subject["name"] = stored.names_of(sent.original)[0]
        writer = self._writer(request, sent.original.instance_id)
        if any(map(has_hidden, sent.original.urls.values())):
            sent = await writer.with_secrets(sent)
        wanted = request_of(sent, noted)
        subject["host"] = wanted.host
        # `by_our_rule` is called only because it warns if other machines cannot reach
        # the host.
        peer = request.remote or ""
        by_our_rule("host", wanted.host, "hostName", noted, peer)
        await writer.register(sent, wanted)
        return Reply(status=web.HTTPNoContent.status_code)

    async def _renew(self, request: Request) -> Reply:
        context, query, path = self._context, request.query, request.match_info
        if not _REPEATED.issuperset(query):
            _warn_of_options(request, *_REPEATED)
        dirty_ms = instances.timestamp_ms(
            query.get("lastDirtyTimestamp"), partial(warn, request)
        )
        says_down = query.get("status", "").upper() == _DOWN
        wanted = stored.service_id_of(path["app"], path["instance_id"])
        found = None if says_down else unchanged(context.catalog, wanted, dirty_ms)
        grant, now_s = judged_grant(request), context.clock.now_s()
        if found and (grant is None or grant.allows(_REGISTER, found.name)):
            request[parse.SUBJECT] = {"service_id": str(wanted)}
            if now_s > self._renewed_s + _FRESH_S:
                self._refuse_if_partitioned()
            sender = sender_of(request, now_s)
            try:
                await context.registrar.heartbeat(
                    wanted, deadline_s=context.deadline_s(), sender=sender
                )
            except UnknownServiceId:
                pass  # This replica was behind. Fall back to the slow path below.
            else:
                self._renewed_s, lease = now_s, context.catalog.lease(wanted)
                if lease is None or lease.expired or lease.registration is not found:
                    writer = self._writer(request, path["instance_id"])
                    writer.confirm(dirty_ms, sender, says_down=False)
                return Reply()
        sender = sender_of(request, context.clock.now_s())
        return await self._write(
            request, lambda writer: writer.renew(dirty_ms, sender, says_down=says_down)
        )

    async def _cancel(self, request: Request) -> Reply:
        _warn_of_options(request)
        return await self._write(request, Writer.cancel)

    async def _set_override(self, request: Request) -> Reply:
        _warn_of_options(request, "value", *_REPEATED)

        async def override(writer: Writer) -> None:
            status = instances.status_of(request.query.get("value", ""), "value")
            request[parse.SUBJECT]["status"] = status
            await writer.set_override(status)

        return await self._write(request, override)

    async def _remove_override(self, request: Request) -> Reply:
        _warn_of_options(request, "value", *_REPEATED)
        word = request.query.get("value") or EurekaStatus.UNKNOWN
        status = instances.status_of(word, "value")
        given = None if status is EurekaStatus.UNKNOWN else status
        return await self._write(request, lambda writer: writer.remove_override(given))

    async def _add_metadata(self, request: Request) -> Reply:
        pairs = {key: request.query[key] for key in request.query if key != "@class"}
        if len(pairs) < len(request.query):
            warn(request, "only the first value of each key is kept, and no @class")
        return await self._write(request, lambda writer: writer.add_metadata(pairs))

    async def _write(
        self, request: Request, write: Callable[[Writer], Awaitable[None]]
    ) -> Reply:
        """Write to the instance that the path names by its id, or else by its alias."""
        # Strip spaces from the id, because they are also stripped when the instance
        # registers.
        named = request.match_info["instance_id"].strip()
        try:
            await write(self._writer(request, named))
        except UnknownServiceId:
            meant = await self._resolve_alias(request, request.match_info["app"], named)
            if meant is None:
                raise
            await write(self._writer(request, meant))
        return Reply()

    def _writer(self, request: Request, instance_id: str) -> Writer:
        """Create the ``Writer`` for a request.

        Call this only after the body has arrived, because it starts the write's
        deadline.
        """
        app, context = request.match_info["app"], self._context
        noted = partial(warn, request)
        writer = Writer(context, app, instance_id, Permissions(request), noted)
        request.setdefault(parse.SUBJECT, {})["service_id"] = writer.wanted
        self._refuse_if_partitioned()
        return writer

    def _refuse_if_partitioned(self) -> None:
        """Refuse at once if this replica is partitioned, so that clients try another.

        Waiting for the deadline would not work: Spring abandons a heartbeat that takes
        longer than its interval, and sends the next one to the same replica.
        """
        context = self._context
        # `is_holding` is true while a batch has a heartbeat that was given a long wait.
        # That shows that the replica could accept writes a moment ago, so we can skip
        # the more expensive test for a partition.
        if not context.registrar.is_holding():
            longest_s = context.config.request_deadline_seconds
            refuse_if_partitioned(context.discovery, longest_s)

    async def _body(self, request: Request) -> bytes:
        try:
            return await self._context.read_body(request)
        except EncodedBody:
            return bodies.unpacked(
                request[parse.BODY], request.headers["Content-Encoding"]
            )


def _warn_of_options(request: Request, *known: str) -> None:
    if unknown := [key for key in request.query if key not in known]:
        instances.warn_of_unknown("options", unknown, partial(warn, request))
