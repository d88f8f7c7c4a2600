"""Proposes the status changes that health checks ask for, at most one per instance.

The next probe can replace or withdraw a change that is still waiting. One in flight
names the generation that it is for, so it cannot hit a later registration. A failed
proposal is not repeated here: the next probe asks for it again if it is still needed.
"""

from collections.abc import Callable
from dataclasses import dataclass

from registry.catalog.commands import Key, SetStatus
from registry.errors import RegistryError
from registry.health.checked_instance import CheckedInstance
from registry.model import CheckState, Finding, Status
from registry.ports import Clock
from registry.replication.proposals import Proposals
from registry.replication.work_queue import WorkQueue

DEADLINE_S = 5.0
MAX_IN_FLIGHT = 256


@dataclass(frozen=True, slots=True)
class _Change:
    checked: CheckedInstance
    status: Status
    cause: str


class StatusChanges:
    """The queue of one leadership."""

    def __init__(
        self,
        proposals: Proposals,
        clock: Clock,
        *,
        failed: Callable[[CheckedInstance], None],
    ) -> None:
        """``failed`` is called with an instance if its change was not committed."""
        self._proposals = proposals
        self._clock = clock
        self._failed = failed
        self._queue: WorkQueue[Key, _Change] = WorkQueue()

    def put(self, checked: CheckedInstance, status: Status, cause: str) -> None:
        """Propose a change soon, unless one of this instance is in flight."""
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
        await self._queue.run(self._propose, in_flight=MAX_IN_FLIGHT)

    async def _propose(self, change: _Change) -> None:
        checked = change.checked
        command = SetStatus(
            service_id=checked.service_id,
            generation=checked.generation,
            status=change.status,
            cause=change.cause,
            at_ms=self._clock.wall_ms(),
            by_check=True,
            findings=findings_for(change.status, checked.findings),
        )
        deadline_s = self._clock.now_s() + DEADLINE_S
        try:
            await self._proposals.propose(command, deadline_s=deadline_s)
        except RegistryError:
            self._failed(checked)


def findings_for(status: Status, findings: tuple[Finding, ...]) -> tuple[Finding, ...]:
    """Return the findings to store with a status.

    No probed check of a healthy instance is failing: if one fails here, it has not
    failed often enough yet, or the other replicas say that it passes.
    """
    if status is not Status.HEALTHY:
        return findings
    return tuple(
        Finding(f.check_id, CheckState.PASSING) if f.state is CheckState.FAILING else f
        for f in findings
    )
