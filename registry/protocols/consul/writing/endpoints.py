"""The handlers of Consul's writes: each parses, calls the writer and answers."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from aiohttp import web
from aiohttp.typedefs import Handler

from registry.catalog import limits
from registry.errors import NotFound, UnknownCheck, UnknownServiceId
from registry.fields import FLAG, remark
from registry.http.access.rules import Rule
from registry.http.connections.request_queue import Priority
from registry.http.mounts import Route
from registry.http.reading import parse
from registry.http.warnings import Warn, warn
from registry.model import CheckState, Finding, NamedCheck, Registration
from registry.protocols.consul.conventions import PREFIX
from registry.protocols.consul.writing import changes, checks, services, spelling
from registry.protocols.consul.writing.document import Document
from registry.protocols.consul.writing.ids import Client
from registry.protocols.consul.writing.origin import default_host, origin_of
from registry.protocols.consul.writing.writer import Writer
from registry.protocols.frontend import Context
from registry.protocols.plain_errors import shown
from registry.protocols.probe_urls import Address
from registry.protocols.writes import ROUTINE_WRITE, WRITE, Rights
from registry.texts import scalars

# Ids may have slashes.
_SERVICE, _CHECK = "{service_id:.+}", "{check_id:.+}"
_STATE_OF_PATH = {
    "agent/check/pass/": CheckState.PASSING,
    "agent/check/warn/": CheckState.WARNING,
    "agent/check/fail/": CheckState.FAILING,
}

_Judge = Callable[[Document, Warn], None]


class Writes:
    """The PUT paths of one replica."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def routes(self) -> list[Route]:
        """Return the paths of these handlers."""
        queued = Priority.REGISTRATION
        return [
            _put("agent/service/register", self._register, priority=queued),
            _put(f"agent/service/deregister/{_SERVICE}", self._deregister),
            _put(f"agent/service/maintenance/{_SERVICE}", self._set_maintenance),
            _put("agent/maintenance", _refuse_node_maintenance),
            _put("agent/check/register", self._add_check, priority=queued),
            _put(f"agent/check/deregister/{_CHECK}", self._remove_check),
            *[
                _put(path + _CHECK, partial(self._set, state), ROUTINE_WRITE)
                for path, state in _STATE_OF_PATH.items()
            ],
            _put(f"agent/check/update/{_CHECK}", self._update, ROUTINE_WRITE),
            _put("catalog/register", self._register_in_catalog, priority=queued),
            _put("catalog/deregister", self._deregister_in_catalog, priority=queued),
        ]

    async def _register(self, request: web.Request) -> web.Response:
        body = await self._body(request, spelling.judge_service)
        service = services.of_agent(body, default_host(request, self._context.config))
        _describe(request, service)
        option = request.query.get("replace-existing-checks")
        replaces = option is not None and (not option or scalars.flag(option))
        await self._writer(request).register(service, keeps_checks=not replaces)
        return web.Response()

    async def _deregister(self, request: web.Request) -> web.Response:
        await self._writer(request).deregister(request.match_info["service_id"])
        return web.Response()

    async def _set_maintenance(self, request: web.Request) -> web.Response:
        is_on = FLAG.check(request.query.get("enable", ""), "enable", None)
        reason = remark(request.query.get("reason", ""), limits.MAX_REASON_LENGTH)
        consul_id = request.match_info["service_id"]
        await self._writer(request).set_maintenance(consul_id, is_on, reason)
        return web.Response()

    async def _add_check(self, request: web.Request) -> web.Response:
        definition = await self._body(request, spelling.judge_check)
        check_id = checks.own_id(definition)
        consul_id = services.checked_service(definition)
        request[parse.SUBJECT] = {"service_id": consul_id, "check_id": check_id}

        def add(before: Registration) -> Sequence[NamedCheck]:
            request[parse.SUBJECT]["name"] = before.name
            address = Address(before.host, before.port)
            check = checks.translated(definition, check_id, address)
            return changes.merged(before.checks, [check])

        await self._writer(request).change_checks(consul_id, add)
        return web.Response()

    async def _remove_check(self, request: web.Request) -> web.Response:
        await self._writer(request).remove_check(request.match_info["check_id"])
        return web.Response()

    async def _set(self, state: CheckState, request: web.Request) -> web.Response:
        note = remark(request.query.get("note", ""), limits.MAX_OUTPUT_LENGTH)
        finding = Finding(request.match_info["check_id"], state, note)
        await self._writer(request).report(finding)
        return web.Response()

    async def _update(self, request: web.Request) -> web.Response:
        body = await self._body(request, spelling.judge_check)
        if not body.get("Status"):
            raise body.invalid("Status", "is missing")
        finding = checks.finding(body, request.match_info["check_id"])
        await self._writer(request).report(finding)
        return web.Response()

    async def _register_in_catalog(self, request: web.Request) -> web.Response:
        body = await self._catalog_body(request, spelling.judge_entry)
        entry = services.of_catalog(body)
        if entry.service is not None:
            _describe(request, entry.service)
        await self._writer(request, entry.node).register_entry(entry)
        return web.json_response(True)

    async def _deregister_in_catalog(self, request: web.Request) -> web.Response:
        body = await self._catalog_body(request, spelling.judge_removal)
        node = services.node_of(body)
        # Never take a wrong id, such as 0, for none: that means the whole node.
        consul_id = body.strict_text("ServiceID", services.MAX_ID_LENGTH)
        check_id = body.strict_text("CheckID", limits.MAX_CHECK_ID_LENGTH)
        subject = {"node": node, "service_id": consul_id, "check_id": check_id}
        request[parse.SUBJECT] = {key: text for key, text in subject.items() if text}
        writer = self._writer(request, node)
        # As in Consul, it is no error if there is nothing to remove.
        with suppress(UnknownServiceId, UnknownCheck):
            if consul_id:
                await writer.deregister(consul_id)
            elif check_id:
                await writer.remove_check(check_id)
            else:
                await writer.deregister_node()
        return web.json_response(True)

    async def _catalog_body(self, request: web.Request, judge: _Judge) -> Document:
        body = await self._body(request, judge)
        own = self._context.config.consul.datacenter
        if (asked := body.free_text("Datacenter")).lower() not in ("", own):
            rule = f"is {shown(asked)}, but this registry is {own}"
            raise body.invalid("Datacenter", rule)
        return body

    def _writer(self, request: web.Request, node: str = "") -> Writer:
        """Call this after the body has arrived, because the deadline begins now."""
        origin = "" if node else origin_of(request, self._context.config)
        client = Client(origin=origin, node=node)
        return Writer(self._context, client, Rights(request), partial(warn, request))

    async def _body(self, request: web.Request, judge: _Judge) -> Document:
        body = Document.of_body(await self._context.read_body(request))
        judge(body, partial(warn, request))
        return body


def _put(
    path: str, handler: Handler, rule: Rule = WRITE, priority: Priority = Priority.FIRST
) -> Route:
    return Route("PUT", PREFIX + path, handler, rule, priority)


async def _refuse_node_maintenance(_request: web.Request) -> web.Response:
    raise NotFound(
        "This registry has no maintenance of nodes. To take all services of a machine"
        " off the list, use `registry drain --host HOST`."
    )


def _describe(request: web.Request, service: services.Service) -> None:
    """Tell the audit log and the log of refusals what a request is about."""
    request[parse.SUBJECT] = {
        "name": service.request.name,
        "service_id": service.consul_id,
        "host": service.request.host,
    }
