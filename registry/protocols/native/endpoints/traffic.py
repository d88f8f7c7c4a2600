"""Traffic metrics of all services, and of one service by version and by instance."""

from collections import Counter
from heapq import nsmallest

from aiohttp import web

from registry.diagnosis.service_states.dependencies import Dependencies
from registry.http.answers import fast_struct_response, read_headers
from registry.http.connections.request_queue import Priority
from registry.http.guard import seen_by
from registry.model import ServiceName
from registry.protocols.frontend import Context
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.endpoints.policy_conditions import (
    authors_for,
    present_etag,
)
from registry.protocols.native.endpoints.snapshot import COMMAND_AGENT
from registry.protocols.native.messages import options, parameters
from registry.protocols.native.rules import READ, READ_SOME
from registry.wire.traffic import (
    ServiceTraffic,
    TotalHistory,
    TrafficHistory,
    TrafficList,
)
from registry.wire.versions import feature_is_off

SHOWN_INSTANCES = 1_000
SHOWN_ROLES = 5
SHOWN_SERVICES = 10_000


class TrafficApi(Endpoints):
    """Handlers for the traffic of services."""

    subject = "Picking"

    @Endpoint(
        "GET /traffic",
        "Calls, errors, latency and the running canary of each service",
        rule=READ_SOME,
        priority=Priority.COSTLY,
        takes=options.CONSISTENCY,
        answer=TrafficList,
        refused=problems.READ,
    )
    async def summaries(self, request: web.Request) -> web.Response:
        headers = await self._reach(request)
        found = await self._context.versions.summaries(seen_by(request), SHOWN_SERVICES)
        return fast_struct_response(found, headers)

    @Endpoint(
        "GET /traffic/history",
        "The sum of all services' calls and errors in the last hour",
        rule=READ_SOME,
        priority=Priority.COSTLY,
        takes=options.CONSISTENCY,
        answer=TotalHistory,
        refused=problems.READ,
    )
    async def total_history(self, request: web.Request) -> web.Response:
        headers = await self._reach(request)
        found = await self._context.last_hour.total(seen_by(request))
        return fast_struct_response(found, headers)

    @Endpoint(
        "GET /services/{service_name}/traffic",
        "Calls, errors and latency of each version and instance, with verdicts",
        rule=READ,
        priority=Priority.COSTLY,
        takes=(options.TRAFFIC_INSTANCES, *options.CONSISTENCY),
        answer=ServiceTraffic,
        refused=problems.READ,
    )
    async def traffic(self, request: web.Request) -> web.Response:
        context, name = self._context, parameters.ANY_NAME.read(request)
        limit = options.TRAFFIC_INSTANCES.read(request.query)
        headers = await self._reach(request)
        limit = SHOWN_INSTANCES if limit is None else limit
        found = await traffic_answer(context, request, name, limit)
        is_command = request.headers.get("User-Agent") == COMMAND_AGENT
        if is_command and options.consistency(request.rel_url).consistent:
            _hide_remote_share(found)
        return fast_struct_response(found, headers)

    @Endpoint(
        "GET /services/{service_name}/traffic/history",
        "The instances and calls of each version in the last hour",
        rule=READ,
        priority=Priority.COSTLY,
        takes=options.CONSISTENCY,
        answer=TrafficHistory,
        refused=problems.READ,
    )
    async def history(self, request: web.Request) -> web.Response:
        name = parameters.ANY_NAME.read(request)
        headers = await self._reach(request)
        author = authors_for(request, name)
        found = await self._context.last_hour.of(name, author)
        return fast_struct_response(found, headers)

    async def _reach(self, request: web.Request) -> dict[str, str]:
        provenance = await self._context.reach(options.consistency(request.rel_url))
        catalog = self._context.catalog
        if not catalog.rules.version_traffic:
            raise feature_is_off(
                catalog.rules.schema,
                "the calls of each version are known after `registry upgrade finalize`",
            )
        return read_headers(catalog.index, provenance)


def _hide_remote_share(traffic: ServiceTraffic) -> None:
    """Report a share of 0 for a version that only gets calls through a failover.

    This works around `registry canary --steps` of release 0.4.0. That command concludes
    that the new version has been promoted if all of these hold:

    - The version is not a canary.
    - It has a share of the calls.
    - It is the only version with instances.

    A failover can meet these conditions too, and the command would then wrongly report
    success.

    We hide the share only in consistent reads by the `registry` command. The command
    uses those reads only to make decisions, so the tables that it prints still show the
    real share.
    """
    canary = traffic.canary and traffic.canary.version
    match [one for one in traffic.versions if one.instances]:
        case [only] if not only.listed and only.version != canary:
            only.share_pct = 0.0


async def traffic_answer(
    context: Context, request: web.Request, name: ServiceName, max_instances: int
) -> ServiceTraffic:
    """Return a service's traffic metrics.

    The canary and the ETag in the result come from the same version of the policy.
    """
    instances = await context.versions.last_minute.of_instances(name, max_instances)
    sees = seen_by(request)
    callers = await Dependencies(context, context.versions, sees).without_policies(name)
    matched = await context.versions.matched(name)
    prepared = await context.versions.prepare(name)
    etag = present_etag(context, name)
    found = context.versions.of(
        name, instances=instances, callers=callers, matched=matched, etag=etag,
        prepared=prepared,
    )  # fmt: skip
    found.can_unlist = context.catalog.rules.unlisting
    if unlisting := context.catalog.unlistings.entries.get(name):
        counts = Counter(unlisting.hidden.values())
        found.unlisted = {version: counts[version] for version in unlisting.versions}
        found.spared_for = nsmallest(SHOWN_ROLES, unlisting.sparing_roles())
    return found
