"""The handlers of Consul's writes: each parses, calls a write and responds."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial

from registry.errors import InvalidField, UnknownCheck, UnknownServiceId
from registry.http.access.grants import Permission
from registry.http.access.rules import Rule
from registry.http.answers import Answer, Reply
from registry.http.callers import sender_of
from registry.http.connections.request_queue import Priority
from registry.http.guard import may, seen_by, signed
from registry.http.mounts import Route, RouteHandler
from registry.http.reading import explanations, parse
from registry.http.request import Request
from registry.http.warnings import warn
from registry.model import CheckFinding, CheckState, NamedCheck, Registration
from registry.protocols.consul import agents, remote
from registry.protocols.consul.conventions import NOT_COPIED, PREFIX
from registry.protocols.consul.keys.node_sessions import end_sessions
from registry.protocols.consul.writing import (
    changes,
    check_writes,
    checks,
    entry_writes,
    leaving,
    node_writes,
    service_writes,
    services,
    spelling,
)
from registry.protocols.consul.writing.document import Document
from registry.protocols.consul.writing.ids import Client
from registry.protocols.consul.writing.origin import client_of, default_host
from registry.protocols.consul.writing.writer import Writer
from registry.protocols.frontend import Context
from registry.protocols.plain_errors import shown
from registry.protocols.probe_urls import Address
from registry.protocols.writes import ROUTINE_WRITE, WRITE, Permissions
from registry.state.catalog import limits
from registry.support.parsing import scalars
from registry.wire.fields import FLAG

# Ids may have slashes.
_SERVICE, _CHECK = "{service_id:.+}", "{check_id:.+}"
_STATE_OF_PATH = {
    "agent/check/pass/": CheckState.PASSING,
    "agent/check/warn/": CheckState.WARNING,
    "agent/check/fail/": CheckState.FAILING,
}

# The query options that every write accepts.
_OPTIONS = frozenset(("token", "dc", "datacenter", "ns", "partition", "pretty"))

_TRUE = Reply(200, (("Content-Type", "application/json; charset=utf-8"),), b"true")

_Judge = Callable[[Document], None]


class Writes:
    """The PUT paths of one replica."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def routes(self) -> list[Route]:
        queued = Priority.REGISTRATION
        return [
            _put(
                "agent/service/register",
                self._register,
                "replace-existing-checks",
                priority=queued,
            ),
            _put(f"agent/service/deregister/{_SERVICE}", self._deregister),
            _put(
                f"agent/service/maintenance/{_SERVICE}",
                self._set_maintenance,
                "enable",
                "reason",
            ),
            _put("agent/maintenance", self._set_node_maintenance, "enable", "reason"),
            _put("agent/leave", self._leave),
            _put("agent/force-leave/{node:.+}", self._force_leave, "prune"),
            _put("agent/check/register", self._add_check, priority=queued),
            _put(f"agent/check/deregister/{_CHECK}", self._remove_check),
            *[
                _put(
                    path + _CHECK, partial(self._set, state), "note", rule=ROUTINE_WRITE
                )
                for path, state in _STATE_OF_PATH.items()
            ],
            _put(f"agent/check/update/{_CHECK}", self._update, rule=ROUTINE_WRITE),
            _put("catalog/register", self._register_in_catalog, priority=queued),
            _put("catalog/deregister", self._deregister_in_catalog, priority=queued),
        ]

    async def _register(self, request: Request) -> Reply:
        body = await self._body(request, spelling.judge_service)
        service = services.of_agent(body, default_host(request, self._context.config))
        _describe(request, service)
        self._warn_of_unread(body)
        option = request.query.get("replace-existing-checks")
        replaces = option is not None and (not option or scalars.flag(option))
        if replaces is None:
            warn(request, "replace-existing-checks must be true or false: it is false")
        await service_writes.register(
            self._writer(request), service, keeps_checks=not replaces
        )
        return Reply()

    async def _deregister(self, request: Request) -> Reply:
        write = partial(service_writes.deregister, self._writer(request))
        return await self._by_id(request, write)

    async def _set_maintenance(self, request: Request) -> Reply:
        writer, wanted = self._writer(request), _maintenance(request)
        return await self._by_id(
            request, lambda i: service_writes.set_maintenance(writer, i, *wanted)
        )

    async def _by_id(
        self, request: Request, write: Callable[[str], Awaitable[None]]
    ) -> Reply:
        """Call ``write`` with the service id from the request's path.

        If no registration has that id, the client may have sent a registration's
        second, shorter id (see ``short_ids``). In that case, call ``write`` again with
        the full id.
        """
        sent = request.match_info["service_id"]
        try:
            await write(sent)
        except UnknownServiceId:
            remote.refuse_id(self._context.catalog, sent, seen_by(request))
            covers = partial(may, request, Permission.REGISTER)
            meant = await self._context.short_ids.meant(sent, covers)
            if not meant or meant == sent:
                raise
            await write(meant)
        return Reply()

    async def _set_node_maintenance(self, request: Request) -> Reply:
        request[parse.SUBJECT] = {"node": self._client(request).machine}
        await node_writes.set_maintenance(self._writer(request), *_maintenance(request))
        return Reply()

    async def _leave(self, request: Request) -> Reply:
        request[parse.SUBJECT] = {"node": self._client(request).machine}
        writer = self._writer(request)
        doubt = await leaving.leave(writer)
        return Reply(200, await end_sessions(request, writer, doubt))

    async def _force_leave(self, request: Request) -> Reply:
        node = request.match_info["node"]
        request[parse.SUBJECT] = {"node": node[: limits.MAX_HOST_LENGTH]}
        if agents.is_replica(node, self._context):
            raise InvalidField(
                f"{shown(node)} is a replica: use `registry member remove`",
                field="node",
            )
        remote.refuse_node(self._context.catalog, node, seen_by(request))
        writer = self._writer(request, node)
        doubt = await leaving.leave(writer)
        return Reply(200, await end_sessions(request, writer, doubt))

    async def _add_check(self, request: Request) -> Reply:
        definition = await self._body(request, spelling.judge_check)
        check_id = checks.own_id(definition)
        consul_id = services.checked_service(definition)
        if not consul_id:
            return await self._add_node_check(request, definition, check_id)
        request[parse.SUBJECT] = {"service_id": consul_id, "check_id": check_id}

        def add(before: Registration) -> Sequence[NamedCheck]:
            request[parse.SUBJECT]["name"] = before.name
            address = Address(before.host, before.port)
            check = checks.translated(definition, check_id, address)
            return changes.merged(before.checks, [check])

        await check_writes.change_checks(self._writer(request), consul_id, add)
        self._warn_of_unread(definition)
        return Reply()

    async def _add_node_check(
        self, request: Request, definition: Document, check_id: str
    ) -> Reply:
        node = self._client(request).machine
        request[parse.SUBJECT] = {"node": node, "check_id": check_id}
        await check_writes.add_to_node(
            self._writer(request),
            default_host(request, self._context.config),
            partial(checks.of_node, definition, check_id),
        )
        self._warn_of_unread(definition)
        return Reply()

    async def _remove_check(self, request: Request) -> Reply:
        await check_writes.remove(self._writer(request), request.match_info["check_id"])
        return Reply()

    async def _set(self, state: CheckState, request: Request) -> Reply:
        note = _text_option(request, "note", limits.MAX_OUTPUT_LENGTH)
        finding = CheckFinding(request.match_info["check_id"], state, note)
        return await self._report(request, finding)

    async def _update(self, request: Request) -> Reply:
        sent = await self._context.read_explained_body(request)
        body = _judged(request, sent, spelling.judge_check)
        if not body.get("Status"):
            raise body.invalid("Status", "is missing")
        finding = checks.finding(body, request.match_info["check_id"])
        self._warn_of_unread(body)
        return await self._report(request, finding)

    async def _report(self, request: Request, finding: CheckFinding) -> Reply:
        try:
            await check_writes.report(
                self._writer(request),
                finding,
                sender_of(request, self._context.clock.now_s()),
            )
        except UnknownCheck:
            consul_id = finding.check_id.removeprefix(checks.ID_PREFIX)
            remote.refuse_id(self._context.catalog, consul_id, seen_by(request))
            self._context.new_cluster.note_heartbeat(request.remote, finding.check_id)
            raise
        return Reply()

    async def _register_in_catalog(self, request: Request) -> Reply:
        body = await self._catalog_body(request, spelling.judge_entry)
        node = services.node_of(body)
        request[parse.SUBJECT] = {"node": node}

        def read(known_address: str) -> services.CatalogEntry:
            entry = services.of_catalog(body, known_address)
            if entry.service is not None:
                _describe(request, entry.service)
            self._warn_of_unread(body, body.child("Service"))
            return entry

        await entry_writes.register(self._writer(request, node), read)
        return _TRUE

    async def _deregister_in_catalog(self, request: Request) -> Reply:
        body = await self._catalog_body(request, spelling.judge_removal)
        node = services.node_of(body)
        # An invalid id, such as 0, must not count as absent: that would deregister the
        # whole node.
        consul_id = body.strict_text("ServiceID", services.MAX_ID_LENGTH)
        check_id = body.strict_text("CheckID", limits.MAX_CHECK_ID_LENGTH)
        subject = {"node": node, "service_id": consul_id, "check_id": check_id}
        request[parse.SUBJECT] = {key: text for key, text in subject.items() if text}
        self._warn_of_unread(body)
        if consul_id and check_id:
            body.changed("CheckID", "has no effect beside ServiceID")
        remote.refuse_node(self._context.catalog, node, seen_by(request))
        # If the client names a replica as the node, also search the replica's host.
        # Reads of such a node show the services on that host, so the client may mean
        # one of them.
        hosts = [
            host
            for name, host in agents.replicas(self._context)
            if name.lower() == node.lower()
        ]
        for writer in [self._writer(request, each) for each in (node, *hosts)]:
            # As in Consul, it is no error if there is nothing to remove.
            with suppress(UnknownServiceId, UnknownCheck):
                if consul_id:
                    await service_writes.deregister(writer, consul_id)
                elif check_id:
                    await check_writes.remove(writer, check_id)
                else:
                    await node_writes.deregister(writer)
                    warning = await end_sessions(request, writer)
                    return Reply(200, (*_TRUE.headers, *warning), _TRUE.body)
                break
        return _TRUE

    async def _catalog_body(self, request: Request, judge: _Judge) -> Document:
        body = await self._body(request, judge)
        own = self._context.config.consul.datacenter
        if (asked := body.free_text("Datacenter")).lower() not in ("", own):
            rule = f"is {shown(asked)}, but this registry is {own}"
            if self._context.catalog.failovers.has_link(asked.lower()):
                rule = f"is {shown(asked)}: {NOT_COPIED}"
            raise body.invalid("Datacenter", rule)
        return body

    def _warn_of_unread(self, body: Document, *inner: Document) -> None:
        for each in (body, *inner):
            each.skip_if("Datacenter", self._context.config.consul.datacenter)
        body.warn_of_unread()

    def _client(self, request: Request) -> Client:
        return client_of(request, self._context.config)

    def _writer(self, request: Request, node: str = "") -> Writer:
        """Create the ``Writer`` for a request.

        Call this only after the body has arrived, because it starts the write's
        deadline.
        """
        client = Client(node=node) if node else self._client(request)
        return Writer(
            self._context, client, Permissions(request), partial(warn, request)
        )

    async def _body(self, request: Request, judge: _Judge) -> Document:
        return _judged(request, await self._context.read_body(request), judge)


def _judged(request: Request, sent: bytes, judge: _Judge) -> Document:
    body = Document.of_body(sent, partial(warn, request))
    judge(body)
    return body


def _put(
    path: str,
    handler: RouteHandler,
    *options: str,
    rule: Rule = WRITE,
    priority: Priority = Priority.FIRST,
) -> Route:
    """Return a PUT route that warns about query options other than ``options``."""
    known = _OPTIONS.union(options)

    def handle(request: Request) -> Awaitable[Answer]:
        for option in request.query:
            if option not in known:
                warn(request, f"the option {shown(option)} has no effect here")
        return handler(request)

    return Route("PUT", PREFIX + path, handle, rule, priority, is_fast=True)


def _text_option(request: Request, option: str, max_length: int) -> str:
    text = request.query.get(option, "")
    return text and explanations.kept_text(
        text, option, max_length, partial(warn, request)
    )


def _maintenance(request: Request) -> tuple[bool, str]:
    """Read whether maintenance should be enabled, and the reason."""
    is_on = FLAG.check(request.query.get("enable", ""), "enable", None)
    reason = _text_option(request, "reason", limits.MAX_REASON_LENGTH)
    return is_on, signed(request, reason)


def _describe(request: Request, service: services.SentService) -> None:
    """Set the request's subject for the audit log and the log of refusals."""
    request[parse.SUBJECT] = {
        "name": service.request.name,
        "service_id": service.consul_id,
        "host": service.request.host,
    }
