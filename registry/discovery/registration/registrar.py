"""Turns validated register, heartbeat and deregister requests into log commands.

All three requests can be repeated safely if they name the registration's id:
registering again replaces the registration with an equal one, and a second heartbeat or
deregistration changes nothing more. So when the outcome of a write is unknown, the
error names the id, for the client's retry.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, field
from math import inf

import msgspec
import structlog

from registry.discovery.registration.pod_addresses import is_own_address
from registry.errors import (
    AddressDenied,
    CatalogFull,
    ClientGone,
    InternalRefusal,
    InvalidField,
    OutcomeUnknown,
    RegistrationChanged,
    RegistryError,
    SelfRegistered,
    ServiceIdTaken,
    SyncHeld,
    TooManyBytes,
    TooManyRegistrations,
    TooManyServices,
    UnknownCheck,
    UnknownServiceId,
)
from registry.health.leases.batch_delay import AT_ONCE, IN_A_ROW, SHORT_WAIT_S, Sender
from registry.health.leases.check_plan import CheckSettings
from registry.health.leases.heartbeats import HeartbeatBatcher, Reported
from registry.limits.quotas.shared_limits import Limit, registered
from registry.model import (
    Check,
    CheckFinding,
    CheckState,
    RegistrationRequest,
    ServiceId,
    ServiceName,
    Status,
    description_of,
)
from registry.ports import Clock
from registry.replication.command_groups import CommandGroups
from registry.replication.context import ReplicaContext
from registry.replication.proposals import TOOK_EFFECT, encode, with_schema
from registry.replication.write_queue import WriteQueue
from registry.state.catalog import limits
from registry.state.catalog.causes import cause_texts
from registry.state.catalog.causes.cause_kinds import SAID, kind_of
from registry.state.catalog.commands import (
    AnyCommand,
    Deregister,
    Fence,
    Register,
    ReportCheck,
    SetMaintenance,
    SetStatus,
)
from registry.state.catalog.instances.name_claims import permissions_that_matter
from registry.state.catalog.instances.named_checks import (
    failing_probes,
    is_repeated,
    status_by_results,
)
from registry.state.catalog.outcomes import Code
from registry.state.catalog.records import POSITION_BITS, Slot
from registry.state.catalog.rules import SchemaRules
from registry.state.catalog.syncs.sync_handlers import obstacle
from registry.state.catalog.views import Catalog
from registry.support.bounded_map import BoundedMap
from registry.support.names.addresses import canonical_host
from registry.support.names.leader_tag import LEADER, without_leader_tag
from registry.support.names.prefix_patterns import matches
from registry.support.names.remote_names import is_remote

# The check kind for a registration that gives only a health endpoint.
DEFAULT_KIND = "http"
# The minimum time between two warnings that several services share the same address.
SHARED_WARNING_S = 300.0
# The most addresses for which we remember when we last warned.
SHARED_WARNED = 1_000
# The maximum number of services that a warning names.
SHARED_NAMED = 8

# The warning about an unknown check truncates the sent id, and the list of valid ids,
# to these lengths.
_SHOWN_ID_CHARS = 40
_SHOWN_IDS_CHARS = 80

_log = structlog.stdlib.get_logger("registry")

# Bound once, because looking up an enum member is slow.
_OK, _HEALTHY = Code.OK, Status.HEALTHY

_IDS_AT_ONCE = 256
_ID_BYTES = 16
# Translation tables that set a UUID's version bits and variant bits.
_VERSION = bytes(byte & 0x0F | 0x40 for byte in range(256))
_VARIANT = bytes(byte & 0x3F | 0x80 for byte in range(256))
_ID = b"00000000-0000-0000-0000-000000000000 "
_DIGITS_AT = [at for at, sign in enumerate(_ID) if sign == ord("0")]


def service_ids() -> Iterator[str]:
    """Yield new random ids, as UUIDs of version 4, without end.

    The ids are generated hundreds at a time, so an id costs a tenth as much as a call
    of ``uuid4``.
    """
    while True:
        random = bytearray(os.urandom(_IDS_AT_ONCE * _ID_BYTES))
        random[6::_ID_BYTES] = random[6::_ID_BYTES].translate(_VERSION)
        random[8::_ID_BYTES] = random[8::_ID_BYTES].translate(_VARIANT)
        digits, ids = random.hex().encode(), bytearray(_ID * _IDS_AT_ONCE)
        for digit, at in enumerate(_DIGITS_AT):
            ids[at :: len(_ID)] = digits[digit :: len(_DIGITS_AT)]
        yield from ids.decode().split()


@dataclass(frozen=True, slots=True)
class CheckRules:
    """The health checks that this replica accepts.

    A registration with a check that can never run is refused, since the check would
    only fail later.
    """

    # Maps each kind of check to True if the libraries that it needs are installed.
    kinds: Mapping[str, bool]
    # Returns why health checks may not go to an IP address. Returns '' if they may, or
    # if it is given a host name.
    literal_refusal: Callable[[str], str]

    def judge(self, kind: str, host: str) -> None:
        """Raise InvalidField or AddressDenied for a check that cannot be made."""
        if not self.kinds.get(kind, False):
            able = ", ".join(name for name, is_able in self.kinds.items() if is_able)
            rule = f"must be one of {able}"
            if kind in self.kinds:
                rule = (
                    f"{kind} needs the package extra {kind}, which is not installed"
                    f" here. On every replica, run `pip install '.[server,{kind}]'` in"
                    " a clone of its version (or name the wheel in place of the dot),"
                    f" and restart it. Until then, use the kind tcp and the tag {kind}"
                )
            raise InvalidField(f"check.kind {rule}", field="check.kind")
        refusal = self.literal_refusal(host)
        if refusal:
            raise AddressDenied(
                f"{host} may not be checked: {refusal} (health_check.allow and "
                "health_check.deny); it can be registered without a check",
                field="host",
            )


class SharedAddresses:
    """Warns when several services are registered at the same address."""

    def __init__(self, catalog: Catalog, clock: Clock) -> None:
        self._catalog = catalog
        self._clock = clock
        self._warned_s = BoundedMap[tuple[str, int], float](SHARED_WARNED)

    def warn_if_shared(self, host: str, port: int) -> None:
        """Log a warning if other services have the address of a new registration."""
        names = self._catalog.instances.addresses.services_at(host, port)
        if len(names) < 2:
            return
        now_s, host = self._clock.now_s(), canonical_host(host)
        warned_s = self._warned_s.get((host, port))
        if warned_s is not None and now_s - warned_s < SHARED_WARNING_S:
            return
        self._warned_s.put((host, port), now_s)
        _log.warning(
            "Address shared by several services",
            host=host,
            port=port,
            services=list(names[:SHARED_NAMED]),
            count=len(names),
        )


_LIMITS: dict[Code | None, Limit] = {
    Code.TOO_MANY_REGISTRATIONS: Limit.REGISTRATIONS,
    Code.TOO_MANY_SERVICES: Limit.SERVICES,
    Code.TOO_MANY_BYTES: Limit.REGISTRATION_BYTES,
}
_REFUSALS: dict[Code, type[RegistryError]] = {
    Code.TOO_MANY_REGISTRATIONS: TooManyRegistrations,
    Code.TOO_MANY_SERVICES: TooManyServices,
    Code.TOO_MANY_BYTES: TooManyBytes,
}


def _outcome_unknown(
    service_id: ServiceId, *, is_repeatable: bool = True
) -> OutcomeUnknown:
    """Return the error for a timed-out write. It names the id to use in a retry.

    ``is_repeatable`` means that the request contained the id, so it is safe to send the
    same request again.
    """
    unknown = OutcomeUnknown(
        "no answer by the deadline: the command may yet take effect; "
        f"a retry with the service_id {service_id} is safe"
    )
    unknown.retry_safe = is_repeatable
    return unknown


def _unknown_id(service_id: ServiceId, remedy: str = "") -> UnknownServiceId:
    return UnknownServiceId(f"no registration has the id {service_id}{remedy}")


def _refusal(code: Code | None, service_id: ServiceId) -> RegistryError:
    """Return the error for a refused command.

    A code of None means that the command was dropped because its client disconnected.
    """
    if code is None:
        return ClientGone(
            "not registered: the client disconnected while it waited for a leader"
        )
    if code is Code.UNKNOWN_SERVICE_ID:
        return _unknown_id(service_id)
    if code is Code.SERVICE_ID_TAKEN:
        return ServiceIdTaken(
            f"{service_id} is registered under another service name, "
            "or was until its lease ran out not long ago"
        )
    if code is Code.UNKNOWN_CHECK:
        return UnknownCheck(f"{service_id} has no such check that it reports itself")
    if code is Code.STALE_GENERATION:
        return RegistrationChanged(f"another request has changed {service_id}")
    if code is Code.NOT_THE_HOLDER:
        return SyncHeld(
            f"{service_id} is a copy, which only the holder of its sync changes"
        )
    if code is Code.SELF_REGISTERED:
        return SelfRegistered("the instance has registered itself, and needs no copy")
    error, text = _REFUSALS.get(code, InternalRefusal), f"refused: {code.name.lower()}"
    if issubclass(error, CatalogFull) and is_remote(service_id):
        text += (
            f"; links may fill the catalog only to {limits.LINKS_SHARE:.0%} of this"
            " limit: copy fewer services with --service"
        )
    return error(text)


class StatusReport(msgspec.Struct, frozen=True, gc=False):
    """The status that a service reports about itself in a heartbeat."""

    status: Status
    note: str = ""
    # The id of the TTL check that the status is for. Empty if it is for the whole
    # instance.
    check: str = ""
    # Set if the client sent a status that only a check can have, such as "warning".
    state: CheckState | None = None

    @property
    def finding(self) -> CheckFinding:
        """This report, converted into the result of the TTL check that it names."""
        is_healthy = self.status is Status.HEALTHY
        state = self.state or (CheckState.PASSING if is_healthy else CheckState.FAILING)
        return CheckFinding(self.check, state, self.note)


@dataclass(frozen=True, slots=True)
class RegistrationDefaults:
    """The defaults for fields that a registration request leaves out."""

    ttl_seconds: float
    # The initial status of an instance with a check. An instance without a check starts
    # healthy, because nothing would change its status.
    initial_status: Status = Status.HEALTHY
    # Whether a new registration ends other services' registrations at its address.
    exclusive: bool = False
    checks: CheckSettings = field(default_factory=CheckSettings)


class Registrar:
    """Turns validated requests into commands, and refusals into errors.

    An int that a method returns is the log index at which the write took effect.
    """

    def __init__(
        self,
        context: ReplicaContext,
        *,
        renewer: HeartbeatBatcher,
        new_id: Callable[[], str],
        settings: RegistrationDefaults,
        checks: CheckRules,
    ) -> None:
        self._proposals = context.proposals
        self._renewer = renewer
        self.is_holding = renewer.is_holding
        self.has_leader = context.proposals.has_leader
        self._catalog = context.catalog
        self._quotas = context.quotas
        self._clock = context.clock
        self._new_id = new_id
        self.settings = settings
        self._checks = checks
        self._shared = SharedAddresses(context.catalog, context.clock)
        queue = WriteQueue(context.clock, self.has_leader)
        self._registrations = CommandGroups(context.proposals, queue)
        self._others = CommandGroups(context.proposals)

    def rules(self) -> SchemaRules:
        """Return the schema rules to follow.

        These are the newest rules, unless this replica knows that an upgrade has not
        been finalized yet.
        """
        return self._proposals.agreed_rules()

    async def register(
        self,
        request: RegistrationRequest,
        *,
        deadline_s: float,
        may_replace: bool = True,
        permissions: tuple[str, ...] | None = None,
        is_abandoned: Callable[[], bool] = lambda: False,
        user: Callable[[], str] = str,
        pod: str = "",
    ) -> tuple[ServiceId, int]:
        """Create or replace a registration. Return its id and the log index.

        - ``may_replace``: True if this registration may end other services'
          registrations at its address. It matters if addresses are exclusive.
        - ``is_abandoned``: is called just before the command is proposed. If it returns
          True, nothing is registered, and ClientGone is raised.
        - ``permissions``: the services that the token may register, or None for all.
        - ``user``: returns whose quota the registration counts against, such as a
          token's name (see ``budgets.fair_share``).
        - ``pod``: the uid of the Kubernetes pod that the token names, if any. A pod may
          replace other pods at its own address (see ``Register``).

        Raises a subclass of NotReplicated, OutcomeUnknown (with the id to retry under),
        ServiceIdTaken, CatalogFull, AddressDenied, RegistrationChanged, or InvalidField
        for an unsupported check kind.
        """
        if LEADER in request.tags:
            request = self._without_elected_tag(request)
        command = self._command(request, may_replace, permissions)
        is_claim = self.settings.exclusive and request.port and not request.is_machine
        if (
            pod
            and is_claim
            and self.rules().pod_addresses
            and await is_own_address(self._catalog, pod, command.host, command.port)
        ):
            command = msgspec.structs.replace(command, pod=pod)
        service_id = command.service_id
        try:
            index = await self._within_quotas(
                self._registrations, command, user, is_abandoned, deadline_s
            )
        except OutcomeUnknown as error:
            is_named = request.service_id is not None
            raise _outcome_unknown(service_id, is_repeatable=is_named) from error
        if self._catalog.instances.addresses.shared:
            self._shared.warn_if_shared(command.host, command.port)
        return service_id, index

    async def _within_quotas(
        self,
        groups: CommandGroups,
        command: Register,
        user: Callable[[], str],
        is_abandoned: Callable[[], bool],
        deadline_s: float,
    ) -> int:
        """Propose a registration.

        The catalog keeps a reserve beyond its limits. If the registration is
        refused because of a limit, and the user's quota allows it, try again using that
        reserve.
        """
        quotas = self._quotas
        while True:
            if quotas.is_tight():
                with self._growing(command, user()):
                    group, place = groups.add(command, is_abandoned, deadline_s)
                    index, failed = await group
            else:
                group, place = groups.add(command, is_abandoned, deadline_s)
                index, failed = await group
            if place not in failed:
                return index
            error = _refusal(failed[place], command.service_id)
            if (limit := _LIMITS.get(failed[place])) is None or is_remote(command.name):
                raise error
            amount = len(encode(command)) if limit is Limit.REGISTRATION_BYTES else 1
            thing = registered(command)
            if command.uses_reserve or not quotas.may_use_reserve(
                limit, user(), thing, amount
            ):
                raise type(error)(error.detail + quotas.advice(limit, thing))
            command = msgspec.structs.replace(command, uses_reserve=True)

    def _growing(self, command: Register, user: str) -> AbstractContextManager[None]:
        catalog, name = self._catalog, command.name
        size_bytes = (
            len(encode(command)) + len(command.checks) * limits.MAX_OUTPUT_LENGTH
        )
        former = catalog.lease(command.service_id)
        if former is not None and size_bytes <= former.size_bytes:
            return nullcontext()
        is_return = catalog.last_holder(command.service_id) is not None or (
            not command.is_separate
            and catalog.count_at((name, canonical_host(command.host), command.port)) > 0
        )
        thing = registered(command)
        return self._quotas.growing(user, thing, size_bytes, is_return=is_return)

    def _without_elected_tag(self, request: RegistrationRequest) -> RegistrationRequest:
        """Remove the leader tag from a request, if an election has added that tag.

        Reads show this tag on the instance that has won its service's election. That
        instance may read its own registration, and register again with what it has
        read. The tag must not become a permanent part of the registration that way.
        """
        election = self._catalog.elections.get(request.name)
        if election is None or not election.is_led_by((request.service_id or "",)):
            return request
        stored = self._catalog.registration(election.service_id)
        if stored is None or LEADER in stored.tags:
            return request
        return msgspec.structs.replace(request, tags=without_leader_tag(request.tags))

    async def register_copy(
        self,
        request: RegistrationRequest,
        fence: Fence | None,
        *,
        deadline_s: float,
        permissions: tuple[str, ...] | None = None,
        user: Callable[[], str] = str,
    ) -> bool:
        """Create or replace a registration that a sync makes for an instance.

        ``fence`` proves that the process holds the sync. If it is None, this is a dry
        run, and nothing is written.

        Returns True if the copy is stored but not listed, because the instance has
        registered itself. Raises the errors of ``register``, SelfRegistered or
        SyncHeld.
        """
        command = self._command(request, may_replace=False, permissions=permissions)
        service_id = command.service_id
        try:
            if fence is not None:
                command = msgspec.structs.replace(command, fence=fence)
                await self._within_quotas(
                    self._others, with_schema(command), user, lambda: False, deadline_s
                )
            elif code := obstacle(self._catalog, command):
                raise _refusal(code, service_id)
        except OutcomeUnknown as error:
            raise _outcome_unknown(service_id) from error
        except ServiceIdTaken:
            raise ServiceIdTaken(
                f"the id {service_id} belongs to a registration that is not from this"
                f" sync: choose another id, or run `registry deregister {service_id}`"
            ) from None
        if fence is None:
            return self._catalog.copies.must_wait(command.service_id, command)
        return service_id in self._catalog.copies.waiting

    def _command(
        self,
        request: RegistrationRequest,
        may_replace: bool,
        permissions: tuple[str, ...] | None,
    ) -> Register:
        """Choose the id and fill in the defaults."""
        for check in request.checks:
            if not check.is_reported:
                self._checks.judge(check.kind, check.host or request.host)
        settings, status = self.settings, _HEALTHY
        if request.check is not None and request.check.is_lenient:
            lenient = self._usable(request.check, request.host)
            request = msgspec.structs.replace(request, check=lenient)
        elif request.has_single_check:
            kind = DEFAULT_KIND if request.check is None else request.check.kind
            self._checks.judge(kind, request.host)
            status = settings.initial_status
        ttl_s = request.ttl_seconds
        command = Register(
            *description_of(request),
            # Choose the id before proposing, since applying the log must be
            # deterministic (invariant I1 in docs/internals/architecture.md).
            service_id=request.service_id or ServiceId(self._new_id()),
            at_ms=self._clock.wall_ms(),
            ttl_seconds=settings.ttl_seconds if ttl_s is None else ttl_s,
            initial_status=request.initial_status or status,
            exclusive=settings.exclusive and may_replace and not request.is_machine,
            expected=request.expected,
            keeps_bars=request.keeps_bars,
            rights=permissions and self._needed_permissions(permissions, request),
        )
        return with_schema(command)

    def _needed_permissions(
        self, permissions: tuple[str, ...], request: RegistrationRequest
    ) -> tuple[str, ...]:
        """Return those permissions of the token that the command must carry.

        The catalog needs the permissions for the other services whose names could clash
        with this registration's names. If another service has used the requested id
        last, the permission for that service is included, too. The rest is left out, to
        keep the command small.
        """
        name = request.name
        if permissions == (name,):
            return ()
        found = permissions_that_matter(permissions, request)
        if not request.service_id:
            return found
        last = self._catalog.last_holder(request.service_id)
        if last is not None and last.name != name and matches(permissions, last.name):
            return (*found, last.name)
        return found

    def _usable(self, lenient: Check, host: str) -> Check | None:
        """Return a lenient check in a form that can be stored, or None to drop it.

        A lenient check is one that heartbeats can overrule. If this replica cannot run
        the check, it is dropped, so this method never raises.

        Lenient checks can be stored only after the upgrade that introduces them is
        finalized. Until then, the cluster behaves like its previous version: under
        schema 5 it stores an ordinary check instead, and under schemas 6 and 7 it
        stores no check.
        """
        try:
            self._checks.judge(lenient.kind, host)
        except AddressDenied, InvalidField:
            return None
        rules = self.rules()
        if rules.lenient_checks:
            return lenient
        if rules.no_strict_stand_in:
            return None
        return msgspec.structs.replace(lenient, is_lenient=False, other=None)

    async def deregister(
        self,
        service_id: ServiceId,
        *,
        deadline_s: float,
        name: str = "",
        crashed: str = "",
    ) -> int:
        """End a registration. It must belong to the service ``name``, if given.

        ``crashed`` describes how the instance's process failed, if it did. Raises like
        ``register``, or UnknownServiceId.
        """
        command = Deregister(
            service_id=service_id,
            at_ms=self._clock.wall_ms(),
            name=ServiceName(name),
            crashed=crashed,
        )
        return await self._propose(command, service_id, deadline_s)

    async def heartbeat(
        self,
        service_id: ServiceId,
        *,
        deadline_s: float,
        report: StatusReport | None = None,
        name: str = "",
        warn: Callable[[str], None] = lambda _: None,
        sender: Sender | None = None,
        is_routine: Callable[[], bool] | None = None,
    ) -> int:
        """Renew the lease, then set the reported status if it differs.

        If ``name`` is given, the status counts only if the registration belongs to that
        service. The lease is renewed first, since any heartbeat proves that the service
        is alive.

        A heartbeat may be delayed so that it shares a log entry with others, but only
        if ``sender`` is given. A delay above ``SHORT_WAIT_S`` also requires that
        ``is_routine``, if given, returns True. Raises like ``deregister``.
        """
        try:
            wait_s = self._wait_s(
                service_id, sender, deadline_s, is_routine, report, name
            )
            if report is not None and report.check and sender and wait_s > SHORT_WAIT_S:
                # A check report that repeats the last result also renews the lease, so
                # one command is enough. If that command is refused, fall back to the
                # separate renewal and report below, which raise the right error.
                command = self._check_report(service_id, report.finding, name)
                with suppress(UnknownCheck, UnknownServiceId):
                    return await self._held(command, sender, wait_s, deadline_s)
                wait_s = AT_ONCE
            try:
                index, codes = await self._renewer.renew(
                    service_id, deadline_s, wait_s, sender
                )
            except OutcomeUnknown as error:
                raise _outcome_unknown(service_id) from error
        finally:
            if sender is not None and sender.at_address is not None:
                sender.answered(self._clock.now_s())
        if (code := codes[service_id]) is not _OK and code not in TOOK_EFFECT:
            if code is Code.UNKNOWN_SERVICE_ID:
                raise _unknown_id(service_id, ": register again")
            raise _refusal(code, service_id)
        if report is None:
            return index
        if (
            wait_s > SHORT_WAIT_S
            and code is _OK
            and self._is_superseded(service_id, index)
        ):
            # While the heartbeat was delayed, the id was registered again or
            # deregistered. The heartbeat's status is then outdated (invariant I5 in
            # docs/internals/architecture.md).
            return index
        reported = await self._write_report(service_id, report, deadline_s, name, warn)
        return max(index, reported)

    async def _write_report(
        self,
        service_id: ServiceId,
        report: StatusReport,
        deadline_s: float,
        name: str,
        warn: Callable[[str], None],
    ) -> int:
        """Store what a heartbeat reports. Returns the index, or 0 without a write."""
        if report.check:
            doubt = self._why_not_reportable(service_id, report.check)
            if not doubt:
                # UnknownCheck is raised only if the id was registered again meanwhile.
                with suppress(UnknownCheck):
                    return await self.report_check(
                        service_id, report.finding, deadline_s=deadline_s, name=name
                    )
                doubt = _no_such_check(report.check, ())
            # The heartbeat names a check that it cannot report on. Warn the client
            # instead of refusing the heartbeat, because older versions of the registry
            # accepted such heartbeats: they ignored the field `check`.
            if report.state is not None:
                warn(f"{doubt}; the heartbeat counts without its status")
                return 0
            undo = ', until a heartbeat sends only {"status": "healthy"}'
            undo = "" if report.status is Status.HEALTHY else undo
            warn(f"{doubt}; the status counts for the whole instance{undo}")
        return await self._set_status(service_id, report, deadline_s, name)

    def _wait_s(
        self,
        service_id: ServiceId,
        sender: Sender | None,
        deadline_s: float,
        is_routine: Callable[[], bool] | None,
        report: StatusReport | None,
        name: str,
    ) -> float:
        """Return how long a heartbeat may be delayed to share a log entry."""
        if sender is IN_A_ROW and report is None:
            lease = self._catalog.lease(service_id)
            return AT_ONCE if lease is None or lease.expired else SHORT_WAIT_S
        if sender is None:
            return AT_ONCE
        wait_s = self._renewer.wait_s(service_id, sender, deadline_s)
        if is_routine and wait_s > SHORT_WAIT_S and not is_routine():
            return AT_ONCE
        if report is not None and wait_s:
            return min(wait_s, self._report_wait_s(service_id, report, name))
        return wait_s

    def _report_wait_s(
        self, service_id: ServiceId, report: StatusReport, name: str
    ) -> float:
        """Return how long a heartbeat with this status report may be delayed."""
        if report.check:
            if self._why_not_reportable(service_id, report.check):
                # A client may send the wrong check id in every heartbeat, so batch
                # heartbeats with a wrong check id, too.
                return SHORT_WAIT_S
            return inf if self._repeats(service_id, report.finding, name) else AT_ONCE
        registration = self._catalog.registration(service_id)
        if registration is None or name not in ("", registration.name):
            return AT_ONCE
        slot = self._catalog.instances.slot_of(registration)
        return AT_ONCE if self._changes_status(report, slot) else inf

    def _repeats(self, service_id: ServiceId, finding: CheckFinding, name: str) -> bool:
        """True if the report of a check would be accepted, and change nothing."""
        registration = self._catalog.registration(service_id)
        if registration is None or name not in ("", registration.name):
            return False
        return is_repeated(registration, self._catalog.results.of(service_id), finding)

    def _is_superseded(self, service_id: ServiceId, index: int) -> bool:
        """True if the registration has ended or was superseded since ``index``.

        It is superseded if its instance has registered again.
        """
        catalog = self._catalog
        if (found := catalog.registration(service_id)) is None:
            return True
        slot = catalog.instances.slot_of(found)
        newest = catalog.instances.newest_lease(slot).registration
        return newest.generation >> POSITION_BITS >= index

    def _why_not_reportable(self, service_id: ServiceId, check_id: str) -> str:
        """Return why a heartbeat cannot report this check, or ''."""
        if not self.rules().native_named_checks:
            return "check does not count until `registry upgrade finalize` has been run"
        registration = self._catalog.registration(service_id)
        checks = () if registration is None else registration.checks
        valid = [one.id for one in checks if one.is_reported]
        return "" if check_id in valid else _no_such_check(check_id, valid)

    async def report_check(
        self,
        service_id: ServiceId,
        finding: CheckFinding,
        *,
        deadline_s: float,
        name: str = "",
        sender: Sender | None = None,
    ) -> int:
        """Store the result of a TTL check. A long output is truncated.

        With a ``sender``, a report that changes nothing may be delayed for batching.
        Raises like ``deregister``, or UnknownCheck.
        """
        command = self._check_report(service_id, finding, name)
        if sender is None or sender is IN_A_ROW:
            return await self._propose(command, service_id, deadline_s)
        try:
            wait_s = self._renewer.wait_s(service_id, sender, deadline_s)
            if wait_s > SHORT_WAIT_S and self._repeats(
                service_id, command.finding, name
            ):
                return await self._held(command, sender, wait_s, deadline_s)
            return await self._propose(command, service_id, deadline_s)
        finally:
            if sender.at_address is not None:
                sender.answered(self._clock.now_s())

    def _check_report(
        self, service_id: ServiceId, finding: CheckFinding, name: str
    ) -> ReportCheck:
        if len(finding.output) > limits.MAX_OUTPUT_LENGTH:
            output = finding.output[: limits.MAX_OUTPUT_LENGTH]
            finding = CheckFinding(finding.check_id, finding.state, output)
        return ReportCheck(
            service_id=service_id,
            name=ServiceName(name),
            finding=finding,
            at_ms=self._clock.wall_ms(),
        )

    def _held(
        self, command: ReportCheck, sender: Sender, wait_s: float, deadline_s: float
    ) -> Awaitable[int]:
        # The check report must not overtake the commands that are waiting in
        # ``_others``. So if there are any, it is proposed together with them.
        if self._others.is_gathering:
            return self._propose(command, command.service_id, deadline_s)
        group, place = self._renewer.report(
            command, deadline_s=deadline_s, wait_s=wait_s, sender=sender
        )
        return _index_of(group, place, command.service_id)

    async def set_maintenance(
        self,
        service_id: ServiceId,
        *,
        is_on: bool,
        deadline_s: float,
        reason: str = "",
        name: str = "",
    ) -> int:
        """Begin or end a drain that lasts only as long as the registration.

        A long reason is truncated. Raises like ``deregister``.
        """
        command = SetMaintenance(
            service_id=service_id,
            name=ServiceName(name),
            is_on=is_on,
            reason=reason[: limits.MAX_REASON_LENGTH],
            at_ms=self._clock.wall_ms(),
        )
        return await self._propose(command, service_id, deadline_s)

    async def _set_status(
        self, service_id: ServiceId, report: StatusReport, deadline_s: float, name: str
    ) -> int:
        """Propose the reported status; return the log index, or 0 if unchanged."""
        registration = self._catalog.registration(service_id)
        if registration is None or name not in ("", registration.name):
            # The registration has ended since the heartbeat renewed it.
            raise _unknown_id(service_id)
        # Read the status from the catalog's ``Slot``, which keeps the instance's own
        # status even during a drain.
        slot = self._catalog.instances.slot_of(registration)
        if not self._changes_status(report, slot):
            return 0
        command = SetStatus(
            service_id=service_id,
            generation=registration.generation,
            status=report.status,
            cause=cause_texts.reported(report.status, report.note),
            at_ms=self._clock.wall_ms(),
            by_service=slot.status is report.status,
        )
        if report.status is Status.HEALTHY:
            command = self._status_by_checks(slot) or command
        # The catalog rejects the command as stale if the registration has expired
        # meanwhile, or was registered again with its own status. That is not an error
        # (invariant I5 in docs/internals/architecture.md).
        return await self._propose(
            command, service_id, deadline_s, accepted=(Code.STALE_GENERATION,)
        )

    def _changes_status(self, report: StatusReport, slot: Slot) -> bool:
        """True if a report for the whole instance changes its status or its cause."""
        if slot.status is report.status:
            return _replaces_cause(report, slot.cause)
        return report.status is not Status.HEALTHY or not self._must_pass_check(slot)

    def _status_by_checks(self, slot: Slot) -> SetStatus | None:
        """Return a command that sets "unhealthy" if a check is failing, else None.

        This is used when an instance reports that it is healthy again. Until now, the
        status that the instance had reported overruled its checks. From now on the
        checks count again, so a failing check must keep the instance unhealthy.
        """
        newest = self._catalog.instances.newest_lease(slot).registration
        failing = failing_probes(newest, self._catalog.results.of(newest.service_id))
        status, cause = status_by_results(failing)
        if status is not Status.UNHEALTHY:
            return None
        return SetStatus(
            service_id=newest.service_id,
            generation=newest.generation,
            status=status,
            cause=cause,
            at_ms=self._clock.wall_ms(),
            by_check=True,
            bodies=self._catalog.results.bodies_of(newest.service_id),
        )

    def _must_pass_check(self, slot: Slot) -> bool:
        """True if the instance failed a check, and must pass it to be healthy."""
        if slot.status is not Status.UNHEALTHY or kind_of(slot.cause) in SAID:
            return False
        return self._catalog.instances.newest_lease(slot).registration.is_probed

    def _propose(
        self,
        command: AnyCommand,
        service_id: ServiceId,
        deadline_s: float,
        accepted: tuple[Code, ...] = (),
    ) -> Awaitable[int]:
        group, place = self._others.add(with_schema(command), lambda: False, deadline_s)
        return _index_of(group, place, service_id, accepted)


async def _index_of(
    group: asyncio.Future[Reported],
    place: int,
    service_id: ServiceId,
    accepted: tuple[Code, ...] = (),
) -> int:
    """Wait for a group of commands, and return its log index.

    Raises the matching error if the command at ``place`` was refused.
    """
    try:
        index, failed = await group
    except OutcomeUnknown as error:
        raise _outcome_unknown(service_id) from error
    if place in failed and failed[place] not in accepted:
        raise _refusal(failed[place], service_id)
    return index


def _no_such_check(sent: str, valid: Sequence[str]) -> str:
    ids = ", ".join(valid) or "none"
    if len(ids) > _SHOWN_IDS_CHARS:
        ids = f"{ids[:_SHOWN_IDS_CHARS]}…"
    return (
        f'check "{sent[:_SHOWN_ID_CHARS]}" is not the id of a reported check of this'
        f" registration (it has {ids})"
    )


def _replaces_cause(report: StatusReport, cause: str) -> bool:
    """True if an instance's report must be stored although its status stays the same.

    That is so if the instance reports "unhealthy", and the stored reason for that
    status (``cause``) is not its own report, but for example a failed check. If the
    check stayed the reason, the next passing probe would make the instance healthy,
    although it has reported itself unhealthy.
    """
    return report.status is Status.UNHEALTHY and kind_of(cause) not in SAID
