"""Checks permissions and writes the audit log, for aiohttp and for the fast path.

    request -> rule of its path -> gate: which client? -> handler -> audit log
                                      \\-> 401, 403

Some requests name their service in the body instead of the path. Only the handler can
parse the body, so for these requests the handler checks the permission, by calling
``permit``.
"""

from dataclasses import replace
from functools import partial
from math import ceil

import msgspec
from aiohttp import web

from registry.discovery.copies.linked import refuse_copy
from registry.discovery.hidden_names import Sees
from registry.discovery.reads import CONSISTENT
from registry.errors import (
    NotPermitted,
    RegistryError,
    SentByPage,
    TokenRequired,
    TooManyRequests,
    Unauthenticated,
    UnknownServiceId,
)
from registry.http.access import pages
from registry.http.access.admission import Admit
from registry.http.access.certificates import caller_at
from registry.http.access.forwarded import FORWARDED, named_address
from registry.http.access.gate import LOCAL, Gate, demand, demand_for_found
from registry.http.access.grants import STRANGER, Grant, Permission
from registry.http.access.judged import JUDGED, Judged, judge_again
from registry.http.access.rules import Rule
from registry.http.answers import Answer, Held, Stream, route_template
from registry.http.context import ServerContext
from registry.http.mounts import Mount, Route, RouteHandler
from registry.http.problems import PAGE_HEADER
from registry.http.request import ConnectionPeer, PlainRequest, Request
from registry.http.watchers import WAS_HELD
from registry.model import ServiceId

_DENIED = frozenset((401, 403, 429))
# For clients behind a proxy that uses the Authorization header for its own login.
TOKEN_HEADER = "X-Registry-Token"


class Guard:
    """Authorizes the requests at one replica, and writes the audit log."""

    def __init__(self, context: ServerContext) -> None:
        self._context = context
        self._audit = context.audit
        self._admit = context.admission.admit

    async def run(
        self, request: Request, route: Route, owner: Mount, handler: RouteHandler
    ) -> Answer:
        """Call ``handler`` if the request is permitted."""
        gate, rule, client = self._context.gate, route.rule, ""
        # Browsers never take the fast path.
        by_page = type(request) is not PlainRequest and (
            pages.is_by_page(request) or (rule.is_secret and _is_by_browser(request))
        )
        if rule.permission is None or (
            gate.is_open and not rule.is_local and not by_page
        ):
            return await handler(request)
        is_read = request.method in pages.READS
        is_logged = not rule.is_routine and not is_read
        token = None
        try:
            token = _token(request, owner.authorization(request))
            why = _page_refusal(request, gate) if by_page else ""
            admit: Admit = gate.admit
            deadline_s = None
            if rule.is_optional:
                deadline_s = self._context.keys_deadline_s
                admit = partial(self._admit_optional, request, rule.permission, why)
            elif why:
                raise SentByPage(why)
            tokens, caller = gate.tokens, caller_of(request)
            grant = await self._admit(
                admit, caller, token, is_read=is_read, deadline_s=deadline_s
            )
            if grant is STRANGER:
                is_logged = False
            elif grant is not None:
                client = grant.name
                # A blocking query that was woken is not counted again: it counted
                # towards the rate limit before it began to wait.
                if WAS_HELD not in request:
                    self._check_rate(grant)
            again = partial(self._judge_again, rule, why, caller, token)
            await self._judge(request, rule, Judged(grant, gate, tokens, again))
            # Repeat a read if the client's permissions changed while the read was
            # waiting.
            while True:
                try:
                    answer = await handler(request)
                except RegistryError:
                    if not (is_read and judge_again(request)):
                        raise
                    continue
                if tokens is gate.tokens or not is_read:
                    break
                is_sent = type(answer) is web.StreamResponse
                if is_sent or not judge_again(request):
                    break
        except RegistryError as error:
            is_routine = error.is_routine and rule.permission is not Permission.ADMIN
            is_denied = error.status in _DENIED and not _is_login_probe(request, error)
            if (is_logged and not is_routine) or is_denied:
                path, client = route_template(request), client or error.client
                self._audit.refused(request, path, client, error.code, rule.kind)
            if isinstance(error, Unauthenticated):
                renewed = request.match_info if rule.is_routine else None
                self._context.note_unauthenticated(caller_of(request), token, renewed)
            raise
        if isinstance(answer, Held):
            wait_s = gate.longest_wait_s(grant, answer.wait_s)
            return Held(answer.key, answer.change, wait_s, answer.is_race)
        if is_logged:
            path = route_template(request)
            self._audit.done(request, path, client, answer.status, rule.kind)
        if type(answer) is Stream and (grant := judged_grant(request)):
            patterns = grant.patterns(rule.permission)
            check = partial(_recheck_permission, request, rule.permission, patterns)
            return msgspec.structs.replace(answer, check=check)
        return answer

    def _judge_again(
        self,
        rule: Rule,
        why: str,
        caller: ConnectionPeer,
        token: str | None,
        request: Request,
    ) -> Grant | None:
        assert rule.permission is not None
        if rule.is_optional:
            return self._admit_optional(request, rule.permission, why, caller, token)
        grant = self._context.gate.admit(caller, token)
        if rule.is_by_id:
            demand_for_found(grant, rule.permission, judged_service(request))
        else:
            demand(grant, rule.permission, *rule.services(request))
        return grant

    def _admit_optional(
        self,
        request: Request,
        permission: Permission,
        page_refusal: str,
        caller: ConnectionPeer,
        token: str | None,
    ) -> Grant | None:
        """Return the client's grant for a request to the key-value store.

        As in ``Gate.admit_optional``, a client without the permission gets the empty
        grant ``STRANGER`` instead of an error. But this method raises in two more
        cases:

        - another site's web page has made a browser send the request;
        - the request is a blocking query, and its client lost the permission meanwhile.
        """
        gate = self._context.gate
        grant = gate.admit_optional(caller, token, permission)
        if grant is STRANGER:
            if (former := judged_grant(request)) is not None and former is not STRANGER:
                # The client lost its permission during a blocking query. As a
                # ``STRANGER``, it would get "not found", and would conclude that the
                # key was deleted. So raise an error instead.
                gate.admit(caller, token)
                raise NotPermitted(
                    f"the client {former.name!r} has lost its {permission}"
                )
        elif page_refusal:
            # The request came from a web page that we must refuse. But if the key-value
            # store is not enabled yet, treat the client as one without the permission,
            # so that it gets the same response as from version 0.3.0.
            if not self._context.catalog.rules.keys:
                return STRANGER
            raise SentByPage(page_refusal)
        return grant

    def _check_rate(self, grant: Grant) -> None:
        """Raise TooManyRequests if the client has exceeded its rate limit."""
        rate_limit = grant.rate_limit
        if rate_limit is not None and (
            wait_s := rate_limit.wait_s(self._context.clock.now_s())
        ):
            raise TooManyRequests(
                f"{grant.name} may send {rate_limit.per_second:g} requests per second",
                retry_after_s=ceil(wait_s),
            )

    async def _judge(self, request: Request, rule: Rule, judged: Judged) -> None:
        """Raise the same errors as ``demand`` if the request is not permitted."""
        assert rule.permission is not None
        request[JUDGED], grant = judged, judged.grant
        if grant is None:  # Tokens are off, and the client is on another machine.
            demand(None, rule.permission, is_local=rule.is_local)
        if rule.is_by_id:
            service_id = request.match_info["service_id"]
            if self._context.short_ids.may_be_short(service_id):
                # Expand the short id to a full one. A drain applies to an address
                # instead of one registration, so for a drain we resolve the id by
                # address. We recognize a drain by ``is_local``: among the rules with
                # ``is_by_id``, only those for drains set it.
                service_id = await _meant(
                    self._context,
                    request,
                    rule.permission,
                    grant,
                    by_address=rule.is_local,
                )
            # Another datacenter's copy may be written only by the link to that
            # datacenter. Test this before the permissions, since no permission would
            # help the client.
            if rule.permission is not Permission.DISCOVER:
                refuse_copy(self._context.catalog, service_id)
            name = await self._name_of(service_id)
            judged.service, judged.service_id = name, service_id
            demand_for_found(grant, rule.permission, name)
        else:
            demand(grant, rule.permission, *rule.services(request))

    async def _name_of(self, service_id: str) -> str:
        """Return the service of a registration.

        An id may be unknown only because this replica is behind, so the replica catches
        up with the log before it gives up. Raises UnknownServiceId.
        """
        name = self._context.discovery.name_of(service_id)
        if name is None:
            await self._context.reach(CONSISTENT)
            name = self._context.discovery.name_of(service_id)
        if name is None:
            raise UnknownServiceId("no present or recent registration has this id")
        return name


async def full_id(context: ServerContext, request: Request) -> ServiceId:
    """Return the full id of the registration in the path, resolving a short id.

    Raises AmbiguousId, or any error that ``ServerContext.reach`` raises.
    """
    if JUDGED in request:
        return ServiceId(request[JUDGED].service_id)
    return await _meant(context, request, Permission.DISCOVER, None, by_address=False)


async def _meant(
    context: ServerContext,
    request: Request,
    permission: Permission,
    grant: Grant | None,
    *,
    by_address: bool,
) -> ServiceId:
    """Return the full registration id for the id in the request's path.

    The client may have sent a short id (see `short_ids.py`), which can match several
    registrations. We first look among the services for which the client has
    ``permission``. If nothing matches, the id is returned as it was sent.
    """
    sent, short_ids = ServiceId(request.match_info["service_id"]), context.short_ids

    def covers(permission: Permission, service: str) -> bool:
        return grant is None or grant.allows(permission, service)

    if short_ids.is_exact(sent, partial(covers, permission)):
        return sent
    meant = partial(short_ids.meant, sent, by_address=by_address)
    is_read = request.method in pages.READS
    if is_read and (found := await meant(partial(covers, permission))):
        return found
    if not is_read or grant is not None:
        # Catch up first: a replica that is behind may not know all registrations that
        # the short id matches.
        await context.reach(CONSISTENT)
    # If the client may see the registration but not change it, resolve the id anyway,
    # so that the refusal names the missing permission.
    found = await meant(partial(covers, permission))
    return found or await meant(partial(covers, Permission.DISCOVER)) or sent


def grant_of(request: Request, gate: Gate, authorization: str | None) -> Grant | None:
    """Return what the client of a request may do. Raises like ``Gate.admit``."""
    return gate.admit(caller_of(request), _token(request, authorization))


def _token(request: Request, authorization: str | None) -> str | None:
    return request.headers.get(TOKEN_HEADER) or authorization


def _is_login_probe(request: Request, error: RegistryError) -> bool:
    """True if the console has only asked whether it must show its login page."""
    is_asking = PAGE_HEADER in request.headers and route_template(request) == "/access"
    return is_asking and isinstance(error, TokenRequired)


def _is_by_browser(request: Request) -> bool:
    if request.method in pages.READS:
        return pages.may_be_browser(request.headers)
    # ``may_be_browser`` has an extra test for headless browsers. A write does not need
    # that test, because even a headless browser sends the Origin header with a write.
    return pages.is_by_browser(request.headers)


def _page_refusal(request: Request, gate: Gate) -> str:
    """Return why a browser's request is refused, or "" if it is allowed."""
    assert isinstance(request, web.Request)
    if request.method in pages.READS:
        is_known = _is_known_by_token(request, gate)
        return pages.foreign_reader(request, is_known_by_token=is_known)
    return pages.foreign(request) or page_obstacle(request, gate)


def _recheck_permission(
    request: Request, permission: Permission, patterns: tuple[str, ...]
) -> None:
    """Raise if the client of a stream has lost a part of ``permission``.

    ``patterns`` are the service name patterns for which the client had that permission
    when the stream began.
    """
    if judge_again(request):
        permit(request, permission, *patterns)


def page_obstacle(request: web.Request, gate: Gate) -> str:
    """Return why the web console may not send writes to this URL, or "" if it may.

    A client that logs in with a token may write at any URL. Without tokens, the browser
    must have opened the console at `localhost`. In either case, the client's
    permissions are checked separately.
    """
    return "" if _is_known_by_token(request, gate) else pages.unsafe_address(request)


def _is_known_by_token(request: Request, gate: Gate) -> bool:
    return not gate.is_open and not caller_of(request).is_by_socket


def permit(request: Request, permission: Permission, *services: str) -> None:
    """Raise NotPermitted unless the client has ``permission`` for ``services``.

    Handlers call this for the services that are named in the request's body.
    """
    if JUDGED in request:
        demand(request[JUDGED].grant, permission, *services)


def permit_found(request: Request, permission: Permission, *services: str) -> None:
    """Like ``permit``, for services that the client did not name itself.

    Use this for services that the handler found in the catalog. The error message names
    such a service only if the client may discover it.
    """
    demand_for_found(judged_grant(request), permission, *services)


def may(request: Request, permission: Permission, service: str) -> bool:
    """True if the client has this permission. Use it to tailor a response."""
    grant = judged_grant(request)
    return grant is None or grant.allows(permission, service)


def seen_by(request: Request) -> Sees:
    """Return a function that tells whether the client may discover a service."""
    return partial(may, request, Permission.DISCOVER)


def judged_grant(request: Request) -> Grant | None:
    """Return the grant of a permitted request, or None if it uses no token."""
    return request[JUDGED].grant if JUDGED in request else None


def signed(request: Request, reason: str) -> str:
    """Return ``reason`` with "by NAME" in front, if a person sent the request.

    That way, the history shows who took the action. NAME is the name of the person's
    token. If the token belongs to a program, ``reason`` stays as it is, because the
    name of such a token may reveal a service (see ``token_name_for``).
    """
    grant = judged_grant(request)
    if grant is None or not grant.is_person:
        return reason
    # The name comes first, because a long reason is truncated at its end.
    return f"by {grant.name}: {reason}" if reason else f"by {grant.name}"


def user_of(request: Request) -> str:
    """Return the user that a request counts towards; see ``budgets.fair_share``."""
    grant = judged_grant(request)
    if grant is not None and grant.name and grant is not LOCAL:
        return grant.name
    named = is_forwarded(request) and named_address(request.headers)
    return named or request.remote or ""


def judged_service(request: Request) -> str:
    """Return the service that owns the registration id in the path, or "".

    This is the service for which the guard checked the client's permission. Use it
    instead of looking up the id again: by the time that the body has arrived, the id
    may belong to another service.
    """
    return request[JUDGED].service if JUDGED in request else ""


def origin_of(request: Request) -> str:
    """Return the client's address, or "" if a proxy or health check sent this."""
    return "" if is_forwarded(request) else request.remote or ""


def is_forwarded(request: Request) -> bool:
    """True if a request came through a proxy, or from a health check."""
    if isinstance(request, PlainRequest):
        return request.sent.head.is_forwarded
    return any(map(request.headers.__contains__, FORWARDED))


def caller_of(request: Request) -> ConnectionPeer:
    """Return what is known of the client from its connection."""
    if isinstance(request, PlainRequest):
        caller = request.protocol.caller
    elif request.transport is None:
        return ConnectionPeer(request.remote or "")
    else:
        caller = caller_at(request.transport, request.remote or "")
    if caller.is_local and is_forwarded(request):
        return replace(caller, is_local=False)
    return caller
