"""The leader's state for each check, and how checks combine into one status.

Each check of an instance has its own status, which the catalog stores in the check's
result. The instance gets the worst of these statuses. A check that comes from a
registration's field ``check`` or ``health_endpoint`` has no stored result, so its
status is the instance's status. This module does no I/O.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import msgspec

from registry.health.fair_queue import counted_as
from registry.health.leases.check_plan import Plan
from registry.health.thresholds import Judgement
from registry.model import CheckFinding, CheckResult, CheckState, ServiceId, Status
from registry.ports import ProbeResult
from registry.state.catalog.causes import cause_texts
from registry.state.catalog.causes.cause_kinds import (
    SAID_UNHEALTHY,
    kind_of,
    names_check,
)
from registry.state.catalog.commands import InstanceKey
from registry.state.catalog.instances.named_checks import awaits_probe
from registry.state.catalog.limits import MAX_OUTPUT_LENGTH
from registry.state.catalog.records import Lease, Slot, is_machine

# Maps a check id to the check's stored result. It has only those probed checks of an
# instance that are failing, or have not passed yet.
Failing = Mapping[str, CheckResult]


class CheckStatus(NamedTuple):
    """The status of one check, with a text that explains it.

    If this check decides the status of its instance, ``cause`` becomes the instance's
    cause.
    """

    status: Status
    cause: str


class RunningCheck(msgspec.Struct, gc=False, eq=False):
    """The leader's state for one check of an instance's newest registration.

    A new registration gets new objects. The garbage collector does not track them, so
    they must never be part of a reference cycle.
    """

    key: InstanceKey
    service_id: ServiceId
    generation: int
    plan: Plan
    judgement: Judgement
    # The last probe's result. A check without an id does not keep a passed result, and
    # has None instead, since the catalog stores no result for such a check.
    result: ProbeResult | None = None
    # The cause to store if the other replicas agree that the check fails.
    unhealthy_cause: str = ""
    # The status that is queued to be proposed, and whether a status command for this
    # check is in flight.
    waiting: CheckStatus | None = None
    is_in_flight: bool = False
    # The earliest time at which another response body may be written to the log.
    body_after_s: float = 0.0
    # The earliest time at which a passed probe renews the lease again.
    renew_after_s: float = 0.0
    # True if a probe has passed since the last renewal in the log.
    has_passed_since: bool = False
    # If the registry is late in probing this check, the registry renews the lease
    # without a probe. This is the earliest time for the next such renewal.
    extend_after_s: float = 0.0
    # True while a renewal of the lease is on its way into the log.
    is_renewing: bool = False
    # True once this leader's first probe has ended, along with any second opinion that
    # it led to. A failed renewal sets this back to False.
    has_run: bool = False
    # If a worker repeats this check by itself, the number of the worker's standing
    # order (see `standing_orders`). Otherwise 0.
    order: int = 0

    def service(self) -> str:
        """Return the name of the service that this check belongs to.

        A check can also belong to a whole machine. The result is then "machine".
        """
        return "machine" if is_machine(self.key) else self.key[0]

    def holder(self) -> str:
        """Return the name under which this check shares the probe limit with others.

        That is its service's name, with a prefix if the check has a long timeout. See
        ``fair_queue``.
        """
        return counted_as(self.service(), self.plan.timeout_s)

    def is_of(self, lease: Lease) -> bool:
        """True if this check belongs to the lease's registration."""
        registration = lease.registration
        return (
            registration.generation == self.generation
            and registration.service_id == self.service_id
        )

    @property
    def fails_here(self) -> bool:
        """True if the last probe on this replica failed, and was not inconclusive."""
        result = self.result
        return result is not None and not result.passed and not result.is_inconclusive

    def finding(self, status: Status) -> CheckFinding | None:
        """Return the result to store for this status, or None to keep the old one."""
        check_id, result = self.plan.check_id, self.result
        if not check_id or result is None:
            return None
        output = result.cause[:MAX_OUTPUT_LENGTH]
        if status is Status.HEALTHY:
            state = CheckState.WARNING if result.is_warning else CheckState.PASSING
            # If the probe failed on this replica, the healthy status comes from other
            # replicas whose probes passed. In that case, do not store this replica's
            # failure as the check's output.
            return CheckFinding(check_id, state, output if result.passed else "")
        if result.passed:
            return None
        output = output if self.fails_here else "it fails at the other replicas"
        return CheckFinding(check_id, CheckState.FAILING, output)


def stored_status(check_id: str, slot: Slot, failing: Failing) -> CheckStatus:
    """Return the status of one check and its cause, as the catalog shows them."""
    if not check_id or slot.status is Status.HEALTHY:
        return CheckStatus(slot.status, slot.cause)
    stored = _stored(check_id, slot, failing)
    # If this check is the only one that fails, the instance's cause describes this
    # check, so return that cause. It already has the right wording, which names the
    # failing check only if the instance has several checks.
    is_only = stored.status is slot.status and len(failing) == 1
    return CheckStatus(slot.status, slot.cause) if is_only else stored


def combined(
    checks: Sequence[RunningCheck], slot: Slot, failing: Failing
) -> CheckStatus:
    """Return an instance's status after its checks' queued changes are applied."""
    now = CheckStatus(slot.status, slot.cause)
    if kind_of(slot.cause) in SAID_UNHEALTHY:
        return now  # The service's own report overrides its checks.
    new = [check.waiting for check in checks if check.waiting is not None]
    if slot.status is not Status.HEALTHY:
        new += [_unchanged(c, slot, failing) for c in checks if c.waiting is None]
    for status in (Status.UNHEALTHY, Status.STARTING, Status.HEALTHY):
        if worst := [one for one in new if one.status is status]:
            # If the check that gave the current cause still fails, keep that cause and
            # its timestamp.
            return now if now in worst else worst[0]
    return now


def _unchanged(check: RunningCheck, slot: Slot, failing: Failing) -> CheckStatus:
    if check_id := check.plan.check_id:
        return _stored(check_id, slot, failing)
    # This check has no stored result, so rely on this leader's own probes.
    judgement, result = check.judgement, check.result
    if judgement.passes >= check.plan.successes:
        return CheckStatus(Status.HEALTHY, cause_texts.CHECK_PASSED)
    is_of_other = any(names_check(slot.cause, other) for other in failing)
    if is_of_other and result is not None:
        return CheckStatus(slot.status, cause_texts.check_failed(result.cause))
    return CheckStatus(slot.status, slot.cause)


def _stored(check_id: str, slot: Slot, failing: Failing) -> CheckStatus:
    result = failing.get(check_id)
    if result is None:
        return CheckStatus(Status.HEALTHY, cause_texts.CHECK_PASSED)
    if awaits_probe(result):
        return CheckStatus(Status.STARTING, cause_texts.REGISTERED)
    if names_check(slot.cause, check_id):
        return CheckStatus(Status.UNHEALTHY, slot.cause)
    cause = cause_texts.of_check(cause_texts.CHECK_FAILED, result)
    return CheckStatus(Status.UNHEALTHY, cause)
