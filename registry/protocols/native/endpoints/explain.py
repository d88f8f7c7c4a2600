"""Explains states: `/why`, the history of changes, and single registrations.

Like other reads, these take ``min_index``, ``consistent`` and ``stale``.
"""

import re
from collections.abc import Sequence
from functools import partial

import msgspec
import orjson
from aiohttp import web
from msgspec.structs import asdict, replace

from registry.catalog.records import POSITION_BITS
from registry.diagnosis.client_troubles import ClientTrouble
from registry.diagnosis.refusals import Refusal
from registry.diagnosis.why.explainer import Why
from registry.diagnosis.why.findings import Explanation
from registry.diagnosis.why.why_links import link_states
from registry.errors import UnknownServiceId
from registry.fields import ANY_NAME
from registry.health.plan import Plan
from registry.http.access.grants import EVERY, Right
from registry.http.answers import json_response, read_headers
from registry.http.guard import may, permit, permit_found
from registry.http.problems import problem_response
from registry.http.warnings import warn
from registry.model import Drain, Instance, Transition
from registry.names.hidden_names import Sees, cause_for, line_for
from registry.names.remote_names import is_remote
from registry.protocols.native.endpoints import Endpoints, handles
from registry.protocols.native.messages import datacenters, options, parameters
from registry.protocols.native.messages.explained import (
    explained_fields,
    listed_fields,
    machine_fields,
    registered_as,
)
from registry.protocols.native.messages.render import (
    cause_fields,
    timestamp,
    without_secrets,
)
from registry.protocols.registrations.checks import lenient_fields
from registry.replication.readiness import degraded
from registry.service_states.answers import States
from registry.service_states.dependencies import Dependencies
from registry.service_states.verdict import HealthState

MAX_HISTORY = 50
# The beginning of an IP address. Such a text would also be a valid service name.
_IP = re.compile(r"\d+\.\d+\.\d+\.\d+|[0-9a-fA-F]*:[0-9a-fA-F:]*:")


class ExplainApi(Endpoints):
    """Handlers that explain the state of services and instances."""

    @handles("GET /history")
    async def latest(self, request: web.Request) -> web.Response:
        """The last changes of all services, newest first."""
        limit = options.LIMIT.read(request.query) or options.SHOWN_CHANGES
        names = options.WATCHED.read(request.query)
        headers = await self._reach(request)
        added = options.datacenters(request.query, partial(warn, request), names)
        linked = datacenters.asked_for(self._context, request, names, added)
        headers |= datacenters.oldest_link(self._context, linked)
        lines = self._context.catalog.latest(limit, names, added)
        shown = [
            {"service_name": name, **_line(_line_for(request, name, line))}
            for name, line in lines
        ]
        return json_response(orjson.dumps({"history": shown}), headers)

    @handles("GET /services/{service_name}/history")
    async def history(self, request: web.Request) -> web.Response:
        """Newest first."""
        name = parameters.ANY_NAME.read(request)
        headers = await self._reach(request)
        headers |= datacenters.headers_for(self._context, request, name)
        lines = self._context.catalog.history(name)[::-1][:MAX_HISTORY]
        shown = [_line(_line_for(request, name, line)) for line in lines]
        document = {"service_name": name, "history": shown}
        return json_response(orjson.dumps(document), headers)

    @handles("GET /services/{service_name}/registrations")
    async def registrations(self, request: web.Request) -> web.Response:
        """Every registration, where other lists have each address once."""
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
        document: dict[str, object] = {
            "service_name": name,
            "total": total,
            "registrations": [listed_fields(i, why) async for i in lane.paced(own)],
        }
        if len(ids) > limit:
            document["next"] = ids[limit - 1]
        return json_response(orjson.dumps(document), headers)

    @handles("GET /instances/{service_id}")
    async def instance(self, request: web.Request) -> web.Response:
        """One registration, also after its end."""
        parameters.ANY_ID.read(request)
        headers = await self._reach(request)
        service_id = await self._service_id(request)
        if (name := self._context.discovery.name_of(service_id)) is not None:
            # The id may have moved to another service during the wait.
            permit_found(request, Right.DISCOVER, name)
        if is_remote(service_id):
            headers |= datacenters.link_headers(self._context, service_id)
        catalog = self._context.catalog
        why = self._context.why
        instance, lease = registered_as(service_id, why), catalog.lease(service_id)
        if instance is not None and lease is not None:
            r = lease.registration
            fields = explained_fields(instance, why)
            fields["lease"] = {
                "ttl_seconds": r.ttl_seconds,
                "last_heartbeat": timestamp(lease.heartbeat_ms),
                "expired": lease.expired,
                "renewed_index": lease.renewed_at >> POSITION_BITS,
            }
            plans = why.plans(replace(r, checks=()))
            fields["check"] = without_secrets(_plan(plans[0])) if plans else None
            drain = self._context.discovery.drain(instance)
            fields["drain"] = None if drain is None else _drain(drain)
            return json_response(orjson.dumps(fields), headers)
        gone = catalog.gone(service_id)
        if gone is None:
            error = UnknownServiceId("no present or recent registration has this id")
            return problem_response(error, headers)
        r = gone.registration
        fields = {
            "service_id": service_id,
            "service_name": r.name,
            "host": r.host,
            "port": r.port,
            "status": "gone",
            **cause_fields(cause_for(gone.cause, _sees(request))),
            "at": timestamp(gone.at_ms),
            "last_heartbeat": timestamp(gone.heartbeat_ms),
            "registered_at": timestamp(r.registered_at_ms),
            "revivable": catalog.holder(service_id) is not None,
        }
        if r.copy is not None:
            fields["sync"], fields["origin"] = r.copy.sync, r.copy.origin
        if client_id := why.client_id(service_id):
            fields["client_id"] = client_id
        return json_response(orjson.dumps(fields), headers)

    @handles("GET /why")
    async def why(self, request: web.Request) -> web.Response:
        asked = options.QUESTION.read(request.query) or ""
        headers = await self._reach(request)
        why, is_exact = self._context.why, bool(options.EXACT.read(request.query))
        explanation = await why.explain(
            asked,
            _sees(request),
            is_exact=is_exact,
            may_set_policy=may(request, Right.POLICY, asked),
        )
        if explanation.matched == "nothing":
            # The question may match something that the client is not allowed to see.
            permit(request, Right.DISCOVER, _service_of(asked))
        sees = _sees(request)
        known = Dependencies(self._context, self._context.traffic, sees)
        document = _document(explanation, why)
        if explanation.links:
            catalog, now_ms = self._context.catalog, self._context.clock.wall_ms()
            links = link_states(catalog, explanation.links, now_ms)
            document["links"] = msgspec.to_builtins(links)
        names = (*explanation.lost, *explanation.names) or (asked,)
        lane = self._context.pacer.lane("why")
        found = {n: one async for n in lane.paced(names) if (one := known.finding(n))}
        lost = (one for name, one in explanation.lost.items() if name not in found)
        if outages := list(map(asdict, (*found.values(), *lost))):
            document["outages"] = outages
        states = States(self._context, self._context.traffic, sees)
        seen = lane.paced(filter(sees, dict.fromkeys(names)))
        judged = [states.of(name) async for name in seen]
        if known_states := [
            one for one in judged if one.health is not HealthState.UNKNOWN
        ]:
            document["states"] = msgspec.to_builtins(known_states)
        return json_response(orjson.dumps(document), headers)

    @handles("GET /refusals")
    async def refusals(self, request: web.Request) -> web.Response:
        """The writes that this replica refused, newest first."""
        limit = options.REFUSED_LIMIT.read(request.query) or options.SHOWN_REFUSALS
        name = options.REFUSED_NAME.read(request.query) or ""
        latest = self._context.refusals.latest(name, limit)
        shown = [{k: v for k, v in _refusal(r).items() if v} for r in latest]
        troubles = self._context.refusals.troubles.recent(self._context.clock.now_s())
        named = [one for one in troubles if name in ("", one.subject, one.client)]
        return json_response(orjson.dumps({"refusals": shown, **_troubles(named)}))

    async def _reach(self, request: web.Request) -> dict[str, str]:
        """Wait for the wanted consistency; return the index and the age as headers."""
        _, consistency = options.services_options(request.rel_url)
        provenance = await self._context.reach(consistency)
        return read_headers(self._context.discovery.index, provenance)


def _line_for(request: web.Request, name: str, line: Transition) -> Transition:
    may_set_policy = may(request, Right.POLICY, name)
    return line_for(line, _sees(request), may_set_policy=may_set_policy)


def _sees(request: web.Request) -> Sees:
    return partial(may, request, Right.DISCOVER)


def _service_of(query: str) -> str:
    """Return the service that a query may name; EVERY: it is about an address."""
    is_name = ANY_NAME.fullmatch(query) is not None
    return query if is_name and _IP.match(query) is None else EVERY


def _plan(plan: Plan) -> dict[str, object]:
    return {
        "kind": plan.kind,
        "path": plan.path,
        "interval_seconds": plan.interval_s,
        "timeout_seconds": plan.timeout_s,
        "failures": plan.failures,
        "successes": plan.successes,
        "expected_status": plan.expected_status,
        **(lenient_fields(plan.other, plan.host) if plan.is_lenient else {}),
    }


def _document(of: Explanation, why: Why) -> dict[str, object]:
    view = of.view
    return {
        "query": of.query,
        "matched": of.matched,
        "names": of.names,
        "counts": {"instances": of.total, "healthy": of.healthy},
        "findings": [
            {"code": f.code, "text": f.text, "advice": f.advice} for f in of.findings
        ],
        "instances": [_found(i, of, why) for i in of.instances],
        "drains": [{"service_id": i, **_drain(d)} for i, d in of.drains],
        "gone": [_line(t) for t in of.gone],
        "history": [_line(t) for t in of.history],
        "shared_addresses": [{"address": a, "services": n} for a, n in of.shared],
        "refusals": [_refusal(r) for r in of.refusals],
        "nearest": of.nearest,
        "replica": {
            "node_id": view.node_id,
            "role": view.role,
            "caught_up": view.caught_up,
            "index": view.applied_index,
            "degraded": degraded(view),
        },
        "machines": [machine_fields(machine, why) for machine in of.machines],
        **_troubles(of.client_troubles),
    }


def _troubles(troubles: Sequence[ClientTrouble]) -> dict[str, object]:
    return {"client_troubles": list(map(asdict, troubles))} if troubles else {}


def _found(instance: Instance, of: Explanation, why: Why) -> dict[str, object]:
    fields = explained_fields(instance, why)
    if ids := of.sharing.get(instance.registration.service_id):
        fields["service_ids"] = ids
        if client_ids := {i: of.client_ids[i] for i in ids if i in of.client_ids}:
            fields["client_ids"] = client_ids
    return fields


def _line(line: Transition) -> dict[str, object]:
    return {
        "at": timestamp(line.at_ms),
        "service_id": line.service_id,
        "host": line.host,
        "port": line.port,
        "from": line.before,
        "to": line.after,
        **cause_fields(line.cause, line.after),
        "index": line.position >> POSITION_BITS,
    }


def _drain(drain: Drain) -> dict[str, object]:
    return {
        "reason": drain.reason,
        "at": timestamp(drain.at_ms),
        "limit_seconds": drain.limit_seconds,
    }


def _refusal(refusal: Refusal) -> dict[str, object]:
    fields = asdict(refusal)
    return {"at": timestamp(fields.pop("at_ms")), **fields}
