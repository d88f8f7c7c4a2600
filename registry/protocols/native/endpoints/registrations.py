"""Registers, renews and deregisters instances."""

from functools import partial
from typing import Any

from registry.diagnosis.barred_names import barred_warnings
from registry.discovery.machines.records import maintenance_warnings
from registry.errors import InvalidField
from registry.http.access.grants import EVERY, Permission
from registry.http.access.rules import Rule
from registry.http.answers import (
    Answer,
)
from registry.http.callers import sender_of
from registry.http.connections.request_queue import Priority
from registry.http.guard import (
    judged_grant,
    judged_service,
    permit,
    permit_found,
    user_of,
)
from registry.http.reading.parse import SUBJECT
from registry.http.request import Request
from registry.http.warnings import warn, warnings_of
from registry.model import NamedCheck
from registry.protocols.hidden_values import checks_at_address, is_written_back
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import (
    heartbeat,
    options,
)
from registry.protocols.native.messages.render import written
from registry.protocols.registrations import registration
from registry.protocols.registrations.check_list import LOST_CHECK, may_have_results
from registry.protocols.registrations.registration import Terms
from registry.protocols.writes import Permissions, current_formers, with_secrets
from registry.wire.explanations import IgnoredCheck
from registry.wire.fields import SERVICE_ID
from registry.wire.instances import Written

WRITE_ID = Rule(Permission.REGISTER, is_by_id=True)
RENEW = Rule(Permission.REGISTER, is_by_id=True, is_routine=True)


class RegistrationsApi(Endpoints):
    """Handlers for registrations."""

    subject = "Registering"

    @Endpoint(
        "POST /register",
        "Register an instance, or renew it",
        rule=Rule(Permission.REGISTER),
        priority=Priority.REGISTRATION,
        is_fast=True,
        body=registration.SCHEMA,
        example={"name": "my-service", "host": "10.0.0.9", "port": 8500},
        answer=Written,
        refused=problems.REGISTER,
    )
    async def register(self, request: Request) -> Answer:
        context, registrar = self._context, self._context.registrar
        body, grant = await context.read_body(request), judged_grant(request)
        may_replace = grant is None or grant.allows(Permission.REGISTER, EVERY)
        deadline_s = context.deadline_s()
        wanted = registration.parse_typical(body)
        if wanted is None:
            stored: tuple[NamedCheck, ...] = ()
            if may_have_results(body):
                stored = await self._stored_checks(request, body, deadline_s)
            terms = Terms(registrar.settings, registrar.rules(), may_replace, stored)
            noted, peer = partial(warn, request), request.remote or ""
            wanted = registration.parse(body, noted, peer, terms)
        # Store the request's service, host and id for the audit log. Otherwise the
        # audit log would have to parse the body a second time to find them.
        elif grant is not None:
            subject = request[SUBJECT] = {"name": wanted.name, "host": wanted.host}
            if wanted.service_id is not None:
                subject["service_id"] = wanted.service_id
        permissions = None
        if grant is not None and not may_replace:
            permissions = grant.services.get(Permission.REGISTER, ())
            permit(request, Permission.REGISTER, wanted.name)
            if wanted.service_id is not None:
                permit_found(
                    request, Permission.REGISTER, *self._former(wanted.service_id)
                )
        if wanted.has_any_check:
            own = Permissions(request)
            if is_written_back(wanted):
                noted = partial(warn, request)
                wanted = await with_secrets(wanted, context, own, noted, deadline_s)
            wanted = own.confined(wanted)
        connection: Any = request.protocol
        service_id, index = await registrar.register(
            wanted,
            deadline_s=deadline_s,
            may_replace=may_replace,
            permissions=permissions,
            # Skip the write if the client has disconnected. It would never learn its
            # id, and would register a second time.
            is_abandoned=partial(connection.has_given_up, context.clock.now_s()),
            user=partial(user_of, request),
            pod=Permissions(request).pod_at(wanted.host) if grant and grant.pod else "",
        )
        texts = warnings_of(request)
        if texts and (lost := "; ".join(filter(LOST_CHECK.search, texts))):
            ignored = IgnoredCheck(wanted.name, service_id, lost)
            context.refusals.note_ignored(ignored, index)
        if permissions is not None and context.catalog.claims.barred:
            for text in barred_warnings(context.catalog.registration(service_id)):
                warn(request, text)
        if context.catalog.machines.has_trouble:
            made = context.catalog.registration(service_id)
            for text in maintenance_warnings(context.catalog, made):
                warn(request, text)
        return written(service_id, "registered", index)

    async def _stored_checks(
        self, request: Request, body: bytes, deadline_s: float
    ) -> tuple[NamedCheck, ...]:
        """Return the stored checks that a client may have copied from a lookup.

        A lookup leaves out a check's secrets. If a client sends such checks back, we
        keep the stored checks, provided that the host and port are unchanged.
        """
        sent, permissions = registration.parse(body), Permissions(request)
        permit(request, Permission.REGISTER, sent.name)
        formers = await current_formers(sent, self._context, permissions, deadline_s)
        return checks_at_address(sent, formers)

    def _former(self, service_id: str | None) -> tuple[str, ...]:
        """Return the name of the service that currently has this id, if any.

        To take over the id, the client needs the permission for that service too.
        """
        former = (
            None
            if service_id is None
            else self._context.discovery.holder_of(service_id)
        )
        return () if former is None else (former,)

    @Endpoint(
        "POST /heartbeat/{service_id}",
        "Renew the lease. After `unknown_service_id`, register again",
        rule=RENEW,
        is_fast=True,
        body=heartbeat.SCHEMA,
        is_body_needed=False,
        example={"status": "healthy"},
        answer=Written,
        refused=(*problems.WRITE_BY_ID, *problems.BODY),
    )
    async def heartbeat(self, request: Request) -> Answer:
        context = self._context
        sent: Any = request.match_info["service_id"]
        if not request.body_exists and SERVICE_ID.fullmatch(sent):  # The common case.
            if context.short_ids.may_be_short(sent):
                sent = await self._own_id(request)
            index = await context.registrar.heartbeat(
                sent,
                deadline_s=context.deadline_s(),
                sender=sender_of(request, context.clock.now_s()),
            )
            return written(sent, "ok", index)
        service_id = await self._own_id(request)
        report = await heartbeat.read_status_report(request, context)
        index = await context.registrar.heartbeat(
            service_id,
            deadline_s=context.deadline_s(),
            report=report,
            warn=partial(warn, request),
            name=judged_service(request),
            sender=sender_of(request, context.clock.now_s()),
        )
        return written(service_id, "ok", index)

    @Endpoint(
        "DELETE /deregister/{service_id}",
        "Remove a registration",
        rule=WRITE_ID,
        is_fast=True,
        takes=(options.CRASHED,),
        answer=Written,
        refused=(*problems.WRITE_BY_ID, InvalidField),
    )
    async def deregister(self, request: Request) -> Answer:
        service_id, query = await self._own_id(request), request.query
        index = await self._context.registrar.deregister(
            service_id,
            deadline_s=self._context.deadline_s(),
            name=judged_service(request),
            crashed=options.crashed(query, partial(warn, request)) if query else "",
        )
        if request.body_exists:
            warn(request, "the body is ignored; to report a crash, add ?crashed=CAUSE")
        ended = self._context.catalog.last_holder(service_id)
        if ended is not None and (copy := ended.copy) is not None:
            text = f"the sync {copy.sync} will list it again whenever it runs"
            warn(request, f"{text}: remove it at the source, or drain it")
        return written(service_id, "deregistered", index)
