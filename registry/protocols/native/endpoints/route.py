"""`/route`: picks the instances to call, from this replica's memory.

The same request gets a different instance each time. HTTP caches must therefore not
store the responses. HEAD is not allowed, because it would advance the load balancer
without returning an instance.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import partial

import orjson
from aiohttp import web
from msgspec.structs import asdict

from registry.discovery.copies.linked import source_of
from registry.discovery.reads import EVERY, PLAIN, Consistency
from registry.errors import NoAvailableInstance, RegistryError, UnknownService
from registry.http.access.grants import Permission
from registry.http.access.judged import judge_again
from registry.http.access.rules import Rule
from registry.http.answers import (
    INDEX_HEADER,
    JSON_TYPE,
    Answer,
    Reply,
    Source,
    age_headers,
    json_response,
    struct_response,
)
from registry.http.callers import client_of, note
from registry.http.connections.request_queue import Priority
from registry.http.guard import permit, user_of
from registry.http.problems import problem_document, problem_response
from registry.http.request import Request
from registry.http.warnings import warn
from registry.limits.budgets.cache import Cache
from registry.model import BreakerState, Instance
from registry.protocols.frontend import Context
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import (
    datacenters,
    options,
    parameters,
    route_options,
)
from registry.protocols.native.problems import Problems
from registry.protocols.native.rules import READ, named
from registry.protocols.schemes import shown_scheme
from registry.routing.callers.lookups import FOUND, PICK, UNMATCHED
from registry.routing.picks.request import Candidacy, Picked, PickRequest
from registry.selection.pools import ROUND_ROBIN
from registry.support.names.labels import labels_of
from registry.wire import routing as wire

PICK_HEADER = "X-Registry-Pick"
NO_STORE = {"Cache-Control": "no-store"}
# The size limit of the cache of serialized round-robin responses, and the estimated
# overhead of each cached response besides its body.
MAX_ROTATIONS_BYTES, PICK_BYTES = 32 * 1024 * 1024, 400
# How long we use a service's cached round-robin list before we ask the picker whether
# plain round robin still applies. Watching the service's index is not enough: the
# picker can start to skip an instance, or to give it trial calls, while the index stays
# the same.
PLAIN_FOR_S = 0.1


@dataclass(slots=True)
class _Rotation:
    """A service's instances for round robin, and whose turn it is.

    ``index`` is the Raft index of the service's last change. The object is valid until
    the service changes again.

    The reply for each instance is serialized when it is first needed, and is then
    cached in ``replies``.
    """

    index: int
    instances: Sequence[Instance]
    turn: int
    replies: dict[int, Reply] = field(default_factory=dict)
    size_bytes: int = PICK_BYTES
    until_s: float = 0.0


_PICK: Problems = (*problems.READ, UnknownService, NoAvailableInstance)


class RouteApi(Endpoints):
    """Handlers for picks."""

    subject = "Picking"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._rotations: Cache[str, _Rotation] = Cache(
            MAX_ROTATIONS_BYTES, keeps_newest=True
        )

    @Endpoint(
        "GET /route/{service_name}",
        "Pick an instance for a call",
        rule=READ,
        is_fast=True,
        allows_head=False,
        takes=(*route_options.OPTIONS, *options.CONSISTENCY),
        answer=wire.Picked,
        headers=datacenters.LINK_HEADERS,
        refused=_PICK,
    )
    async def route(self, request: Request) -> Answer:
        name = parameters.ANY_NAME.read(request)
        query = request.query
        wanted = route_options.by_query(name, query)
        consistency = _consistency(request)
        provenance = await self._context.reach(consistency)
        if consistency is not PLAIN:
            wanted = replace(wanted, is_fresh=True)
        age = age_headers(provenance)
        try:
            picked = self._pick(request, wanted)
        except RegistryError as error:
            link = datacenters.headers_for(self._context, request, name)
            return problem_response(error, age | link)
        headers, source = _headers(picked.index) | age, None
        headers |= datacenters.link_headers(self._context, picked.service)
        if picked.lease is not None:
            headers[PICK_HEADER] = picked.lease.pick
        if query:
            known = self._context.discovery.candidates(name, EVERY).instances
            options.warn_of_ignored_filters(query, known, partial(warn, request))
        elif not picked.failover_from:
            source = Source(
                (self, name), lambda: None, partial(self._pick_plainly, name)
            )
        body = orjson.dumps(self._document(picked, request))
        return Reply(200, (*headers.items(), JSON_TYPE), body, source)

    @Endpoint(
        "POST /route",
        "Several picks. Each succeeds or fails by itself",
        rule=Rule(Permission.DISCOVER, is_routine=True),
        priority=Priority.BATCH,
        takes=options.CONSISTENCY,
        body=route_options.SCHEMA,
        example={"picks": [{"service": "my-service"}]},
        answer=wire.Picks,
        headers=(datacenters.LINK_AGE_HEADER,),
        refused=(*problems.READ, *problems.BODY),
    )
    async def route_many(self, request: Request) -> web.Response:
        body = await self._context.read_body(request)
        wanted = route_options.many(body, partial(warn, request))
        consistency = _consistency(request)
        provenance = await self._context.reach(consistency)
        judge_again(request)
        picks = [_permitted(request, each) for each in wanted]
        is_fresh = consistency is not PLAIN
        # Pace the work, because a hundred picks of large services take a long time.
        paced = self._context.pacer.lane("picks").paced(picks)
        answers = [
            self._answer(request, pick, is_fresh=is_fresh) async for pick in paced
        ]
        headers = NO_STORE | age_headers(provenance)
        catalog = self._context.catalog
        sources = {source_of(catalog, str(one.get("service", ""))) for one in answers}
        headers |= datacenters.oldest_link(self._context, sources - {""})
        return json_response(orjson.dumps({"picks": answers}), headers)

    @Endpoint(
        "POST /route/{service_name}/trial",
        "Get the permit for a trial call to a half-open instance",
        rule=Rule(Permission.REPORT, named, is_routine=True),
        priority=Priority.BATCH,
        takes=(route_options.ON_TRIAL,),
        answer=wire.TrialPermit,
        refused=problems.READ,
    )
    async def trial(self, request: Request) -> web.Response:
        """Grant a trial call to a client that does its own load balancing.

        The response is an empty object if no trial call is granted.
        """
        name = parameters.ANY_NAME.read(request)
        instances = route_options.ON_TRIAL.read(request.query) or ()
        await self._context.reach()
        lease = self._context.picker.permit_ahead(name, instances)
        answer = wire.TrialPermit()
        if lease is not None:
            _, host, port = lease.key
            lease_ms = round((lease.ends_s - lease.began_s) * 1000)
            answer = wire.TrialPermit(lease.pick, lease_ms, host, port)
        return struct_response(answer, NO_STORE)

    def _pick(self, request: Request, wanted: PickRequest) -> Picked:
        """Pick an instance and record the lookup.

        If the pick failed over to another service, the client is recorded as a caller
        of both services. It does not count as having found no instance.
        """
        name, way = wanted.name, PICK
        try:
            user = user_of(request) if wanted.lease_ms else ""
            picked = self._context.picker.pick(wanted, user)
            if picked.failover_from:
                note(self._context.lookups, request, FOUND + PICK, name)
                name = picked.service
        except NoAvailableInstance, UnknownService:
            self._count_refusal(request, name)
            # The pick failed. If the client's own zone or filters may be the cause,
            # mark the recorded lookup as UNMATCHED, which means "no instance fits what
            # this caller asks for".
            #
            # Do not mark a retry (a pick with `exclude`), because that client has
            # already got an instance. Do not mark a failure that only the policy's
            # routes caused either, because the routes are checked anyway when the
            # service's state is computed.
            if (wanted.zone or not wanted.filters.is_empty) and not wanted.exclude:
                way += UNMATCHED
            raise
        finally:
            note(self._context.lookups, request, way, name)
        return picked

    def _count_refusal(self, request: Request, name: str) -> None:
        """Count a failed pick as a failed call in the traffic metrics.

        This is done only if the caller also reports its successful calls.
        """
        client = client_of(request)
        if client is not None and self._context.reports.has_successes(name, client):
            self._context.traffic.add(
                name, client, calls=1, errors=1, results={"no_instance": 1}
            )

    def _pick_plainly(self, name: str) -> Reply | None:
        """Return the next round-robin pick, or None if the full picker is needed."""
        context, rotation = self._context, self._rotations.get(name)
        index, now_s = context.discovery.service_index(name), context.clock.now_s()
        if rotation is None or rotation.index != index or now_s >= rotation.until_s:
            pool = context.picker.plain(name)
            if pool is None or pool.index != index:
                return None
            if rotation is None or rotation.index != index:
                # Start a new rotation at a random instance. Otherwise all replicas
                # would pick the same instance first, and again after each cache
                # eviction.
                last = (
                    rotation.turn
                    if rotation
                    else int(context.random() * len(pool.instances))
                )
                rotation = _Rotation(index, pool.instances, last)
                self._rotations.put(name, rotation, rotation.size_bytes)
            rotation.until_s = now_s + PLAIN_FOR_S
        turn = rotation.turn = (rotation.turn + 1) % len(rotation.instances)
        context.metrics.observe_pick(name, ROUND_ROBIN)
        if turn not in rotation.replies:
            picked = context.picker.picked_plainly(
                name, index, rotation.instances[turn]
            )
            # Copy the bytes, because orjson's result keeps its whole buffer allocated.
            body = bytes(memoryview(orjson.dumps(self._document(picked))))
            rotation.replies[turn] = Reply(
                200, (*_headers(index).items(), JSON_TYPE), body
            )
            rotation.size_bytes += len(body) + PICK_BYTES
            # Mark the entry as used. Otherwise resizing the entry could evict it.
            self._rotations.touch(name)
            self._rotations.resize(name, rotation.size_bytes)
        reply = rotation.replies[turn]
        # The headers about a datacenter's link contain the link's current age, so they
        # are not cached.
        if rotation.instances[turn].registration.datacenter:
            link = datacenters.link_headers(context, name)
            return Reply(200, (*link.items(), *reply.headers), reply.body)
        return reply

    def _answer(
        self, request: Request, wanted: PickRequest | RegistryError, *, is_fresh: bool
    ) -> dict[str, object]:
        if isinstance(wanted, RegistryError):
            return {"problem": problem_document(wanted)}
        if is_fresh:
            wanted = replace(wanted, is_fresh=True)
        try:
            return self._document(self._pick(request, wanted), request)
        except RegistryError as error:
            return {"service": wanted.name, "problem": problem_document(error)}

    def _own_address(self, request: Request | None) -> str:
        view = self._context.view()
        if view.is_reader and request is not None:
            # Read replicas run behind a load balancer and share one name and
            # certificate, so use the name that the client connected to.
            scheme = "https" if self._context.config.tls.cert_file else "http"
            host = request.headers.get("Host")
            return f"{scheme}://{host}" if host else ""
        return next(
            (m.advertise for m in view.members if m.node_id == view.node_id), ""
        )

    def _document(
        self, picked: Picked, request: Request | None = None
    ) -> dict[str, object]:
        document: dict[str, object] = {
            "service": picked.service,
            "index": picked.index,
            "policy": picked.policy,
            "panic": picked.is_panic,
        }
        if picked.failover_from:
            document["failover_from"] = picked.failover_from
        lease = picked.lease
        if lease is not None:
            document["pick"] = lease.pick
            document["lease_ms"] = round((lease.ends_s - lease.began_s) * 1000)
            if lease.is_permit:
                document["trial"] = True
            if address := self._own_address(request):
                document["report_to"] = f"{address}/report"
        document["instance"] = _chosen_fields(picked)
        if picked.alternates:
            document["alternates"] = [_fields(i) for i in picked.alternates]
        document["retry"] = asdict(picked.retry)
        if picked.candidacies:
            document["candidates"] = [_candidacy(v) for v in picked.candidacies]
        return document


def _headers(index: int) -> dict[str, str]:
    return {INDEX_HEADER: str(index), **NO_STORE}


def _consistency(request: Request) -> Consistency:
    return options.service_options(request.rel_url)[1]


def _chosen_fields(picked: Picked) -> dict[str, object]:
    fields = _fields(picked.instance)
    fields["effective_weight"] = round(picked.effective_weight, 3)
    if picked.in_flight is not None:
        fields["inflight"] = picked.in_flight
    return fields


def _fields(instance: Instance) -> dict[str, object]:
    """Return an instance's fields for a pick.

    Empty fields are left out, and so are fields that change with each heartbeat.
    """
    registration, breaker = instance.registration, instance.breaker
    state = BreakerState.CLOSED if breaker is None else breaker.state
    fields: dict[str, object] = {
        "service_id": registration.service_id,
        "host": registration.host,
        "port": registration.port,
        "weight": registration.weight,
        "breaker": state.value,
    }
    fields |= labels_of(registration)
    if datacenter := registration.datacenter:
        fields["datacenter"] = datacenter
        if registration.is_held_back:
            fields["held_back"] = True
    if registration.tags:
        fields["tags"] = registration.tags
    if registration.metadata:
        fields["metadata"] = registration.metadata
    if scheme := shown_scheme(registration):
        fields["scheme"] = scheme
    return fields


def _candidacy(candidacy: Candidacy) -> dict[str, object]:
    registration = candidacy.instance.registration
    fields: dict[str, object] = {
        "service_id": registration.service_id,
        "host": registration.host,
        "port": registration.port,
        "kept": not candidacy.reason,
    }
    if datacenter := registration.datacenter:
        fields["datacenter"] = datacenter
    if candidacy.reason:
        fields["reason"] = candidacy.reason
    else:
        fields["effective_weight"] = round(candidacy.weight, 3)
    return fields


def _permitted(
    request: Request, wanted: PickRequest | RegistryError
) -> PickRequest | RegistryError:
    """Return the pick, or an error if the client may not discover the service."""
    if isinstance(wanted, RegistryError):
        return wanted
    try:
        permit(request, Permission.DISCOVER, wanted.name)
    except RegistryError as error:
        return error
    return wanted
