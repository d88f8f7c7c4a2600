"""The states of services, and the number of instances expected for each service."""

from functools import partial

from aiohttp import web
from msgspec.structs import replace

from registry.diagnosis.service_states.answers import States
from registry.diagnosis.service_states.expectations import expectations_of
from registry.errors import ExpectationChanged, InvalidField, TooManyExpectations
from registry.http.answers import INDEX_HEADER, fast_struct_response, read_headers
from registry.http.connections.request_queue import Priority
from registry.http.guard import seen_by, user_of
from registry.http.warnings import warn
from registry.limits.quotas.shared_limits import Limit, service
from registry.model import ServiceName
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import options, orders, parameters
from registry.protocols.native.rules import DECLARE, READ, READ_SOME
from registry.state.catalog.commands import Expect
from registry.state.catalog.outcomes import Code
from registry.wire.states import Expectation, Expectations, HealthList, ServiceHealth

SHOWN_STATES = 100


class StatesApi(Endpoints):
    """Handlers for the states of services, and their expected numbers of instances."""

    subject = "Outages and callers"

    @Endpoint(
        "GET /states",
        "The services that are down, degraded or idle, the worst first",
        rule=READ_SOME,
        priority=Priority.COSTLY,
        takes=(options.STATES_LIMIT, *options.CONSISTENCY),
        answer=HealthList,
        refused=problems.READ,
    )
    async def states(self, request: web.Request) -> web.Response:
        limit = options.STATES_LIMIT.read(request.query) or SHOWN_STATES
        headers = await self._reach(request)
        return fast_struct_response(await self._of(request).unwell(limit), headers)

    @Endpoint(
        "GET /services/{service_name}/state",
        "The state of a service, with its problems, owner and runbook",
        rule=READ,
        priority=Priority.COSTLY,
        takes=options.CONSISTENCY,
        answer=ServiceHealth,
        refused=problems.READ,
    )
    async def state(self, request: web.Request) -> web.Response:
        name = parameters.ANY_NAME.read(request)
        headers = await self._reach(request)
        return fast_struct_response(self._of(request).of(name), headers)

    @Endpoint(
        "GET /expectations",
        "How many instances operators expect of each service",
        rule=READ_SOME,
        priority=Priority.COSTLY,
        takes=options.CONSISTENCY,
        answer=Expectations,
        refused=problems.READ,
    )
    async def expectations(self, request: web.Request) -> web.Response:
        headers = await self._reach(request)
        found = await expectations_of(self._context, seen_by(request))
        return fast_struct_response(found, headers)

    @Endpoint(
        "PUT /services/{service_name}/expectation",
        "Say how many instances a service should list, or that it may be empty",
        rule=DECLARE,
        takes=(options.WAS_EXPECTED,),
        body=orders.EXPECTATION_SCHEMA,
        example={"instances": 3},
        answer=Expectation,
        refused=(
            *problems.WRITE,
            *problems.BODY,
            TooManyExpectations,
            ExpectationChanged,
        ),
    )
    async def expect(self, request: web.Request) -> web.Response:
        name = parameters.NAME.read(request)
        body = await self._context.read_body(request)
        instances = orders.expectation(body, partial(warn, request))
        return await self._declare(request, name, instances)

    @Endpoint(
        "DELETE /services/{service_name}/expectation",
        "Remove an operator's expectation",
        rule=DECLARE,
        takes=(options.WAS_EXPECTED,),
        answer=Expectation,
        refused=(*problems.WRITE, InvalidField, ExpectationChanged),
    )
    async def remove(self, request: web.Request) -> web.Response:
        """Remove the expected number of instances.

        This succeeds even if none is set.
        """
        return await self._declare(request, parameters.NAME.read(request), None)

    async def _declare(
        self, request: web.Request, name: ServiceName, instances: int | None
    ) -> web.Response:
        context = self._context
        command = Expect(name=name, instances=instances, at_ms=context.clock.wall_ms())
        if (was := options.WAS_EXPECTED.read(request.query)) is not None:
            command = replace(command, was=None if was == "none" else int(was))
        done = await context.propose_within(
            Limit.EXPECTATIONS,
            user_of(request),
            service(name),
            command,
            context.deadline_s(),
        )
        if done.outcome.code is Code.EXPECTATION_CHANGED:
            raise ExpectationChanged(
                f"the expectation of {name} has changed since it was read"
            )
        headers = {INDEX_HEADER: str(context.catalog.index)}
        return fast_struct_response(Expectation(name, instances), headers)

    async def _reach(self, request: web.Request) -> dict[str, str]:
        provenance = await self._context.reach(options.consistency(request.rel_url))
        return read_headers(self._context.catalog.index, provenance)

    def _of(self, request: web.Request) -> States:
        return States(self._context, self._context.versions, seen_by(request))
