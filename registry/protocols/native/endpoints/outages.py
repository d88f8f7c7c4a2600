"""Reports the services that are down, their callers, and the hosts with failures."""

from collections.abc import Hashable

import msgspec
from aiohttp import web

from registry.diagnosis.service_states.answers import can_dismiss, ends_elections
from registry.diagnosis.service_states.dependencies import Dependencies
from registry.diagnosis.service_states.verdict import verdict_of
from registry.discovery.machines.failures import failures_of
from registry.discovery.reads import CONSISTENT, Consistency
from registry.errors import InvalidField, NotDown
from registry.http.access.grants import Permission
from registry.http.answers import (
    INDEX_HEADER,
    fast_struct_response,
    json_response,
    read_headers,
)
from registry.http.connections.request_queue import Priority
from registry.http.guard import judged_grant, seen_by
from registry.limits.budgets.cache import Cache
from registry.protocols.frontend import Context
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import options, parameters
from registry.protocols.native.rules import DECLARE, READ, READ_SOME
from registry.routing.callers.suggestions import Suggestions
from registry.state.catalog.commands import Dismiss
from registry.state.catalog.outages.outage_kinds import ServiceState
from registry.state.catalog.outcomes import Code
from registry.wire.machines import Failures
from registry.wire.outages import Dismissed, Edges, OutageList, ServiceCallers
from registry.wire.states import HealthState
from registry.wire.versions import feature_is_off

SHOWN_OUTAGES, SHOWN_DEPENDENCIES = 100, 500
# Each open console polls `/failures`, and building the response reads the whole
# catalog. The response is therefore cached, for KEPT_FOR_S times the number of
# instances, but at most for MAX_KEPT_S.
KEPT_FOR_S, MAX_KEPT_S = 0.000_1, 30.0
# The most responses to `/failures` that are cached. One response is cached for each set
# of permissions.
MAX_KEPT = 100

_NOTHING_TO_DISMISS = {
    HealthState.DOWN: "still has instances, and only their loss can be dismissed. It is"
    " down until its calls succeed again: mend it or its policy, or drain it."
    " `registry why` says more",
    HealthState.DEGRADED: "is not down, and has lost no instance: `registry why` says"
    " what to do about its problems",
    HealthState.HEALTHY: "is not down: it lists an instance",
    HealthState.IDLE: "is not down: it has not failed, and no caller misses it",
    HealthState.UNKNOWN: "is not down: no service has this name, and no caller asks"
    " for it",
}


class OutagesApi(Endpoints):
    """Handlers for outages and callers."""

    subject = "Outages and callers"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._suggestions = Suggestions(context)
        self._failures: Cache[Hashable, tuple[bytes, float]] = Cache(MAX_KEPT)

    @Endpoint(
        "GET /outages",
        "The services that are down, and unknown names that callers ask for",
        rule=READ_SOME,
        priority=Priority.COSTLY,
        takes=(options.OUTAGES_LIMIT, *options.CONSISTENCY),
        answer=OutageList,
        refused=problems.READ,
    )
    async def outages(self, request: web.Request) -> web.Response:
        limit = options.OUTAGES_LIMIT.read(request.query) or SHOWN_OUTAGES
        headers = await self._reach(options.consistency(request.rel_url))
        found = await self._of(request).outages(limit)
        names = [one.service_name for one in found.unknown_names]
        nearest = await self._nearest(request, *names)
        for one, name in zip(found.unknown_names, nearest, strict=True):
            one.nearest = name
        return fast_struct_response(found, headers)

    @Endpoint(
        "POST /services/{service_name}/dismiss",
        "Accept that a service is down, has lost instances, or has no leader",
        rule=DECLARE,
        answer=Dismissed,
        refused=(*problems.WRITE, InvalidField, NotDown),
    )
    async def dismiss(self, request: web.Request) -> web.Response:
        """Dismiss a service's outage. Dismissing it again also succeeds."""
        context, name = self._context, parameters.NAME.read(request)
        deadline_s = context.deadline_s()
        await self._reach(CONSISTENT)
        catalog, at_ms = context.catalog, context.clock.wall_ms()
        verdict = verdict_of(catalog, context.versions, name, at_ms)
        health = verdict.health
        is_typo = health is HealthState.UNKNOWN and name in catalog.callers.of_service
        if not (can_dismiss(verdict) or is_typo or health is HealthState.DISMISSED):
            raise NotDown(f"{name} {_NOTHING_TO_DISMISS[health]}")
        outage = catalog.outages.get(name)
        expected = outage.position if outage else catalog.setbacks.last_failure(name)
        if ends_elections(verdict):
            expected = 0
        command = Dismiss(name=name, expected=expected, at_ms=at_ms)
        applied = await context.proposals.propose(command, deadline_s=deadline_s)
        if applied.outcome.code is not Code.OK:
            changes = "returned, failed or taken the lead"
            raise NotDown(f"an instance of {name} has {changes} meanwhile")
        health = verdict_of(context.catalog, context.versions, name, at_ms).health
        answer = Dismissed(name, "dismissed", health)
        return fast_struct_response(answer, {INDEX_HEADER: str(context.catalog.index)})

    @Endpoint(
        "GET /services/{service_name}/callers",
        "The callers of a service, and the services that it calls",
        rule=READ,
        priority=Priority.COSTLY,
        takes=options.CONSISTENCY,
        answer=ServiceCallers,
        refused=problems.READ,
    )
    async def callers(self, request: web.Request) -> web.Response:
        name = parameters.ANY_NAME.read(request)
        headers = await self._reach(options.consistency(request.rel_url))
        found = await self._of(request).of_service(name)
        if found.state is ServiceState.UNKNOWN:
            (found.nearest,) = await self._nearest(request, name)
        return fast_struct_response(found, headers)

    @Endpoint(
        "GET /dependencies",
        "All pairs of a caller and a service",
        rule=READ_SOME,
        priority=Priority.COSTLY,
        takes=(options.DEPENDENCIES_LIMIT, *options.CONSISTENCY),
        answer=Edges,
        refused=problems.READ,
    )
    async def dependencies(self, request: web.Request) -> web.Response:
        limit = options.DEPENDENCIES_LIMIT.read(request.query) or SHOWN_DEPENDENCIES
        headers = await self._reach(options.consistency(request.rel_url))
        return fast_struct_response(await self._of(request).edges(limit), headers)

    @Endpoint(
        "GET /failures",
        "The hosts of failing instances",
        rule=READ_SOME,
        priority=Priority.COSTLY,
        takes=options.CONSISTENCY,
        answer=Failures,
        refused=problems.READ,
    )
    async def failures(self, request: web.Request) -> web.Response:
        provenance = await self._context.reach(options.consistency(request.rel_url))
        headers = read_headers(self._context.catalog.index, provenance)
        context, permissions = self._context, _permissions(request)
        body, until_s = self._failures.get(permissions, (b"", 0.0))
        if context.clock.now_s() >= until_s:
            body = msgspec.json.encode(await failures_of(context, seen_by(request)))
            kept_s = min(MAX_KEPT_S, KEPT_FOR_S * context.catalog.instances.count)
            self._failures.put(permissions, (body, context.clock.now_s() + kept_s), 1)
        return json_response(body, headers)

    async def _reach(self, wanted: Consistency) -> dict[str, str]:
        provenance, catalog = await self._context.reach(wanted), self._context.catalog
        if not catalog.rules.outages:
            advice = "outages and callers are known after `registry upgrade finalize`"
            raise feature_is_off(catalog.rules.schema, advice)
        return read_headers(catalog.index, provenance)

    def _of(self, request: web.Request) -> Dependencies:
        return Dependencies(self._context, self._context.versions, seen_by(request))

    async def _nearest(self, request: web.Request, *names: str) -> list[str | None]:
        return await self._suggestions.of(
            names, _permissions(request), seen_by(request)
        )


def _permissions(request: web.Request) -> Hashable:
    """Return a cache key that is equal for clients that discover the same services."""
    grant = judged_grant(request)
    return grant and (grant.is_admin, grant.services.get(Permission.DISCOVER))
