"""Services that are down, who calls whom, and where the failures are."""

from collections.abc import Hashable
from dataclasses import dataclass, field
from functools import partial

import msgspec
from aiohttp import web

from registry.catalog.commands import Dismiss
from registry.catalog.outages import ServiceState
from registry.catalog.outcomes import Code
from registry.errors import NotDown, UpgradePending
from registry.http.access.grants import Right
from registry.http.answers import INDEX_HEADER, json_response, read_headers
from registry.http.guard import judged_grant, may
from registry.protocols.frontend import Context
from registry.protocols.native.endpoints import Endpoints, handles
from registry.protocols.native.messages import options, parameters
from registry.services.callers.dependencies import Dependencies, outage_metrics
from registry.services.discovery import CONSISTENT, Consistency
from registry.services.failures import failures_of

SHOWN_OUTAGES, SHOWN_DEPENDENCIES = 100, 500
# Each open console asks every few seconds, but the nearest name and the failures take a
# search of the whole catalog. So they are kept for this time for each instance in it.
KEPT_FOR_S = 0.000_1
# A service counts as so many instances.
NAME_COSTS = 50
MAX_KEPT, MAX_KEPT_S = 1_000, 30.0

_NOT_DOWN = {
    ServiceState.UP: "it lists an instance",
    ServiceState.IDLE: "it has not failed, and no caller misses it",
    ServiceState.UNKNOWN: "no service has this name, and no caller asks for it",
}
_encode = msgspec.json.Encoder().encode


@dataclass(slots=True)
class _Kept:
    nearest: dict[str, str | None] = field(default_factory=dict)
    failures: bytes = b""


class OutagesApi(Endpoints):
    """Handlers for outages and callers."""

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        # By what the client may discover.
        self._kept: dict[Hashable, _Kept] = {}
        self._kept_until_s = 0.0
        context.metrics.register_families(partial(outage_metrics, context.catalog))

    @handles("GET /outages")
    async def outages(self, request: web.Request) -> web.Response:
        limit = options.OUTAGES_LIMIT.read(request.query) or SHOWN_OUTAGES
        headers = await self._reach(options.consistency(request.rel_url))
        return json_response(_encode(await self._of(request).outages(limit)), headers)

    @handles("GET /services/{service_name}/callers")
    async def callers(self, request: web.Request) -> web.Response:
        name = parameters.NAME.read(request)
        headers = await self._reach(options.consistency(request.rel_url))
        return json_response(_encode(await self._of(request).of_service(name)), headers)

    @handles("GET /dependencies")
    async def dependencies(self, request: web.Request) -> web.Response:
        limit = options.DEPENDENCIES_LIMIT.read(request.query) or SHOWN_DEPENDENCIES
        headers = await self._reach(options.consistency(request.rel_url))
        return json_response(_encode(await self._of(request).edges(limit)), headers)

    @handles("GET /failures")
    async def failures(self, request: web.Request) -> web.Response:
        provenance = await self._context.reach(options.consistency(request.rel_url))
        headers = read_headers(self._context.catalog.index, provenance)
        kept, sees = self._kept_for(request), partial(may, request, Right.DISCOVER)
        kept.failures = kept.failures or _encode(await failures_of(self._context, sees))
        return json_response(kept.failures, headers)

    @handles("POST /services/{service_name}/dismiss")
    async def dismiss(self, request: web.Request) -> web.Response:
        """A repeated dismissal succeeds, too."""
        context, name = self._context, parameters.NAME.read(request)
        deadline_s = context.deadline_s()
        await self._reach(CONSISTENT)
        state = context.catalog.state_of(name)
        is_asked_for = name in context.catalog.callers.of_service
        if state in _NOT_DOWN and not (state is ServiceState.UNKNOWN and is_asked_for):
            raise NotDown(f"{name} is not down: {_NOT_DOWN[state]}")
        outage, at_ms = context.catalog.outages.get(name), context.clock.wall_ms()
        expected = outage.position if outage else 0
        command = Dismiss(name=name, expected=expected, at_ms=at_ms)
        applied = await context.proposals.propose(command, deadline_s=deadline_s)
        if applied.outcome.code is not Code.OK:
            raise NotDown(f"an instance of {name} has returned meanwhile")
        body = _encode({"service_name": name, "state": ServiceState.DISMISSED})
        return json_response(body, {INDEX_HEADER: str(context.catalog.index)})

    async def _reach(self, wanted: Consistency) -> dict[str, str]:
        provenance, catalog = await self._context.reach(wanted), self._context.catalog
        if not catalog.knows_outages:
            raise UpgradePending(
                "outages and callers are known after `registry upgrade finalize`"
            )
        return read_headers(catalog.index, provenance)

    def _of(self, request: web.Request) -> Dependencies:
        context, kept = self._context, self._kept_for(request)
        sees = partial(may, request, Right.DISCOVER)
        return Dependencies(context, context.traffic, sees, kept.nearest)

    def _kept_for(self, request: web.Request) -> _Kept:
        catalog, now_s = self._context.catalog, self._context.clock.now_s()
        count = sum(1 + len(kept.nearest) for kept in self._kept.values())
        if now_s >= self._kept_until_s or count > MAX_KEPT:
            self._kept = {}
            size = catalog.instances + NAME_COSTS * catalog.services
            self._kept_until_s = now_s + min(MAX_KEPT_S, KEPT_FOR_S * size)
        grant = judged_grant(request)
        rights = grant and (grant.is_admin, grant.services.get(Right.DISCOVER))
        return self._kept.setdefault(rights, _Kept())
