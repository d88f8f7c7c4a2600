"""Drains and undrains one instance, or all instances on a host.

The instances are looked up in this replica's catalog. An instance may have just
registered at another replica, so this replica first catches up with all acknowledged
writes.
"""

from contextlib import suppress
from functools import partial

from aiohttp import web
from msgspec.structs import replace

from registry.discovery.reads import CONSISTENT, Consistency
from registry.discovery.registration.drains import Drained, DrainRequest
from registry.errors import (
    IndexNotReached,
    InvalidField,
    NotCaughtUp,
    NotDrained,
    NotReplicated,
    TooManyDrains,
)
from registry.http.access.grants import Permission
from registry.http.access.rules import ADMIN, Rule
from registry.http.answers import INDEX_HEADER, Reply, struct_response
from registry.http.guard import judged_service, signed, user_of
from registry.http.warnings import warn
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import orders, parameters, render
from registry.protocols.native.problems import Problems
from registry.state.locks.limits import ELECTION_PREFIX
from registry.support.names.remote_names import only_its_link
from registry.wire.instances import HostWritten, Written
from registry.wire.locks import Lock

# After draining a host, the response lists at most this many services that have no
# healthy instance left.
MAX_NAMED = 100

_DRAIN: Problems = (*problems.WRITE_BY_ID, *problems.BODY, TooManyDrains)
DRAIN = Rule(Permission.REGISTER, is_by_id=True, is_local=True)


class DrainingApi(Endpoints):
    """Handlers for drains."""

    subject = "Draining"

    @Endpoint(
        "POST /instances/{service_id}/drain",
        "Take an instance out of the list, even if it registers again",
        rule=DRAIN,
        body=orders.DRAIN_SCHEMA,
        is_body_needed=False,
        example={"reason": "new disk", "seconds": 3600},
        answer=Written,
        refused=_DRAIN,
    )
    async def drain(self, request: web.Request) -> Reply:
        service_id = await self._own_id(request)
        wanted = await self._request(request)
        deadline_s = await self._caught_up()
        lead = self._lead_of(service_id)
        index = await self._context.drains.drain(
            service_id,
            wanted,
            deadline_s=deadline_s,
            name=judged_service(request),
            user=user_of(request),
        )
        if lead is not None:
            warn(
                request,
                "this instance was the leader. The service has none until it has"
                f" certainly stopped leading, which takes up to {lead.ttl_seconds:g} s",
            )
        if others := self._context.drains.others_at(service_id):
            text = "a drain belongs to the address, so it drains all instances of this"
            warn(request, f"{text} service there: {others + 1}")
        return render.written(service_id, "draining", index)

    @Endpoint(
        "POST /instances/{service_id}/undrain",
        "End the drain of an instance",
        rule=DRAIN,
        answer=Written,
        refused=(*problems.WRITE_BY_ID, NotDrained),
    )
    async def undrain(self, request: web.Request) -> Reply:
        service_id = await self._own_id(request)
        deadline_s = await self._caught_up()
        index = await self._context.drains.undrain(
            service_id, deadline_s=deadline_s, name=judged_service(request)
        )
        for text in self._context.drains.still_held(service_id):
            warn(request, text)
        return render.written(service_id, "undrained", index)

    @Endpoint(
        "POST /hosts/{host}/drain",
        "Drain all present instances on a host",
        rule=ADMIN,
        body=orders.DRAIN_SCHEMA,
        is_body_needed=False,
        example={"reason": "new kernel"},
        answer=HostWritten,
        refused=_DRAIN,
    )
    async def drain_host(self, request: web.Request) -> web.Response:
        """Drain all instances that are registered on the host."""
        host = parameters.HOST.read(request)
        wanted = await self._request(request)
        deadline_s = await self._caught_up()
        done = await self._context.drains.drain_host(
            host, wanted, deadline_s=deadline_s
        )
        if not done.count:
            warn(request, f"nothing was drained: no instance is registered at {host}")
            for there in await self._context.drains.datacenters_at(host):
                warn(request, f"an instance at {host} {only_its_link(there)}")
        return await self._done(HostWritten(host, drained=done.count), done, deadline_s)

    @Endpoint(
        "POST /hosts/{host}/undrain",
        "End the drains on a host",
        rule=ADMIN,
        answer=HostWritten,
        refused=(*problems.WRITE, InvalidField),
    )
    async def undrain_host(self, request: web.Request) -> web.Response:
        host = parameters.HOST.read(request)
        deadline_s = await self._caught_up()
        done = await self._context.drains.undrain_host(host, deadline_s=deadline_s)
        for text in await self._context.drains.still_held_at(host):
            warn(request, text)
        answer = HostWritten(host, undrained=done.count)
        return await self._done(answer, done, deadline_s)

    def _lead_of(self, service_id: str) -> Lock | None:
        instance = self._context.catalog.instance(service_id)
        if instance is None or not instance.is_elected:
            return None
        name = ELECTION_PREFIX + instance.registration.name
        return self._context.lock_service.describe(name)

    async def _request(self, request: web.Request) -> DrainRequest:
        body = await self._context.read_explained_body(request)
        wanted = orders.drain(body, partial(warn, request))
        return replace(wanted, reason=signed(request, wanted.reason))

    async def _caught_up(self) -> float:
        """Wait for all acknowledged writes; return the deadline of the request.

        Raises a subclass of NotReplicated, or NotCaughtUp.
        """
        deadline_s = self._context.deadline_s()
        await self._context.discovery.reach(CONSISTENT, deadline_s=deadline_s)
        return deadline_s

    async def _done(
        self, answer: HostWritten, done: Drained, deadline_s: float
    ) -> web.Response:
        """Respond, naming the host's services that have no healthy instance now."""
        # The drains took effect, so the response must not be an error. If the replica
        # cannot catch up in time, it leaves out the two `none_healthy` fields.
        with suppress(NotReplicated, NotCaughtUp, IndexNotReached):
            applied = Consistency(min_index=done.index)
            await self._context.discovery.reach(applied, deadline_s=deadline_s)
            names = self._context.discovery.none_healthy(done.services)
            answer.none_healthy = names[:MAX_NAMED]
            answer.none_healthy_count = len(names)
        return struct_response(answer, {INDEX_HEADER: str(done.index)})
