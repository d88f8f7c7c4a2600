"""`/services/{service_name}/canary`: the steps of a canary release.

Each step changes only the traffic split in the service's policy, and is safe to repeat.
"""

from collections.abc import Callable
from functools import partial

from aiohttp import web

from registry.discovery.nearest import nearest_names
from registry.discovery.reads import CONSISTENT
from registry.errors import (
    CanaryRefused,
    MemoryFull,
    PolicyChanged,
    TooManyPolicies,
    UnknownService,
    UnknownVersion,
)
from registry.http.access.grants import Permission
from registry.http.answers import INDEX_HEADER, fast_struct_response
from registry.http.guard import permit, seen_by, user_of
from registry.http.warnings import warn
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints, policy_conditions
from registry.protocols.native.endpoints.policies import own_name
from registry.protocols.native.endpoints.policy_conditions import author_of, expected_of
from registry.protocols.native.endpoints.traffic import traffic_answer
from registry.protocols.native.messages import orders
from registry.protocols.native.problems import Problems
from registry.protocols.native.rules import SET_POLICY
from registry.routing.canaries.keeper import planner_of
from registry.routing.canaries.plans import Plan, Planner
from registry.routing.policies.policies import NONE, WHATEVER
from registry.wire.traffic import ServiceTraffic
from registry.wire.versions import feature_is_off

# The most attempts for a request without If-Match. An attempt fails if another request
# changes the policy at the same time.
MAX_TRIES = 3

_CANARY: Problems = (
    *problems.SET_POLICY,
    *problems.BODY,
    UnknownService,
    UnknownVersion,
    CanaryRefused,
    TooManyPolicies,
    MemoryFull,
)


class CanaryApi(Endpoints):
    """Handlers for the steps of a canary release."""

    subject = "Picking"

    @Endpoint(
        "PUT /services/{service_name}/canary",
        "Give a version a share of the calls, and the other versions the rest",
        rule=SET_POLICY,
        takes=policy_conditions.CONDITIONS,
        body=orders.CANARY_SHARE_SCHEMA,
        example={"version": "v2", "pct": 10},
        answer=ServiceTraffic,
        refused=_CANARY,
    )
    async def share(self, request: web.Request) -> web.Response:
        body = await self._body(request)
        version, pct = orders.canary_share(body, partial(warn, request))
        counts = self._context.catalog.rules.release_counts_instances
        return await self._step(
            request, lambda p, ms: p.share(version, pct, ms, counts_old=counts)
        )

    @Endpoint(
        "POST /services/{service_name}/canary/promote",
        "Give the canary all calls",
        rule=SET_POLICY,
        takes=policy_conditions.CONDITIONS,
        body=orders.CANARY_END_SCHEMA,
        is_body_needed=False,
        example={"version": "v2"},
        answer=ServiceTraffic,
        refused=_CANARY,
    )
    async def promote(self, request: web.Request) -> web.Response:
        body = await self._body(request)
        version = orders.canary_version(body, partial(warn, request))
        return await self._step(request, lambda p, ms: p.promote(version, ms))

    @Endpoint(
        "POST /services/{service_name}/canary/abort",
        "Roll the canary back: it gets no more calls",
        rule=SET_POLICY,
        takes=policy_conditions.CONDITIONS,
        body=orders.ROLLBACK_SCHEMA,
        is_body_needed=False,
        example={"version": "v2"},
        answer=ServiceTraffic,
        refused=_CANARY,
    )
    async def abort(self, request: web.Request) -> web.Response:
        body = await self._body(request)
        version, unlist = orders.rollback(body, partial(warn, request))
        if unlist and not self._context.catalog.rules.unlisting:
            warn(request, "`unlist` is ignored until `registry upgrade finalize`")
        return await self._step(
            request, lambda p, ms: p.roll_back(version, ms, unlist=unlist)
        )

    async def _body(self, request: web.Request) -> bytes:
        # Also require `discover`, because both the response and the errors reveal the
        # service's versions.
        permit(request, Permission.DISCOVER, own_name(request))
        return await self._context.read_body(request)

    async def _step(
        self, request: web.Request, make: Callable[[Planner, int], Plan | None]
    ) -> web.Response:
        context, name = self._context, own_name(request)
        catalog, deadline_s = context.catalog, context.deadline_s()
        expected = await expected_of(context, request, name, deadline_s)
        await context.discovery.reach(CONSISTENT, deadline_s=deadline_s)
        if not catalog.rules.policy_history:
            raise feature_is_off(
                catalog.rules.schema, "canaries work after `registry upgrade finalize`"
            )
        service = catalog.instances.service(name)
        if service is None and catalog.policies.get(name) is None:
            raise await self._unknown(request, name)
        for left in reversed(range(MAX_TRIES)):
            record = catalog.policies.get(name)
            position = NONE if record is None else record.position
            if expected not in (WHATEVER, position):
                raise PolicyChanged(
                    f"the policy of {name} has changed since it was read"
                )
            planner = planner_of(context, name, context.config.load_balancing.strategy)
            if (plan := make(planner, context.clock.wall_ms())) is None:
                break
            try:
                await context.policies.put(
                    name,
                    plan.policy,
                    expected=position,
                    deadline_s=deadline_s,
                    by=author_of(request),
                    release=plan.release,
                    user=user_of(request),
                )
                break
            except PolicyChanged:
                if not left:
                    raise
        answer = await traffic_answer(context, request, name, max_instances=0)
        return fast_struct_response(answer, {INDEX_HEADER: str(catalog.index)})

    async def _unknown(self, request: web.Request, name: str) -> UnknownService:
        names = filter(seen_by(request), self._context.catalog.names())
        lane = self._context.pacer.lane("suggestions")
        nearest = await nearest_names(name, names, 1, lane)
        hint = f"; did you mean {nearest[0]}?" if nearest else ""
        return UnknownService(f"no instance of {name} is registered{hint}")
