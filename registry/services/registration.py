"""Register, heartbeat and deregister: from a checked request to commands in the log.

With an id all three can be repeated safely: registering again replaces the registration
by itself, and a second heartbeat or deregistration changes nothing more. So an error
about an unknown outcome always names the id.
"""

import asyncio
import os
from collections import OrderedDict
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Protocol

import msgspec
import structlog

from registry.addresses import canonical_host
from registry.catalog import limits
from registry.catalog.cause_texts import REPORTED
from registry.catalog.commands import (
    AnyCommand,
    Deregister,
    Register,
    ReportCheck,
    SetMaintenance,
    SetStatus,
)
from registry.catalog.machine import CatalogMachine
from registry.catalog.outcomes import Code
from registry.catalog.records import Slot, key_of
from registry.catalog.views import Catalog
from registry.errors import (
    AddressDenied,
    InternalRefusal,
    InvalidField,
    NoLeader,
    NotReplicated,
    OutcomeUnknown,
    Overloaded,
    RegistrationChanged,
    RegistryError,
    ServiceIdTaken,
    TooManyBytes,
    TooManyRegistrations,
    TooManyServices,
    UnknownCheck,
    UnknownServiceId,
)
from registry.model import (
    Finding,
    RegistrationRequest,
    ServiceId,
    ServiceName,
    Status,
    description_of,
)
from registry.ports import Clock
from registry.replication.proposals import TOOK_EFFECT, Proposals

# Registrations on their way into the log at a time: those of two entries. The log takes
# commands in order, so a heartbeat behind thousands of registrations would wait for all
# of them.
MOST_UNDER_WAY = 256
# Others wait for their turn, but no more than this.
MOST_WAITING = 16_384
# The kind of check of a registration that names a health endpoint only.
DEFAULT_KIND = "http"
# Time between two warnings about the same shared address.
SHARED_WARNING_S = 300.0
# The number of addresses for which the time of the last warning is kept.
SHARED_WARNED = 1_000
# The number of services that a warning names.
SHARED_NAMED = 8

_log = structlog.stdlib.get_logger("registry")

_IDS_AT_ONCE = 256
_DIGITS = 32
_VARIANTS = {digit: "89ab"[int(digit, 16) & 3] for digit in "0123456789abcdef"}


def service_ids() -> Iterator[str]:
    """Yield new random ids, as UUIDs of version 4, without end."""
    while True:
        digits = os.urandom(_IDS_AT_ONCE * _DIGITS // 2).hex()
        for at in range(0, len(digits), _DIGITS):
            d = digits[at : at + _DIGITS]
            variant = _VARIANTS[d[16]]
            yield f"{d[:8]}-{d[8:12]}-4{d[13:16]}-{variant}{d[17:20]}-{d[20:]}"


@dataclass(frozen=True, slots=True)
class CheckRules:
    """The health checks that this replica accepts.

    A check that can never be made is refused with the registration, since it could only
    fail later.
    """

    # All kinds, and whether the libraries that they need are installed.
    kinds: Mapping[str, bool]
    # Why an address may not be checked; empty if it may, and for names.
    literal_refusal: Callable[[str], str]

    def judge(self, kind: str, host: str) -> None:
        """Raise InvalidField or AddressDenied for a check that cannot be made."""
        if not self.kinds.get(kind, False):
            able = ", ".join(name for name, is_able in self.kinds.items() if is_able)
            why = "needs what is not installed here: it " if kind in self.kinds else ""
            raise InvalidField(
                f"check.kind {why}must be one of {able}", field="check.kind"
            )
        refusal = self.literal_refusal(host)
        if refusal:
            raise AddressDenied(
                f"{host} may not be checked: {refusal} (health_check.allow and "
                "health_check.deny); it can be registered without a check",
                field="host",
            )


class SharedAddresses:
    """Warns of addresses at which several services are registered."""

    def __init__(self, catalog: Catalog, clock: Clock) -> None:
        self._catalog = catalog
        self._clock = clock
        self._warned_s: OrderedDict[tuple[str, int], float] = OrderedDict()

    def warn_if_shared(self, host: str, port: int) -> None:
        """Look at an address that was just registered."""
        if not self._catalog.shared_addresses:
            return
        names = self._catalog.services_at(host, port)
        if len(names) < 2:
            return
        now_s, host = self._clock.now_s(), canonical_host(host)
        warned_s = self._warned_s.get((host, port))
        if warned_s is not None and now_s - warned_s < SHARED_WARNING_S:
            return
        self._warned_s[host, port] = now_s
        self._warned_s.move_to_end((host, port))
        if len(self._warned_s) > SHARED_WARNED:
            self._warned_s.popitem(last=False)
        _log.warning(
            "Address shared by several services",
            host=host,
            port=port,
            services=list(names[:SHARED_NAMED]),
            count=len(names),
        )


_REFUSALS: dict[Code, type[RegistryError]] = {
    Code.INTERNAL_REFUSAL: InternalRefusal,
    Code.UNKNOWN_SERVICE_ID: UnknownServiceId,
    Code.SERVICE_ID_TAKEN: ServiceIdTaken,
    Code.TOO_MANY_REGISTRATIONS: TooManyRegistrations,
    Code.TOO_MANY_SERVICES: TooManyServices,
    Code.TOO_MANY_BYTES: TooManyBytes,
}


def _outcome_unknown(
    service_id: ServiceId, *, is_repeatable: bool = True
) -> OutcomeUnknown:
    """Return the error that names the id under which a retry is safe.

    ``is_repeatable``: the request named the id itself, so the same request is safe.
    """
    unknown = OutcomeUnknown(
        "no answer by the deadline: the command may yet take effect; "
        f"a retry with the service_id {service_id} is safe"
    )
    unknown.retry_safe = is_repeatable
    return unknown


def _unknown_id(service_id: ServiceId, remedy: str = "") -> UnknownServiceId:
    return UnknownServiceId(f"no registration has the id {service_id}{remedy}")


def _raise_refusal(code: Code, service_id: ServiceId) -> None:
    """Raise the error for a code, unless the command took effect."""
    if code in TOOK_EFFECT:
        return
    if code is Code.UNKNOWN_SERVICE_ID:
        raise _unknown_id(service_id)
    if code is Code.SERVICE_ID_TAKEN:
        raise ServiceIdTaken(
            f"{service_id} is registered under another service name, "
            "or was until its lease ran out not long ago"
        )
    if code is Code.UNKNOWN_CHECK:
        raise UnknownCheck(f"{service_id} has no such check that it reports itself")
    if code is Code.STALE_GENERATION:
        raise RegistrationChanged(f"another request has changed {service_id}")
    raise _REFUSALS.get(code, InternalRefusal)(f"refused: {code.name.lower()}")


class StatusReport(msgspec.Struct, frozen=True, gc=False):
    """The status that a service reports of itself with a heartbeat."""

    status: Status
    note: str = ""


@dataclass(frozen=True, slots=True)
class Settings:
    """What a registration gets if its request does not say."""

    ttl_seconds: float
    # Only with a health check: without one nothing would ever change it.
    initial_status: Status = Status.HEALTHY
    # Whether a registration ends those of other services at its address.
    exclusive: bool = False


# The index and the outcome of one renewal. It fails like a proposal. Never cancel it:
# other callers may wait for it.
Renewal = asyncio.Future[tuple[int, Code]]


class Renewals(Protocol):
    """Gathers heartbeats into commands."""

    def renew(self, service_id: ServiceId, *, deadline_s: float) -> Renewal:
        """Begin one renewal."""


class RegistrationQueue:
    """Lets a bounded number of registrations into the log at a time, in their order.

    Each ``enter`` that returns is followed by one ``leave``.
    """

    def __init__(
        self,
        clock: Clock,
        has_leader: Callable[[], bool],
        most_under_way: int = MOST_UNDER_WAY,
        most_waiting: int = MOST_WAITING,
    ) -> None:
        self._clock = clock
        self._has_leader = has_leader
        self._free = asyncio.Semaphore(most_under_way)
        self._most_waiting = most_waiting
        self._waiting = 0

    async def enter(self, deadline_s: float) -> None:
        """Wait for a turn. Raises Overloaded, or NoLeader if that is the reason."""
        if not self._free.locked():
            await self._free.acquire()
            return
        if self._waiting >= self._most_waiting:
            raise self._refusal(f"{self._waiting} registrations are waiting already")
        self._waiting += 1
        try:
            async with asyncio.timeout(max(0.0, deadline_s - self._clock.now_s())):
                await self._free.acquire()
        except TimeoutError as error:
            refusal = self._refusal("others are still on their way into the log")
            raise refusal from error
        finally:
            self._waiting -= 1

    def _refusal(self, why: str) -> NotReplicated:
        if self._has_leader():
            return Overloaded(why)
        return NoLeader(f"the cluster has no leader now, and {why}")

    def leave(self) -> None:
        """Let the next one in."""
        self._free.release()


class Registrar:
    """Turns checked requests into commands, and refusals into errors.

    Every method returns the log index at which the write took effect.
    """

    def __init__(
        self,
        *,
        proposals: Proposals,
        renewer: Renewals,
        machine: CatalogMachine,
        clock: Clock,
        new_id: Callable[[], str],
        settings: Settings,
        checks: CheckRules,
    ) -> None:
        self._proposals = proposals
        self._renewer = renewer
        self._catalog = machine.catalog
        self._clock = clock
        self._new_id = new_id
        self._settings = settings
        self._checks = checks
        self._shared = SharedAddresses(machine.catalog, clock)
        self._queue = RegistrationQueue(clock, proposals.has_leader)

    async def register(
        self,
        request: RegistrationRequest,
        *,
        deadline_s: float,
        may_replace: bool = True,
    ) -> tuple[ServiceId, int]:
        """Make or replace a registration. Returns its id as well as the index.

        ``may_replace``: whether it may end the registrations of other services at its
        address, if addresses are exclusive.

        Raises a leaf of NotReplicated, OutcomeUnknown (with the id to retry under),
        ServiceIdTaken, CatalogFull, AddressDenied, RegistrationChanged, or InvalidField
        for a kind of check.
        """
        for check in request.checks:
            if not check.is_reported:
                self._checks.judge(check.kind, check.host or request.host)
        if _has_check(request):
            kind = DEFAULT_KIND if request.check is None else request.check.kind
            self._checks.judge(kind, request.host)
        # The id is chosen here, since nothing behind the log may be random (I1).
        service_id = request.service_id or ServiceId(self._new_id())
        ttl_s = request.ttl_seconds
        command = Register(
            *description_of(request),
            service_id=service_id,
            at_ms=self._clock.wall_ms(),
            ttl_seconds=self._settings.ttl_seconds if ttl_s is None else ttl_s,
            initial_status=self._initial_status(request),
            exclusive=self._settings.exclusive and may_replace,
            expected=request.expected,
        )
        await self._queue.enter(deadline_s)
        try:
            index = await self._propose(
                command,
                service_id,
                deadline_s,
                is_repeatable=request.service_id is not None,
            )
        finally:
            self._queue.leave()
        self._shared.warn_if_shared(request.host, request.port)
        return service_id, index

    async def deregister(
        self, service_id: ServiceId, *, deadline_s: float, name: str = ""
    ) -> int:
        """End one registration; with ``name``, only if it is of that service.

        Raises like ``register``, or UnknownServiceId.
        """
        command = Deregister(
            service_id=service_id, at_ms=self._clock.wall_ms(), name=ServiceName(name)
        )
        return await self._propose(command, service_id, deadline_s)

    async def heartbeat(
        self,
        service_id: ServiceId,
        *,
        deadline_s: float,
        report: StatusReport | None = None,
        name: str = "",
    ) -> int:
        """Renew the lease, then set the reported status if it differs.

        With ``name``, a report counts only if the registration is of that service. The
        lease is renewed first, since any heartbeat proves that the service lives.
        Raises like ``deregister``.
        """
        renewal = self.renew(service_id, deadline_s=deadline_s)
        await asyncio.wait((renewal,))
        index = self.renewed(service_id, renewal)
        if report is None:
            return index
        return max(index, await self._report(service_id, report, deadline_s, name))

    async def report_check(
        self,
        service_id: ServiceId,
        finding: Finding,
        *,
        deadline_s: float,
        name: str = "",
    ) -> int:
        """Store the result of a reported check; a long output is cut.

        Raises like ``deregister``, or UnknownCheck.
        """
        output = finding.output[: limits.MAX_OUTPUT_LENGTH]
        command = ReportCheck(
            service_id=service_id,
            name=ServiceName(name),
            finding=Finding(finding.check_id, finding.state, output),
            at_ms=self._clock.wall_ms(),
        )
        return await self._propose(command, service_id, deadline_s)

    async def set_maintenance(
        self,
        service_id: ServiceId,
        *,
        is_on: bool,
        deadline_s: float,
        reason: str = "",
        name: str = "",
    ) -> int:
        """Begin or end a drain that ends with the registration; a long reason is cut.

        Raises like ``deregister``.
        """
        command = SetMaintenance(
            service_id=service_id,
            name=ServiceName(name),
            is_on=is_on,
            reason=reason[: limits.MAX_REASON_LENGTH],
            at_ms=self._clock.wall_ms(),
        )
        return await self._propose(command, service_id, deadline_s)

    def renew(self, service_id: ServiceId, *, deadline_s: float) -> Renewal:
        """Begin a heartbeat without a report, for callers that need no task to wait."""
        return self._renewer.renew(service_id, deadline_s=deadline_s)

    def renewed(self, service_id: ServiceId, renewal: Renewal) -> int:
        """Return the index of a renewal that is done. Raises like ``heartbeat``."""
        try:
            index, code = renewal.result()
        except OutcomeUnknown as error:
            raise _outcome_unknown(service_id) from error
        if code is Code.UNKNOWN_SERVICE_ID:
            raise _unknown_id(service_id, ": register again")
        _raise_refusal(code, service_id)
        return index

    async def _report(
        self, service_id: ServiceId, report: StatusReport, deadline_s: float, name: str
    ) -> int:
        """Propose the reported status. Returns the index, or 0 if nothing changes."""
        registration = self._catalog.registration(service_id)
        slot = None
        if registration is not None and name in ("", registration.name):
            # Its status is the one under a drain, which a drain only hides.
            slot = self._catalog.slot(key_of(registration))
        if registration is None or slot is None:
            # It ended after its renewal.
            raise _unknown_id(service_id)
        is_same = slot.status is report.status
        if is_same and not _replaces_cause(report, slot.cause):
            return 0
        if report.status is Status.HEALTHY and self._must_pass_check(slot):
            return 0
        command = SetStatus(
            service_id=service_id,
            generation=registration.generation,
            status=report.status,
            cause=_reported(report),
            at_ms=self._clock.wall_ms(),
            by_service=is_same,
        )
        # Stale: it expired meanwhile, or it was registered again, with a status of its
        # own (I5).
        return await self._propose(
            command, service_id, deadline_s, accepted=(Code.STALE_GENERATION,)
        )

    def _must_pass_check(self, slot: Slot) -> bool:
        """True if a check found it unhealthy: then only a check makes it healthy."""
        newest = self._catalog.registration(slot.ids[-1])
        is_found = slot.status is Status.UNHEALTHY and not slot.cause.startswith(
            REPORTED
        )
        return is_found and newest is not None and newest.probed is not None

    async def _propose(
        self,
        command: AnyCommand,
        service_id: ServiceId,
        deadline_s: float,
        accepted: tuple[Code, ...] = (),
        *,
        is_repeatable: bool = True,
    ) -> int:
        try:
            applied = await self._proposals.propose(command, deadline_s=deadline_s)
        except OutcomeUnknown as error:
            unknown = _outcome_unknown(service_id, is_repeatable=is_repeatable)
            raise unknown from error
        if applied.outcome.code not in accepted:
            _raise_refusal(applied.outcome.code, service_id)
        return applied.index

    def _initial_status(self, request: RegistrationRequest) -> Status:
        if request.initial_status is not None:
            return request.initial_status
        return self._settings.initial_status if _has_check(request) else Status.HEALTHY


def _has_check(request: RegistrationRequest) -> bool:
    return request.check is not None or bool(request.health_endpoint)


def _replaces_cause(report: StatusReport, cause: str) -> bool:
    """True if the service's own "unhealthy" must replace the cause of a check.

    Otherwise the next check that passes would make the service healthy against its own
    word.
    """
    return report.status is Status.UNHEALTHY and not cause.startswith(REPORTED)


def _reported(report: StatusReport) -> str:
    cause = f"{REPORTED}{report.status.value} by heartbeat"
    if report.note:
        cause += f": {report.note}"
    return cause[: limits.MAX_CAUSE_LENGTH]
