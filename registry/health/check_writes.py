"""What the leader's health checks write into the log: renewals and changes of status.

Each class is a queue that belongs to one leadership.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

from registry.catalog.cause_texts import CHECK_FAILED
from registry.catalog.commands import Key, Renew, SetStatus
from registry.catalog.records import Slot
from registry.errors import RegistryError
from registry.health.checked_instance import CheckedInstance
from registry.health.thresholds import FLAPPING
from registry.model import CheckState, Finding, Status
from registry.replication.context import ReplicaContext
from registry.replication.work_queue import WorkQueue

GATHER_S = 0.25
# In one Renew.
MAX_IDS = 200
# Commands in flight.
MAX_RENEWALS = 16
MAX_STATUS_CHANGES = 256
RETRY_S = 1.0
NOT_CHECKED = "no longer checked"


class CheckRenewals:
    """Renews the leases of instances that pass their checks, many with one command.

    Once per third of the lease, less one interval, is enough: a probe counts if the
    next one would be too late. So the proof in the log is never older than a third of
    the lease or one interval. A new leader makes its first probe within an interval,
    which is in time: the lease of a checked instance outlasts a whole verdict.
    """

    def __init__(self, context: ReplicaContext) -> None:
        self._context = context
        self._queue: WorkQueue[CheckedInstance, CheckedInstance] = WorkQueue()

    def passed(self, checked: CheckedInstance) -> None:
        """Take a proof of life. It goes into the log if the last one there is old."""
        plan = checked.plan
        if plan.lease_s == 0 or checked.judgement.is_expired:
            return  # A permanent registration, or one that a status change revives.
        now_s = self._context.clock.now_s()
        checked.has_passed_since = True
        if now_s >= checked.renew_after_s:
            checked.renew_after_s = now_s + plan.lease_s / 3 - plan.interval_s
            self._put(checked)

    def failed(self, checked: CheckedInstance) -> None:
        """Put the last proof of life into the log, as no other may follow soon."""
        if checked.has_passed_since and not checked.judgement.is_expired:
            self._put(checked)

    async def run(self) -> None:
        """Propose until cancelled."""
        await self._queue.run_batches(
            self._propose, size=MAX_IDS, in_flight=MAX_RENEWALS, gather_s=GATHER_S
        )

    def _put(self, checked: CheckedInstance) -> None:
        checked.has_passed_since = False
        self._queue.put(checked, checked)

    async def _propose(self, batch: list[CheckedInstance]) -> None:
        command = Renew(
            service_ids=tuple([checked.service_id for checked in batch]),
            at_ms=self._context.clock.wall_ms(),
            by_check=True,
        )
        try:
            await self._context.propose(command)
        except RegistryError:
            for checked in batch:  # The next proof of life must go into the log.
                checked.renew_after_s = 0.0
                checked.has_passed_since = True


@dataclass(frozen=True, slots=True)
class _Change:
    checked: CheckedInstance
    status: Status
    cause: str


class StatusChanges:
    """Proposes the status changes that checks ask for, at most one per instance.

    The next probe can replace or withdraw a change that is still waiting. A change in
    flight names its generation, so it cannot hit a later registration. A failed
    proposal is not repeated here: the next probe asks for the change again.
    """

    def __init__(
        self, context: ReplicaContext, *, failed: Callable[[CheckedInstance], None]
    ) -> None:
        """``failed`` is called with an instance if its change was not committed."""
        self._context = context
        self._failed = failed
        self._queue: WorkQueue[Key, _Change] = WorkQueue()

    def put(self, checked: CheckedInstance, status: Status, cause: str) -> None:
        """Propose a change soon, unless a change of this instance is in flight."""
        if not self._queue.is_in_flight(checked.key):
            self._queue.put(checked.key, _Change(checked, status, cause))

    def withdraw(self, key: Key, *, but: Status | None = None) -> None:
        """Drop the change that is waiting, unless it is to the status ``but``."""
        change = self._queue.waiting(key)
        if change is not None and change.status is not but:
            self._queue.discard(key)

    def is_pending(self, key: Key) -> bool:
        """Tell if a change is waiting or in flight."""
        return key in self._queue

    async def run(self) -> None:
        """Propose until cancelled."""
        await self._queue.run(self._propose, in_flight=MAX_STATUS_CHANGES)

    async def _propose(self, change: _Change) -> None:
        checked = change.checked
        command = SetStatus(
            service_id=checked.service_id,
            generation=checked.generation,
            status=change.status,
            cause=change.cause,
            at_ms=self._context.clock.wall_ms(),
            by_check=True,
            findings=_findings_for(change.status, checked.findings),
        )
        try:
            await self._context.propose(command)
        except RegistryError:
            self._failed(checked)


def _findings_for(status: Status, findings: tuple[Finding, ...]) -> tuple[Finding, ...]:
    """Return the findings to store with a status.

    No probed check of a healthy instance is failing: if a check fails here, it has not
    failed often enough yet, or the other replicas say that it passes.
    """
    if status is not Status.HEALTHY:
        return findings
    return tuple(
        Finding(f.check_id, CheckState.PASSING) if f.state is CheckState.FAILING else f
        for f in findings
    )


class StaleVerdicts:
    """Takes back the verdict of a check that no longer exists, as no probe would.

    The check of the newest registration at an address speaks for all of them. If that
    registration leaves (a new version with a wrong path is rolled back), an older one
    without a check may be the newest again. It lives by its heartbeats, so the status
    that the check found no longer holds. The same goes for `starting` if only that
    check could have ended it.
    """

    def __init__(self, context: ReplicaContext) -> None:
        self._context = context
        self._queue: WorkQueue[Key, Key] = WorkQueue()

    def look(self, slot: Slot) -> None:
        """Examine an instance without a check soon, if a check may have judged it."""
        if _is_by_check(slot):
            self._queue.put(slot.key, slot.key)

    async def run(self) -> None:
        """Take back one verdict after the other, until cancelled."""
        await self._queue.run(self._take_back, in_flight=1)

    async def _take_back(self, key: Key) -> None:
        slot = self._context.catalog.slot(key)
        if slot is None or not _is_by_check(slot):
            return
        registration = self._context.catalog.newest_lease(slot).registration
        if registration.probed is not None:
            return  # The instance has a check of its own again.
        if registration.initial_status is slot.status:
            return  # The service itself reports when it has started.
        command = SetStatus(
            service_id=registration.service_id,
            generation=registration.generation,
            status=Status.HEALTHY,
            cause=NOT_CHECKED,
            at_ms=self._context.clock.wall_ms(),
        )
        try:
            await self._context.propose(command)
        except RegistryError:
            await asyncio.sleep(RETRY_S)
            self.look(slot)


def _is_by_check(slot: Slot) -> bool:
    if slot.status is Status.STARTING:
        return True  # Unless the remaining registration itself began as starting.
    is_found = slot.cause.startswith((CHECK_FAILED, FLAPPING))
    return is_found and slot.status is Status.UNHEALTHY
