"""`/route`: picks the instances to call, from this replica's memory.

The same request gets another instance each time. So caches must not store the answers,
and there is no HEAD.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial

import orjson
from aiohttp import web
from msgspec.structs import asdict

from registry.errors import RegistryError
from registry.http.access.grants import Right
from registry.http.answers import INDEX_HEADER, age_headers, json_response
from registry.http.guard import permit
from registry.http.problems import problem_document, problem_response
from registry.http.warnings import warn
from registry.labels import (
    labels_of,
)
from registry.model import BreakerState, Instance
from registry.protocols.frontend import Context
from registry.protocols.native.endpoints import Endpoints, handles
from registry.protocols.native.messages import options, parameters, route_options
from registry.routing.picks.request import Picked, PickRequest, Verdict
from registry.services.discovery import EVERY, PLAIN, Consistency

PICK_HEADER = "X-Registry-Pick"
NO_STORE = {"Cache-Control": "no-store"}


class RouteApi(Endpoints):
    """Handlers for picks."""

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        # Called with each target of a plain pick, and its service.
        self.learn: Callable[[bytes, str], None] = lambda *_: None

    @handles("GET /route/{service_name}")
    async def route(self, request: web.Request) -> web.Response:
        name = parameters.NAME.read(request)
        query = request.rel_url.query
        wanted = route_options.by_query(name, query)
        consistency = _consistency(request)
        provenance = await self._context.reach(consistency)
        if consistency is not PLAIN:
            wanted = replace(wanted, is_fresh=True)
        age = age_headers(provenance)
        try:
            picked = self._context.picker.pick(wanted)
        except RegistryError as error:
            return problem_response(error, age)
        headers = self.headers(picked.index) | age
        if picked.lease is not None:
            headers[PICK_HEADER] = picked.lease.pick
        if query:
            known = self._context.discovery.candidates(name, EVERY).instances
            options.doubt_filters(query, known, partial(warn, request))
        else:
            target = request.raw_path.encode("utf-8", "surrogateescape")
            self.learn(target, name)
        return json_response(orjson.dumps(self._document(picked)), headers)

    @handles("POST /route")
    async def route_many(self, request: web.Request) -> web.Response:
        """Several picks. Each succeeds or fails by itself."""
        body = await self._context.read_body(request)
        wanted = route_options.many(body, partial(warn, request))
        picks = [_permitted(request, each) for each in wanted]
        consistency = _consistency(request)
        provenance = await self._context.reach(consistency)
        is_fresh = consistency is not PLAIN
        # A hundred picks of large services take long.
        paced = self._context.pacer.lane("picks").paced(picks)
        answers = [self._answer(pick, is_fresh=is_fresh) async for pick in paced]
        headers = NO_STORE | age_headers(provenance)
        return json_response(orjson.dumps({"picks": answers}), headers)

    def headers(self, index: int) -> dict[str, str]:
        """Return the headers of a pick.

        ``index`` is that of the service's last change.
        """
        return {INDEX_HEADER: str(index), **NO_STORE}

    def plain_body(self, name: str, index: int, instance: Instance) -> bytes:
        """Return the body of a plain pick that chose this instance.

        ``index`` is that of the service's last change.
        """
        picked = self._context.picker.picked_plainly(name, index, instance)
        return orjson.dumps(self._document(picked))

    def _answer(
        self, wanted: PickRequest | RegistryError, *, is_fresh: bool
    ) -> dict[str, object]:
        if isinstance(wanted, RegistryError):
            return {"problem": problem_document(wanted)}
        if is_fresh:
            wanted = replace(wanted, is_fresh=True)
        try:
            return self._document(self._context.picker.pick(wanted))
        except RegistryError as error:
            return {"service": wanted.name, "problem": problem_document(error)}

    def _document(self, picked: Picked) -> dict[str, object]:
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
            view = self._context.view()
            own = (m.advertise for m in view.members if m.node_id == view.node_id)
            if address := next(own, ""):
                document["report_to"] = f"{address}/report"
        document["instance"] = _chosen_fields(picked)
        if picked.alternates:
            document["alternates"] = [_fields(i) for i in picked.alternates]
        document["retry"] = asdict(picked.retry)
        if picked.verdicts:
            document["candidates"] = [_verdict(v) for v in picked.verdicts]
        return document


def _consistency(request: web.Request) -> Consistency:
    return options.service_options(request.rel_url)[1]


def _chosen_fields(picked: Picked) -> dict[str, object]:
    fields = _fields(picked.instance)
    fields["effective_weight"] = round(picked.effective_weight, 3)
    if picked.in_flight is not None:
        fields["inflight"] = picked.in_flight
    return fields


def _fields(instance: Instance) -> dict[str, object]:
    """Return an instance's fields, without empty ones and those a renewal changes."""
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
    if registration.tags:
        fields["tags"] = registration.tags
    if registration.metadata:
        fields["metadata"] = registration.metadata
    return fields


def _verdict(verdict: Verdict) -> dict[str, object]:
    registration = verdict.instance.registration
    fields: dict[str, object] = {
        "service_id": registration.service_id,
        "host": registration.host,
        "port": registration.port,
        "kept": not verdict.reason,
    }
    if verdict.reason:
        fields["reason"] = verdict.reason
    else:
        fields["effective_weight"] = round(verdict.weight, 3)
    return fields


def _permitted(
    request: web.Request, wanted: PickRequest | RegistryError
) -> PickRequest | RegistryError:
    """Return the pick, or an error if the client may not discover the service."""
    if isinstance(wanted, RegistryError):
        return wanted
    try:
        permit(request, Right.DISCOVER, wanted.name)
    except RegistryError as error:
        return error
    return wanted
