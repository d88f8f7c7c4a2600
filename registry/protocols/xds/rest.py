"""`POST /v3/discovery:…`: Envoy's REST discovery, as long polling.

A request waits until something changes. If nothing does, it gets 304, which Envoy
treats as "nothing new".

Envoy asks for clusters and for routes in separate requests, possibly to different
replicas. While a route names a cluster that Envoy does not have, Envoy fails the
route's calls with 503. No replica knows which resources an Envoy has, so we use delays
to enforce this order:

    new clusters at once -> routes after a delay -> removal of the former clusters
"""

import asyncio
from functools import partial

from aiohttp import web

from registry.discovery.watch import LATE_WAIT_S
from registry.errors import NoLeader, NotFound, RegistryError
from registry.http.access.grants import EVERY, Permission
from registry.http.access.judged import judge_again
from registry.http.access.rules import Rule
from registry.http.answers import AGE_HEADER, pieces_response
from registry.http.callers import note
from registry.http.connections.request_queue import Priority
from registry.http.guard import judged_grant, permit
from registry.http.mounts import Mount, Route
from registry.http.problems import error_response
from registry.http.request import Request
from registry.http.watchers import WAS_HELD
from registry.protocols.frontend import Context
from registry.protocols.xds import rest_requests
from registry.protocols.xds.clusters import REST_TIMEOUT_MS
from registry.protocols.xds.rejections import Rejections
from registry.protocols.xds.resource_cache import ResourceCache
from registry.protocols.xds.resources import ResourceType
from registry.protocols.xds.rest_answers import Answers, Question, RestResponse, wake
from registry.protocols.xds.rest_requests import DiscoveryRequest
from registry.routing.callers.lookups import READ, WATCH
from registry.state.catalog.outages.callers import EVERYTHING
from registry.support.bounded_map import BoundedMap

SENT_UNTIL_REJECTED = 3
# The number of subscriptions whose recent responses ``Repeats`` remembers. Beyond that,
# it forgets the subscription that has gone longest without a response.
MAX_REMEMBERED = 10_000
_SENDS_REMEMBERED = 12

PREFIX = "/v3/"
# The body limit is high, because Envoy lists all its extensions in each request.
MAX_BODY_BYTES = 512 * 1024
TIMEOUT_HEADER = "X-Envoy-Expected-Rq-Timeout-Ms"
# A request may wait for a change. The wait lasts up to this fraction of the timeout in
# TIMEOUT_HEADER. A request without that header gets an immediate response.
HELD_SHARE = 0.8
MAX_HELD_S = 300.0
# A version that an Envoy seems to reject is sent again only after this pause.
REJECTED_PAUSE_S = 5.0
LEADER_CHECK_S = 1.0
# How long we delay new routes, so that Envoy can first get their clusters and
# endpoints. A longer delay is safer for a busy Envoy, but only clients with stable
# cluster names (see ``subsets``) get it. A positional name such as `shop/0` can change
# its meaning with the policy, so calls can go to the wrong subset during the delay.
ROUTES_DELAY_S, STABLE_ROUTES_DELAY_S = 0.8, 2.0

_PATHS = {
    f"{PREFIX}discovery:clusters": ResourceType.CLUSTER,
    f"{PREFIX}discovery:endpoints": ResourceType.ENDPOINTS,
    f"{PREFIX}discovery:routes": ResourceType.ROUTE,
}
# This access rule names no services, because the names are in the request's body. The
# handler checks the permissions for them.
_RULE = Rule(Permission.DISCOVER, is_routine=True)
_TOO_LARGE = f"a discovery request may have at most {MAX_BODY_BYTES} bytes"
_NO_REASON = "unknown: Envoy gives none over REST; see its log"


class RestDiscovery:
    """Serves xDS over REST. A wildcard covers the services that the token may see."""

    def __init__(
        self, context: Context, cache: ResourceCache, rejections: Rejections
    ) -> None:
        self._context = context
        self._cache = cache
        self._rejections = rejections
        self._answers = Answers(cache)
        self._repeats = Repeats()
        self._held = 0
        self._timer: asyncio.TimerHandle | None = None
        self._is_stopping = False

    def mount(self) -> Mount:
        return Mount(
            prefix=PREFIX,
            routes=[
                Route(
                    "POST", path, partial(self._discover, kind), _RULE, Priority.WATCH
                )
                for path, kind in _PATHS.items()
            ],
            authorization=lambda request: request.headers.get("Authorization"),
            error_response=_error_response,
            end_watches=self._end_watches,
        )

    def _end_watches(self) -> None:
        self._is_stopping = True
        self._answers.wake_all()

    async def _discover(self, kind: ResourceType, request: web.Request) -> web.Response:
        gate = self._context.gate
        held_s = gate.longest_wait_s(judged_grant(request), _held_s(request))
        until_s = self._context.clock.now_s() + held_s
        host = request.headers.get("Host", "")
        body = await self._context.read_large_body(request, MAX_BODY_BYTES, _TOO_LARGE)
        asked = rest_requests.read(body, kind, host)
        question, grant = self._question(request, kind, asked), judged_grant(request)
        await self._reach()
        self._note(request, kind, asked)
        with self._answers.using(question) as answer:
            await answer.refresh()
            unwanted = asked.version
            if asked.rejection is not None:
                unwanted = asked.nonce or answer.version
                self._reject(asked, kind, unwanted, asked.rejection)
            elif self._repeats.is_rejected(request, asked, answer):
                self._reject(asked, kind, answer.version, _NO_REASON)
                pause_ends_s = self._context.clock.now_s() + REJECTED_PAUSE_S
                await self._wait(request, answer, min(until_s, pause_ends_s))
            if answer.version in (asked.version, unwanted) or self._is_behind(asked):
                await self._wait(request, answer, until_s)
            # Capture the response before the delay begins. If the routes change during
            # the delay, those newer routes need a delay of their own.
            version, pieces = answer.version, answer.pieces
            is_new = version not in (asked.version, unwanted)
            if is_new and kind is ResourceType.ROUTE and asked.version and held_s:
                due_s = self._routes_due_s(asked, held_s)
                is_new = await self._wait_for(due_s, request, answer, until_s)
            headers = await self._reach()
            judge_again(request)
            # If the token's permissions changed during the wait, the response may no
            # longer fit them. Send 304 in that case, and Envoy will ask again.
            if judged_grant(request) is not grant:
                is_new &= self._question(request, kind, asked) == question
            if not is_new:
                return web.Response(status=304, headers=headers)
            if self._is_behind(asked):
                raise NoLeader(
                    "this replica has lost its leader, so the version that the client"
                    " has may be newer: ask another replica"
                )
            self._repeats.sent(request, asked, answer, version)
            return pieces_response(pieces, headers)

    def _note(
        self, request: web.Request, kind: ResourceType, asked: DiscoveryRequest
    ) -> None:
        # Record which services the client calls. An Envoy that subscribes to all
        # clusters also asks for the endpoints of each cluster, possibly at other
        # replicas. Those requests do not show which services it really calls. We
        # recognize them by their timeout: the clusters that we send tell Envoy to ask
        # for endpoints with the timeout REST_TIMEOUT_MS.
        has_our_cluster = (
            kind is ResourceType.ENDPOINTS
            and asked.is_envoy
            and request.headers.get(TIMEOUT_HEADER) == str(REST_TIMEOUT_MS)
        )
        services = {EVERYTHING}
        if not (asked.is_wildcard or has_our_cluster):
            services = set(self._cache.called(kind, asked.names))
        way = WATCH if _held_s(request) else READ
        name = asked.node_cluster or asked.node_id
        note(self._context.lookups, request, way, lambda _: services, name)

    def _routes_due_s(self, asked: DiscoveryRequest, held_s: float) -> float:
        delay_s = ROUTES_DELAY_S
        if self._cache.has_stable_names(asked.client, asked.caller):
            # Do not delay the routes for longer than the request may wait. Otherwise
            # the client might never get routes while policies keep changing.
            delay_s = max(delay_s, min(STABLE_ROUTES_DELAY_S, held_s))
        return self._cache.former.changed_s + delay_s

    async def _wait_for(
        self, due_s: float, request: web.Request, answer: RestResponse, until_s: float
    ) -> bool:
        """Wait until ``due_s`` on the event loop's clock.

        Return False if the request's deadline ``until_s`` comes first.
        """
        loop = asyncio.get_running_loop()
        # Wait in a loop, because a further change ends ``_wait`` early.
        while (left_s := due_s - loop.time()) > 0:
            now_s = self._context.clock.now_s()
            if now_s >= until_s:
                return False
            await self._wait(request, answer, min(until_s, now_s + left_s))
        return True

    def _is_behind(self, asked: DiscoveryRequest) -> bool:
        """True if this replica may be behind the version that the client already has.

        Envoy asks the replicas in turn, and must not flip between old and new state.
        """
        return bool(asked.version) and not self._context.discovery.is_fresh()

    def _question(
        self, request: web.Request, kind: ResourceType, asked: DiscoveryRequest
    ) -> Question:
        """Return the key under which clients share a response. Raises NotPermitted."""
        services = {self._cache.service_of(kind, name) for name in asked.names}
        permit(request, Permission.DISCOVER, *sorted(services))
        readable: tuple[str, ...] = ()
        if asked.is_wildcard:
            grant = judged_grant(request)
            readable = (EVERY,)
            if grant is not None and not grant.is_admin:
                readable = grant.services.get(Permission.DISCOVER, ())
        return Question(kind, asked.client, asked.caller, asked.names, readable)

    async def _reach(self) -> dict[str, str]:
        """Raise an error unless this replica may serve reads (invariant I10).

        Return the header that says how stale the response may be, if that header is
        needed.
        """
        age_ms = (await self._context.reach()).age_ms
        return {} if age_ms is None else {AGE_HEADER: str(age_ms)}

    async def _wait(
        self, request: web.Request, answer: RestResponse, until_s: float
    ) -> None:
        """Wait until the response has another version, or the time is over."""
        wait_s = until_s - self._context.clock.now_s()
        if self._is_stopping:
            wait_s = min(wait_s, LATE_WAIT_S)
        if wait_s <= 0:
            return
        loop = asyncio.get_running_loop()
        waiter: asyncio.Future[None] = loop.create_future()
        answer.waiting[waiter] = answer.version
        answer.follow()
        timer = loop.call_later(wait_s, wake, waiter)
        request[WAS_HELD] = True
        self._held += 1
        self._check_leader_later()
        try:
            await self._context.watchers.hold(request, waiter)
        finally:
            timer.cancel()
            del answer.waiting[waiter]
            self._held -= 1

    def _check_leader(self) -> None:
        """If this replica has no leader, wake all waiting requests.

        Their clients can then try other replicas.
        """
        self._timer = None
        if not self._context.discovery.is_fresh():
            self._answers.wake_all()
        self._check_leader_later()

    def _check_leader_later(self) -> None:
        if self._held and self._timer is None:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(LEADER_CHECK_S, self._check_leader)

    def _reject(
        self, asked: DiscoveryRequest, kind: ResourceType, version: str, reason: str
    ) -> None:
        self._rejections.note(asked.node_id, kind, version, reason, "rest")


def _held_s(request: web.Request) -> float:
    text = request.headers.get(TIMEOUT_HEADER, "").strip()
    if not (text.isascii() and text.isdigit()):
        return 0.0
    return min(MAX_HELD_S, float(text) / 1000 * HELD_SHARE)


def _error_response(request: Request, error: RegistryError) -> web.Response:
    if isinstance(error, NotFound) and not error.detail:
        error = NotFound(f"REST discovery has these paths: {', '.join(_PATHS)}")
    return error_response(request, error)


class Repeats:
    """Detects that an Envoy rejects a response. Over REST, Envoy sends no NACK.

    After a rejection, Envoy just asks again with the version that it had before. One
    repeated request does not prove a rejection, because a response may be lost, and
    several Envoys may share a node id. We assume a rejection once we have sent the same
    version several times on one connection, and Envoy has still not accepted it.

    Clients can send any text as a node id or a version, so we store only hashes of
    them.
    """

    def __init__(self) -> None:
        # The responses that we have recently sent. The key is a hash of an Envoy's node
        # id and of what it asked for. The value has one hash per response, computed
        # from the connection, the version that Envoy had, and the version that we sent.
        self._sent = BoundedMap[int, tuple[int, ...]](MAX_REMEMBERED)

    def is_rejected(
        self, request: web.Request, asked: DiscoveryRequest, answer: RestResponse
    ) -> bool:
        """True if this request shows that its client rejects the current version."""
        subscription = hash((asked.node_id, answer.question))
        if asked.version == answer.version:
            self._sent.pop(subscription, None)
        send = _send(request, asked, answer.version)
        times = self._sent.get(subscription, ()).count(send)
        return times >= SENT_UNTIL_REJECTED

    def sent(
        self,
        request: web.Request,
        asked: DiscoveryRequest,
        answer: RestResponse,
        version: str,
    ) -> None:
        """Record that a version was sent.

        Only Envoys are tracked, because other tools repeat a request without rejecting
        anything.
        """
        if asked.is_envoy:
            subscription = hash((asked.node_id, answer.question))
            sends = (*self._sent.pop(subscription, ()), _send(request, asked, version))
            self._sent.put(subscription, sends[-_SENDS_REMEMBERED:])


def _send(request: web.Request, asked: DiscoveryRequest, version: str) -> int:
    return hash((request.get_extra_info("peername"), asked.version, version))
