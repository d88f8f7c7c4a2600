"""Writes the results of health checks to the log: lease renewals and status changes.

Each object here lives for one term of this replica's leadership.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence

from registry.errors import RegistryError
from registry.health.leases.heartbeats import HeartbeatBatcher, Renewed
from registry.health.running_check import (
    CheckStatus,
    Failing,
    RunningCheck,
    combined,
    stored_status,
)
from registry.model import Registration, Status
from registry.replication.context import ReplicaContext
from registry.replication.work_queue import WorkQueue
from registry.state.catalog.causes import cause_texts
from registry.state.catalog.causes.cause_kinds import FOUND_UNHEALTHY, kind_of
from registry.state.catalog.commands import InstanceKey, SetStatus
from registry.state.catalog.instances.named_checks import (
    Bodies,
    failing_probes,
    is_change,
)
from registry.state.catalog.limits import MAX_CAUSE_LENGTH
from registry.state.catalog.records import Slot
from registry.state.catalog.views import Catalog

# The most status commands in flight at once. Further statuses wait in a queue.
MAX_STATUS_CHANGES = 256
RETRY_S = 1.0


class CheckRenewals:
    """Renews the leases of instances that pass their checks.

    To save writes, not every passed probe renews the lease. The aim is one renewal per
    third of the lease. So a probe renews the lease only if the next probe would come
    too late for that. The last renewal in the log is thus never older than a third of
    the lease, or one probe interval if that is longer.

    After a change of leader, the new leader probes each instance within one interval.
    The lease does not expire in that time, because the lease of a checked instance is
    longer than the time needed to declare it unhealthy.
    """

    def __init__(self, context: ReplicaContext, renewer: HeartbeatBatcher) -> None:
        self._context = context
        self._renewer = renewer
        # Maps each renewal batch that is not committed yet to the checks whose leases
        # it renews.
        self._batches: dict[asyncio.Future[Renewed], list[RunningCheck]] = {}

    def passed(self, checked: RunningCheck) -> None:
        """Record a passed probe, and renew the lease if a renewal is due."""
        plan = checked.plan
        if plan.lease_s == 0 or checked.judgement.is_expired:
            # A permanent registration needs no renewal, and an expired one is revived
            # by a status change instead.
            return
        now_s = self._context.clock.now_s()
        checked.has_passed_since = True
        if now_s >= checked.renew_after_s:
            checked.renew_after_s = now_s + plan.lease_s / 3 - plan.interval_s
            self._put(checked)

    def waits(self, checked: RunningCheck) -> None:
        """Renew an instance's lease while the registry is late in probing it."""
        now_s, lease_s = self._context.clock.now_s(), checked.plan.lease_s
        if not lease_s or now_s < checked.extend_after_s:
            return
        checked.extend_after_s = now_s + lease_s / 3
        slot = self._context.catalog.instances.slot(checked.key)
        is_judged = slot is None or slot.status is Status.UNHEALTHY
        if not is_judged and not checked.judgement.is_expired:
            self._put(checked)

    def failed(self, checked: RunningCheck) -> None:
        """Handle a failed probe: renew the lease if an earlier pass did not.

        To save writes, a passed probe may leave the renewal to a later probe. Now that
        a probe has failed, no further probe may pass before the lease ends. So the
        postponed renewal is made now.
        """
        if checked.has_passed_since and not checked.judgement.is_expired:
            self._put(checked)

    def _put(self, checked: RunningCheck) -> None:
        checked.has_passed_since, checked.is_renewing = False, True
        renewal = self._renewer.renew_checked(checked.service_id)
        if renewal not in self._batches:
            self._batches[renewal] = []
            renewal.add_done_callback(self._ended)
        self._batches[renewal].append(checked)

    def _ended(self, renewal: asyncio.Future[Renewed]) -> None:
        batch = self._batches.pop(renewal)
        for checked in batch:
            checked.is_renewing = False
        if not renewal.cancelled() and renewal.exception() is None:
            return
        for checked in batch:
            # The renewal failed, so the next passed probe must renew.
            checked.renew_after_s = 0.0
            checked.has_passed_since = True
            checked.extend_after_s, checked.has_run = 0.0, False


def failing_of(catalog: Catalog, registration: Registration) -> Failing:
    """Return the stored results of the probed checks that do not pass."""
    if not registration.checks:
        return {}
    results = catalog.results.of(registration.service_id)
    return {result.check_id: result for result in failing_probes(registration, results)}


class StatusChanges:
    """Proposes the statuses that checks find, one command at a time per instance.

    That way each command is built on the results that the previous command stored. The
    next probe can replace or withdraw a status that is still queued. A command in
    flight carries the generation of its registration, so it cannot affect a later
    registration with the same id. A failed proposal is not retried here, because the
    next probe produces the status again.
    """

    def __init__(
        self,
        context: ReplicaContext,
        checks: Mapping[InstanceKey, Sequence[RunningCheck]],
        *,
        failed: Callable[[RunningCheck], None],
    ) -> None:
        """``failed`` is called with a check if its status was not committed."""
        self._context = context
        self._catalog = context.catalog
        self._checks = checks
        self._failed = failed
        self._queue: WorkQueue[InstanceKey, InstanceKey] = WorkQueue()

    def put(self, checked: RunningCheck, status: Status, cause: str) -> None:
        """Queue a status, unless this check already has a status in flight."""
        if not checked.is_in_flight:
            checked.waiting = CheckStatus(status, cause[:MAX_CAUSE_LENGTH])
            self._queue.put(checked.key, checked.key)

    def withdraw(self, checked: RunningCheck, *, but: Status | None = None) -> None:
        """Drop the check's queued status, unless that status equals ``but``."""
        if checked.waiting is not None and checked.waiting.status is not but:
            checked.waiting = None

    def is_pending(self, checked: RunningCheck) -> bool:
        """True if the check has a status that is queued or in flight."""
        return checked.is_in_flight or checked.waiting is not None

    async def run(self) -> None:
        """Propose the queued status changes, until cancelled."""
        await self._queue.run(self._propose, in_flight=MAX_STATUS_CHANGES)

    async def _propose(self, key: InstanceKey) -> None:
        checks = self._checks.get(key, ())
        judged = [checked for checked in checks if checked.waiting is not None]
        command = self._command(checks) if judged else None
        for checked in judged:
            checked.waiting, checked.is_in_flight = None, command is not None
        if command is None:
            return
        try:
            await self._context.propose(command)
        except RegistryError:
            for checked in judged:
                self._failed(checked)
        finally:
            for checked in judged:
                checked.is_in_flight = False

    def _command(self, checks: Sequence[RunningCheck]) -> SetStatus | None:
        """Return the command for the waiting statuses; None if it changes nothing."""
        catalog, service_id = self._catalog, checks[0].service_id
        lease = catalog.lease(service_id)
        if lease is None or not checks[0].is_of(lease):
            return None
        slot = catalog.instances.slot_of(lease.registration)
        failing = failing_of(catalog, lease.registration)
        status, cause = combined(checks, slot, failing)
        stored = {result.check_id: result for result in catalog.results.of(service_id)}
        found = (c.finding(c.waiting.status) for c in checks if c.waiting is not None)
        findings = [f for f in found if f and is_change(f, stored[f.check_id])]
        bodies = (
            self._bodies(checks, slot, failing) if catalog.rules.check_bodies else ()
        )
        is_same = (status, cause) == (slot.status, slot.cause) and not findings
        revives = lease.expired and status is Status.HEALTHY
        if is_same and not revives and bodies == catalog.results.bodies_of(service_id):
            return None
        now_s, at_ms = self._context.clock.now_s(), self._context.clock.wall_ms()
        alive_ms = 0
        if status is Status.UNHEALTHY:
            silence_s = min(one.judgement.silence_s(now_s) for one in checks)
            alive_ms = max(0, at_ms - round(silence_s * 1000))
        return SetStatus(
            service_id=service_id,
            generation=checks[0].generation,
            status=status,
            cause=cause,
            at_ms=at_ms,
            alive_ms=alive_ms,
            by_check=True,
            findings=tuple(findings),
            bodies=bodies,
        )

    def _bodies(
        self, checks: Sequence[RunningCheck], slot: Slot, failing: Failing
    ) -> Bodies:
        """Return the last response body of each check that is or will be unhealthy."""
        stored = dict(self._catalog.results.bodies_of(checks[0].service_id))
        bodies = []
        for checked in checks:
            check_id, result = checked.plan.check_id, checked.result
            status = stored_status(check_id, slot, failing).status
            body = stored.get(check_id)
            if checked.waiting is not None:
                status, body = checked.waiting.status, (result and result.body) or body
            if body and status is Status.UNHEALTHY:
                bodies.append((check_id, body))
        return tuple(bodies)


class StaleStatuses:
    """Resets a status that came from a check that no longer exists.

    No probe would ever change such a status. It arises like this:

    1. An instance has two registrations: an older one without a check, and a newer one
       with a check. The newest registration's check applies to the whole instance.
    2. The check fails, say because a new version has a wrong path, and the instance
       becomes `unhealthy`.
    3. The newer registration ends, say because that version is rolled back. Heartbeats
       keep the older registration alive, so `unhealthy` no longer applies.

    The status `starting` is also reset, unless the older registration itself asked for
    that status.
    """

    def __init__(self, context: ReplicaContext) -> None:
        self._context = context
        self._queue: WorkQueue[InstanceKey, InstanceKey] = WorkQueue()

    def look(self, slot: Slot) -> None:
        """Queue a reset of an instance's status, if a check may have set it.

        Call this only for an instance that no longer has a check.
        """
        if _is_by_check(slot):
            self._queue.put(slot.instance_key, slot.instance_key)

    async def run(self) -> None:
        """Reset the queued statuses one by one, until cancelled."""
        await self._queue.run(self._take_back, in_flight=1)

    async def _take_back(self, key: InstanceKey) -> None:
        slot = self._context.catalog.instances.slot(key)
        if slot is None or not _is_by_check(slot):
            return
        registration = self._context.catalog.instances.newest_lease(slot).registration
        if registration.is_probed:
            return  # The instance has a check of its own again.
        if registration.initial_status is slot.status:
            return  # The service itself reports when it has started.
        command = SetStatus(
            service_id=registration.service_id,
            generation=registration.generation,
            status=Status.HEALTHY,
            cause=cause_texts.NOT_CHECKED,
            at_ms=self._context.clock.wall_ms(),
        )
        try:
            await self._context.propose(command)
        except RegistryError:
            await asyncio.sleep(RETRY_S)
            self.look(slot)


def _is_by_check(slot: Slot) -> bool:
    if slot.status is Status.STARTING:
        # An instance can be `starting` because of a check, or because its registration
        # asked for that status. Return True in both cases: ``_take_back`` recognizes
        # the second case, and leaves the status alone.
        return True
    is_found = kind_of(slot.cause) in FOUND_UNHEALTHY
    return is_found and slot.status is Status.UNHEALTHY
