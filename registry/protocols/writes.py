"""Shared code of Consul's and Eureka's writes: permissions, validation and retries."""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from msgspec.structs import replace

from registry.diagnosis.barred_names import barred_warnings
from registry.discovery.machines.records import maintenance_warnings
from registry.discovery.reads import CONSISTENT
from registry.errors import (
    NotPermitted,
    RegistrationChanged,
    ServiceIdTaken,
    UnknownServiceId,
)
from registry.http.access.grants import EVERY, Permission, home_of
from registry.http.access.rules import Rule
from registry.http.guard import caller_of, judged_grant, origin_of, permit, user_of
from registry.http.request import Request
from registry.http.warnings import Warn, ignore
from registry.model import FROM_ELSEWHERE, NamedCheck, Registration, RegistrationRequest
from registry.protocols import hidden_values
from registry.protocols.frontend import Context
from registry.protocols.registrations import registration
from registry.protocols.scope import Scope
from registry.state.catalog import limits
from registry.support.names.addresses import canonical_host
from registry.support.names.labels import LABEL_NAMES

# The most attempts of a write that conflicts with concurrent writes. Only one of the
# conflicting writes succeeds per attempt, and a service may add all its checks in
# parallel requests.
MAX_TRIES = 20

# These access rules do not say which service they apply to. The handler finds the
# service, and then checks the permission for it.
WRITE = Rule(Permission.REGISTER)
ROUTINE_WRITE = Rule(Permission.REGISTER, is_routine=True)

_OUR_RULES = {field.name: field.kind.check for field in registration.FIELDS}


class Permissions:
    """What the client of a request may register."""

    def __init__(self, request: Request) -> None:
        self._request = request
        self._grant = grant = judged_grant(request)
        # True if the client may register this service.
        self.covers: Callable[[str], bool] = (
            _any_name if grant is None else partial(grant.allows, Permission.REGISTER)
        )

    def user(self) -> str:
        """Return the user whose share of the shared limits this request uses."""
        return user_of(self._request)

    def permit(self, *names: str) -> None:
        """Raise NotPermitted unless the client may register these services."""
        permit(self._request, Permission.REGISTER, *names)

    def permit_any(self) -> None:
        """Raise NotPermitted if the client may register no service at all."""
        grant = self._grant
        if grant and not grant.is_admin and not grant.services.get(Permission.REGISTER):
            raise NotPermitted(
                f"the client {grant.name!r} may register no service: it needs the"
                f" service in {Permission.REGISTER} {home_of(grant)}"
            )

    def covers_all(self) -> bool:
        """True if the client may register every service."""
        return self.covers(EVERY)

    def reads_secrets(self) -> bool:
        """True if the client may take a snapshot, which has all checks' secrets."""
        return self._grant is None or self._grant.allows(Permission.BACKUP, EVERY)

    def services(self) -> tuple[str, ...]:
        """Return the names, or prefixes with `*`, that the client may register."""
        grant = self._grant
        if grant is None or self.covers_all():
            return (EVERY,)
        return grant.services.get(Permission.REGISTER, ())

    def if_narrow(self) -> tuple[str, ...] | None:
        """Return ``services``, or None if the client may register every service."""
        return None if self.covers_all() else self.services()

    def pod_at(self, host: str) -> str:
        """Return the Kubernetes pod named in the token, if it runs at ``host``.

        Otherwise return "". A client may register any host, so the registration alone
        does not show that ``host`` is the pod's own address. We therefore require that
        the request's connection came from ``host``.
        """
        pod, origin = self._grant.pod if self._grant else "", origin_of(self._request)
        return pod if origin and canonical_host(origin) == canonical_host(host) else ""

    def confined(self, request: RegistrationRequest) -> RegistrationRequest:
        """Restrict a registration's checks to the access that this client has.

        If the client is on another machine, a check that does more than read is marked,
        so that it cannot probe loopback addresses. The client's address is also
        recorded as ``origin``: the body of a failed check's response may be stored if
        it comes from that address.

        This also applies to checks that the request did not change, because the client
        may have changed the host that those checks probe.
        """
        checks = request.checks
        if not all(check.only_reads for check in checks):
            caller = caller_of(self._request)
            if not (caller.is_by_socket or caller.is_local):
                checks = tuple(map(_from_elsewhere, checks))
        origin = origin_of(self._request) if request.has_http_check else ""
        return replace(request, checks=checks, origin=origin)


def _any_name(_name: str) -> bool:
    return True


def _from_elsewhere(check: NamedCheck) -> NamedCheck:
    if check.only_reads or FROM_ELSEWHERE in check.headers:
        return check
    return replace(check, headers=(*check.headers, FROM_ELSEWHERE))


async def with_secrets(
    sent: RegistrationRequest,
    context: Context,
    permissions: Permissions,
    warn: Warn,
    deadline_s: float,
) -> RegistrationRequest:
    """Put the secrets back into a registration that a client has read and sent back.

    Reads show the secrets in checks as `(hidden)`. Each `(hidden)` is replaced with the
    stored secret. If no secret is stored for the address that a check probes, the check
    becomes a TCP check of its port.
    """
    formers = await current_formers(sent, context, permissions, deadline_s)
    return hidden_values.restored(sent, formers, warn)


async def current_formers(
    sent: RegistrationRequest,
    context: Context,
    permissions: Permissions,
    deadline_s: float,
) -> list[Registration]:
    """Return the stored registrations that the client may have read and sent back.

    ``sent`` is what the client has sent. This replica first catches up with the
    cluster, because the client may have read the registration at a replica that is
    ahead of this one.
    """
    await context.discovery.reach(CONSISTENT, deadline_s=deadline_s)
    return hidden_values.formers_of(sent, context.catalog, permissions.covers)


class BaseWriter:
    """Carries out one write request through the ``Registrar``, and raises its errors.

    Creating the writer starts the request's deadline, so create it only after the body
    has arrived. The calling code must check the client's permissions before it calls
    these methods.
    """

    def __init__(self, context: Context, permissions: Permissions, warn: Warn) -> None:
        self.context = context
        self.catalog = context.catalog
        self.registrar = context.registrar
        self.scope = Scope(context.catalog, permissions.covers)
        self.permissions = permissions
        self.warn = warn
        self.deadline_s = context.deadline_s()

    async def catch_up(self) -> None:
        """Wait until this replica has applied every acknowledged write."""
        await self.context.discovery.reach(CONSISTENT, deadline_s=self.deadline_s)

    async def store(
        self,
        request: RegistrationRequest,
        *,
        may_replace: bool = True,
        is_change: bool = False,
    ) -> None:
        """Write a registration.

        ``is_change`` means that the client changes only a part of an existing
        registration, such as one check.
        """
        if hidden_values.is_written_back(request):
            request = await with_secrets(
                request, self.context, self.permissions, self.warn, self.deadline_s
            )
        # A new registration can replace the registrations of other services at the same
        # host and port. We allow that only if the client may register every service. A
        # registration without a port (port 0) replaces nothing, because it does not
        # count as sharing an address.
        permissions = self.permissions.if_narrow()
        may_replace = may_replace and request.port != 0 and permissions is None
        before = self.catalog.registration(request.service_id or "")
        if is_change and before and before.bars:
            # The registration is blocked from a name that another service had first. A
            # partial change must not lift that block, even if it comes from a client
            # with more permissions, such as an operator.
            request = replace(request, keeps_bars=True)
        if (
            before
            and before.host != request.host
            and not self.permissions.reads_secrets()
        ):
            request = hidden_values.without_moved_secrets(request, before, self.warn)
        confined = self.permissions.confined(request)
        if (
            before
            and before.origin != confined.origin
            and _keeps_probe(request, before)
        ):
            # The request keeps an HTTP check that this client did not send. Another
            # client may have pointed that check at this client's private URLs. So do
            # not record this client as the ``origin``, which would let the registry
            # store the responses from those URLs.
            confined = replace(confined, origin="")
        service_id, _ = await self.registrar.register(
            confined,
            deadline_s=self.deadline_s,
            may_replace=may_replace,
            permissions=permissions,
            user=self.permissions.user,
            pod=self.permissions.pod_at(request.host),
        )
        self.warn_about(self.catalog.registration(service_id))

    def warn_about(self, made: Registration | None) -> None:
        """Tell the client why callers may not find its registration."""
        for text in barred_warnings(made) + maintenance_warnings(self.catalog, made):
            self.warn(text)

    async def end(self, ending: Registration) -> None:
        await self.registrar.deregister(
            ending.service_id, name=ending.name, deadline_s=self.deadline_s
        )

    async def end_if_there(self, ending: Registration) -> None:
        with suppress(UnknownServiceId):
            await self.end(ending)


def _keeps_probe(request: RegistrationRequest, before: Registration) -> bool:
    """True if a request keeps a stored HTTP check that its client did not send.

    We recognize such a check by object identity. A check that the client sent again is
    equal to the stored check, but is a different object.
    """
    if request.has_single_check:
        # Only our own API sets a single check (as opposed to the list ``checks``). This
        # client uses Consul's or Eureka's API, so the check must come from the stored
        # registration.
        return True
    stored = {id(check) for check in before.checks if check.kind == "http"}
    return any(id(check) in stored for check in request.checks)


def by_our_rule(
    field: str, value: object, sent_as: str, warn: Warn = ignore, peer: str = ""
) -> Any:
    """Validate a value like ``field`` of ``POST /register``. Raises InvalidField.

    ``sent_as`` is the field's name in the client's protocol. ``peer`` is the client's
    address.
    """
    reading = registration.Registering({}, warn=warn, peer=peer)
    return _OUR_RULES[field](value, sent_as, reading)


def labels_in(metadata: Mapping[str, object]) -> dict[str, Any]:
    """Return the instance's labels, such as zone and version, from its metadata.

    Labels with invalid values are left out.
    """
    return {
        name: value
        for name in LABEL_NAMES
        if isinstance(value := metadata.get(name), str)
        and 0 < len(value) <= limits.MAX_LABEL_LENGTH
        and value.isprintable()
    }


async def repeated(attempt: Callable[[], Awaitable[None]]) -> None:
    """Call ``attempt``, and retry it if it conflicts with a concurrent write.

    No wait is needed, because this replica has applied the other write by the time the
    conflict is reported.
    """
    for _ in range(MAX_TRIES - 1):
        try:
            return await attempt()
        except RegistrationChanged, ServiceIdTaken:
            continue
    return await attempt()
