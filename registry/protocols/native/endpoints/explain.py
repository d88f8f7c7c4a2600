"""Explains states: `/why`, the history of changes, and single registrations.

Like other reads, these take ``min_index``, ``consistent`` and ``stale``.
"""

import re
from functools import partial
from typing import Any

import msgspec
import orjson
from aiohttp import web
from msgspec import UNSET, UnsetType
from msgspec.structs import asdict, replace

from registry.diagnosis.refusals import Refusal
from registry.diagnosis.reused_addresses import reused_addresses
from registry.diagnosis.service_states.answers import States
from registry.diagnosis.service_states.dependencies import Dependencies
from registry.diagnosis.why.explainer import Why
from registry.diagnosis.why.findings import Explanation
from registry.diagnosis.why.why_links import link_states
from registry.discovery.hidden_names import Sees, cause_for, line_for
from registry.errors import AmbiguousId, InvalidField, UnknownServiceId
from registry.health.leases.check_plan import Plan
from registry.http.access.grants import EVERY, Permission
from registry.http.access.rules import KNOWN, Rule
from registry.http.answers import json_response, read_headers, struct_response
from registry.http.connections.request_queue import Priority
from registry.http.guard import may, permit, permit_found, seen_by
from registry.http.problems import problem_response
from registry.http.warnings import warn
from registry.model import Drain, Instance, Transition
from registry.protocols.frontend import Context
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import datacenters, options, parameters
from registry.protocols.native.messages.explained import (
    explained,
    machine_details,
    probes_of,
    registered_as,
)
from registry.protocols.native.messages.permitted import part_headers, part_of
from registry.protocols.native.messages.render import cause_fields, without_secrets
from registry.protocols.native.rules import ALL, READ, READ_SOME, watched
from registry.protocols.registrations.checks import lenient_fields
from registry.protocols.schemes import app_protocol_of, scheme_of
from registry.replication.readiness import degraded
from registry.state.catalog.instances.tombstones import Gone
from registry.state.catalog.records import POSITION_BITS, Lease
from registry.support.names.remote_names import is_among, is_remote
from registry.support.wording.redaction import redact_url
from registry.wire import explanations as wire
from registry.wire.fields import ANY_NAME
from registry.wire.instances import Drain as ShownDrain
from registry.wire.instances import Registered, Registrations
from registry.wire.states import HealthState
from registry.wire.times import time_of

MAX_HISTORY = 50
# Matches text that begins like an IP address. A text such as `10.0.0.1` is also a valid
# service name. If it matches this pattern, `_service_of` treats it as an address.
_IP = re.compile(r"\d+\.\d+\.\d+\.\d+|[0-9a-fA-F]*:[0-9a-fA-F:]*:")

READ_ID = Rule(Permission.DISCOVER, is_by_id=True)


class ExplainApi(Endpoints):
    """Handlers that explain the state of services and instances."""

    subject = "Explaining"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        refused = {"registry_token_refusals_total": context.refusals.tokens.totals}
        context.metrics.register_families(lambda: refused)

    @Endpoint(
        "GET /why",
        "Why a service or an instance is in its present state, and what to try",
        rule=READ_SOME,
        priority=Priority.COSTLY,
        takes=(options.QUESTION, options.EXACT, *options.CONSISTENCY),
        answer=wire.Why,
        refused=problems.READ,
    )
    async def why(self, request: web.Request) -> web.Response:
        asked = options.QUESTION.read(request.query) or ""
        headers = await self._reach(request)
        why, is_exact = self._context.why, bool(options.EXACT.read(request.query))
        explanation = await why.explain(
            asked,
            seen_by(request),
            is_exact=is_exact,
            may_set_policy=may(request, Permission.POLICY, asked),
        )
        if explanation.matched == "nothing":
            # The search covered only what the client may see, so the query could still
            # match something that is hidden from the client. "No match" might then be
            # wrong. So respond with 403, unless the client may discover the services
            # that the query could be about.
            permit(request, Permission.DISCOVER, _service_of(asked))
        sees = seen_by(request)
        known = Dependencies(self._context, self._context.versions, sees)
        answer = _why(explanation, why)
        if explanation.links:
            catalog, now_ms = self._context.catalog, self._context.clock.wall_ms()
            answer.links = link_states(catalog, explanation.links, now_ms)
        names = (*explanation.lost, *explanation.names) or (asked,)
        lane = self._context.pacer.lane("why")
        found = {n: one async for n in lane.paced(names) if (one := known.finding(n))}
        lost = (one for name, one in explanation.lost.items() if name not in found)
        answer.outages = [*found.values(), *lost] or UNSET
        states = States(self._context, self._context.versions, sees)
        seen = lane.paced(filter(sees, dict.fromkeys(names)))
        judged = [states.of(name) async for name in seen]
        known_states = [one for one in judged if one.health is not HealthState.UNKNOWN]
        answer.states = known_states or UNSET
        return struct_response(answer, headers)

    @Endpoint(
        "GET /instances/{service_id}",
        "One registration, even for about a day after it has ended",
        rule=READ_ID,
        takes=options.CONSISTENCY,
        answer=(wire.Living, wire.Gone),
        headers=datacenters.LINK_HEADERS,
        refused=(*problems.READ, UnknownServiceId, AmbiguousId),
    )
    async def instance(self, request: web.Request) -> web.Response:
        parameters.ANY_ID.read(request)
        headers = await self._reach(request)
        service_id = await self._service_id(request)
        if (name := self._context.discovery.name_of(service_id)) is not None:
            # Check the permission again. While we waited to catch up, the id may have
            # moved to another service, which the client may not be allowed to see.
            permit_found(request, Permission.DISCOVER, name)
        if is_remote(service_id):
            headers |= datacenters.link_headers(self._context, service_id)
        catalog = self._context.catalog
        why = self._context.why
        instance, lease = registered_as(service_id, why), catalog.lease(service_id)
        if instance is not None and lease is not None:
            drain = self._context.discovery.drain(instance)
            return json_response(_living_body(instance, lease, drain, why), headers)
        gone = catalog.tombstones.get(service_id)
        if gone is None:
            error = UnknownServiceId("no present or recent registration has this id")
            return problem_response(error, headers)
        return struct_response(_gone(gone, why, seen_by(request)), headers)

    @Endpoint(
        "GET /services/{service_name}/registrations",
        "Every registration of a service, even where several share an address",
        rule=READ,
        priority=Priority.COSTLY,
        takes=(*options.REGISTRATIONS, *options.CONSISTENCY),
        answer=Registrations,
        headers=datacenters.LINK_HEADERS,
        refused=problems.READ,
    )
    async def registrations(self, request: web.Request) -> web.Response:
        """List every registration. Other lists show each address only once."""
        name = parameters.ANY_NAME.read(request)
        wanted = parameters.values(options.REGISTRATIONS, request.query)
        limit = wanted.pop("limit", options.SHOWN_REGISTRATIONS)
        after = wanted.pop("after", "")
        headers = await self._reach(request)
        headers |= datacenters.headers_for(self._context, request, name)
        why = self._context.why
        ids, total = await why.page(name, after=after, limit=limit + 1, **wanted)
        found = filter(None, (registered_as(i, why) for i in ids[:limit]))
        # An id may have moved to another service during the search.
        own = (each for each in found if each.registration.name == name)
        lane = self._context.pacer.lane("why")
        listed = [explained(Registered, one, why) async for one in lane.paced(own)]
        following = ids[limit - 1] if len(ids) > limit else UNSET
        return struct_response(Registrations(name, total, listed, following), headers)

    @Endpoint(
        "GET /services/{service_name}/history",
        "The last changes of a service's instances, with their causes",
        rule=READ,
        priority=Priority.COSTLY,
        takes=options.CONSISTENCY,
        answer=wire.History,
        headers=datacenters.LINK_HEADERS,
        refused=problems.READ,
    )
    async def history(self, request: web.Request) -> web.Response:
        """List the last changes of one service, newest first."""
        name = parameters.ANY_NAME.read(request)
        headers = await self._reach(request)
        headers |= datacenters.headers_for(self._context, request, name)
        lines = self._context.catalog.history.of(name)[::-1][:MAX_HISTORY]
        shown = [_line_for(request, name, line) for line in lines]
        return struct_response(wire.History(name, shown), headers)

    @Endpoint(
        "GET /history",
        "The last changes of all services, with their causes",
        rule=Rule(Permission.DISCOVER, watched),
        priority=Priority.COSTLY,
        takes=(options.WATCHED, *options.OF_ALL, options.LIMIT, *options.CONSISTENCY),
        answer=wire.Changes,
        headers=(datacenters.LINK_AGE_HEADER,),
        refused=problems.READ,
    )
    async def latest(self, request: web.Request) -> web.Response:
        """List the last changes of all services, newest first."""
        limit = options.LIMIT.read(request.query) or options.SHOWN_CHANGES
        names = options.WATCHED.read(request.query)
        headers = await self._reach(request)
        added = options.datacenters(request.query, partial(warn, request), names)
        linked = datacenters.asked_for(self._context, request, names, added)
        headers |= datacenters.oldest_link(self._context, linked)
        history, own = self._context.catalog.history, list[str]()
        if part := None if names else part_of(request):
            async for some in self._context.pacer.lane("why").slices(history.names()):
                own += (one for one in some if part.has(one) and is_among(one, added))
        lines = history.latest(limit, own if part else names, added)
        shown = [
            wire.Change(name, **asdict(_line_for(request, name, line)))
            for name, line in lines
        ]
        answer = wire.Changes(shown, partial=bool(part) or UNSET)
        return struct_response(answer, headers | part_headers(part))

    @Endpoint(
        "GET /refusals",
        "Writes that this replica refused, with the errors",
        rule=ALL,
        priority=Priority.COSTLY,
        takes=(options.REFUSED_NAME, options.REFUSED_LIMIT),
        answer=wire.Refusals,
        refused=(InvalidField,),
    )
    async def refusals(self, request: web.Request) -> web.Response:
        """List the writes that this replica refused, newest first."""
        limit = options.REFUSED_LIMIT.read(request.query) or options.SHOWN_REFUSALS
        name = options.REFUSED_NAME.read(request.query) or ""
        latest = self._context.refusals.latest(name, limit)
        shown = [_refusal(one, if_empty=UNSET) for one in latest]
        troubles = self._context.refusals.troubles.recent(self._context.clock.now_s())
        named = [one for one in troubles if name in ("", one.subject, one.client)]
        ignored = self._context.refusals.ignored_checks(self._context.catalog)
        ignored = [one for one in ignored if name in ("", one.name, one.service_id)]
        answer = wire.Refusals(shown, named or UNSET, ignored or UNSET)
        if self._context.registrar.settings.exclusive:
            reused = reused_addresses(self._context.catalog)
            answer.reused_addresses = [
                r for r in reused if name in ("", r.name)
            ] or UNSET
        return struct_response(answer)

    @Endpoint(
        "GET /refusals/tokens",
        "Removed or expired tokens that this replica has refused lately",
        rule=KNOWN,
        priority=Priority.COSTLY,
        answer=wire.RefusedTokens,
    )
    async def refused_tokens(self, request: web.Request) -> web.Response:
        refused, now_s = self._context.refusals.tokens, self._context.clock.now_s()
        return struct_response(refused.recent(now_s, seen_by(request)))

    async def _reach(self, request: web.Request) -> dict[str, str]:
        """Wait until the requested consistency is reached.

        Return the headers that give the index and the age of the data.
        """
        _, consistency = options.services_options(request.rel_url)
        provenance = await self._context.reach(consistency)
        return read_headers(self._context.discovery.index, provenance)


def _line_for(request: web.Request, name: str, line: Transition) -> wire.Transition:
    may_set_policy = may(request, Permission.POLICY, name)
    return _line(line_for(line, seen_by(request), may_set_policy=may_set_policy))


def _service_of(query: str) -> str:
    """Return the service that the text of a `/why` query could be about.

    If the text looks like a service name, return the text. Otherwise, as for an IP
    address, it could be about any service, so return EVERY.
    """
    is_name = ANY_NAME.fullmatch(query) is not None
    return query if is_name and _IP.match(query) is None else EVERY


def _living_body(
    instance: Instance, lease: Lease, drain: Drain | None, why: Why
) -> bytes:
    plans = why.plans(replace(lease.registration, checks=()))
    living = explained(
        wire.Living,
        instance,
        why,
        probes=probes_of(instance.registration, why) or UNSET,
        lease=wire.Lease(
            ttl_seconds=lease.registration.ttl_seconds,
            last_heartbeat=time_of(lease.heartbeat_ms),
            expired=lease.expired,
            renewed_index=lease.renewed_at >> POSITION_BITS,
        ),
        check=_plan(plans[0]) if plans else None,
        drain=None if drain is None else _drain(drain),
    )
    fields = msgspec.to_builtins(living)
    if plans and (plan := plans[0]).is_lenient:
        # A lenient check is our best guess at a check that the registry cannot run
        # itself. Its response has an extra field that is named after the kind of check
        # that the client sent, and that name can be any text. A struct needs fixed
        # field names, so we add the extra fields here, after the struct has been
        # converted to a dict.
        fields["check"] |= without_secrets(lenient_fields(plan.other, plan.host))
    if instance.registration.check is None:
        # If no check was registered, earlier releases put `check` and `drain` at the
        # end of the JSON object. Keep that order of fields.
        fields |= {name: fields.pop(name) for name in ("check", "drain")}
    return orjson.dumps(fields)


def _gone(gone: Gone, why: Why, sees: Sees) -> wire.Gone:
    r = gone.registration
    return wire.Gone(
        service_id=r.service_id,
        service_name=r.name,
        host=r.host,
        port=r.port,
        status="gone",
        **cause_fields(cause_for(gone.cause, sees)),
        at=time_of(gone.at_ms),
        last_heartbeat=time_of(gone.heartbeat_ms),
        registered_at=time_of(r.registered_at_ms),
        revivable=why.catalog.holder(r.service_id) is not None,
        sync=r.copy.sync if r.copy else UNSET,
        origin=r.copy.origin if r.copy else UNSET,
        client_id=why.client_id(r.service_id) or UNSET,
    )


def _plan(plan: Plan) -> wire.Plan:
    return wire.Plan(
        kind=plan.kind,
        path=redact_url(plan.path),
        interval_seconds=plan.interval_s,
        timeout_seconds=plan.timeout_s,
        failures=plan.failures,
        successes=plan.successes,
        expected_status=plan.expected_status,
    )


def _why(of: Explanation, why: Why) -> wire.Why:
    view = of.view
    return wire.Why(
        query=of.query,
        matched=of.matched,
        names=list(of.names),
        counts=wire.Counts(instances=of.total, healthy=of.healthy),
        findings=list(of.findings),
        instances=[_found(instance, of, why) for instance in of.instances],
        drains=[_drain(drain, service_id) for service_id, drain in of.drains],
        gone=list(map(_line, of.gone)),
        history=list(map(_line, of.history)),
        shared_addresses=[wire.SharedAddress(a, list(names)) for a, names in of.shared],
        refusals=[_refusal(one, if_empty="") for one in of.refusals],
        nearest=list(of.nearest),
        replica=wire.Replica(
            view.node_id, view.role, view.caught_up, view.applied_index, degraded(view)
        ),
        machines=[machine_details(machine, why) for machine in of.machines],
        client_troubles=list(of.client_troubles) or UNSET,
    )


def _found(instance: Instance, of: Explanation, why: Why) -> wire.Found:
    found = explained(wire.Found, instance, why)
    ids = of.sharing.get(instance.registration.service_id, ())
    found.probes = probes_of(instance.registration, why) or UNSET
    found.scheme = scheme_of(instance.registration)
    found.app_protocol = app_protocol_of(instance.registration)
    found.service_ids = [*ids] or UNSET
    found.client_ids = {i: of.client_ids[i] for i in ids if i in of.client_ids} or UNSET
    return found


def _line(line: Transition) -> wire.Transition:
    return wire.Transition(
        at=time_of(line.at_ms),
        service_id=line.service_id,
        host=line.host,
        port=line.port,
        before=line.before,
        after=line.after,
        **cause_fields(line.cause, line.after),
        index=line.position >> POSITION_BITS,
    )


def _drain(drain: Drain, service_id: str | UnsetType = UNSET) -> ShownDrain:
    return ShownDrain(
        service_id=service_id,
        reason=drain.reason,
        at=time_of(drain.at_ms),
        limit_seconds=drain.limit_seconds,
    )


def _refusal(refusal: Refusal, *, if_empty: str | UnsetType) -> wire.Refusal:
    fields: dict[str, Any] = {k: v or if_empty for k, v in asdict(refusal).items()}
    del fields["at_ms"]
    return wire.Refusal(at=time_of(refusal.at_ms), **fields)
