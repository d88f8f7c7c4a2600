"""Renews the leases of instances that pass their checks, many with one command.

Once per third of the lease, less one interval, is enough: a probe counts if the next
one would be too late. So the proof in the log is never older than a third of the lease
or one interval. A new leader makes its first probe within an interval, so it is always
in time: the lease of a checked instance outlasts a whole verdict.
"""

from registry.catalog.commands import Renew
from registry.errors import RegistryError
from registry.health.checked_instance import CheckedInstance
from registry.ports import Clock
from registry.replication.proposals import Proposals
from registry.replication.work_queue import WorkQueue

GATHER_S = 0.25
MAX_IDS = 200
DEADLINE_S = 5.0
MAX_IN_FLIGHT = 16


class CheckRenewals:
    def __init__(self, proposals: Proposals, clock: Clock) -> None:
        self._proposals = proposals
        self._clock = clock
        self._queue: WorkQueue[CheckedInstance, CheckedInstance] = WorkQueue()

    def passed(self, checked: CheckedInstance) -> None:
        """Take a proof of life. It goes into the log if the last one there is old."""
        plan = checked.plan
        if plan.lease_s == 0 or checked.judgement.is_expired:
            return  # A permanent registration, or one that a status change revives.
        now_s = self._clock.now_s()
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
            self._propose,
            size=MAX_IDS,
            in_flight=MAX_IN_FLIGHT,
            gather_s=GATHER_S,
        )

    def _put(self, checked: CheckedInstance) -> None:
        checked.has_passed_since = False
        self._queue.put(checked, checked)

    async def _propose(self, batch: list[CheckedInstance]) -> None:
        command = Renew(
            service_ids=tuple([checked.service_id for checked in batch]),
            at_ms=self._clock.wall_ms(),
            by_check=True,
        )
        deadline_s = self._clock.now_s() + DEADLINE_S
        try:
            await self._proposals.propose(command, deadline_s=deadline_s)
        except RegistryError:
            for checked in batch:  # The next proof of life must go into the log.
                checked.renew_after_s = 0.0
                checked.has_passed_since = True
