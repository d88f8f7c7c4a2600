"""A leader task that unlists the instances that have died together with their sync.

    sync silent --> probe the ports of its machine --> fail twice --> second opinion
                                                                      --> unhealthy
    the port answers, or the sync is back ----------------------------> healthy

1. A *copy* is a registration that a sync has made for a pod or container. No copy is
   unlisted merely because its sync has stopped reporting. A replica votes that a copy
   is dead only if it has reached the copy's port before: see ``open_ports``.
2. A sync that cannot read its source (such as Docker) also counts as silent, because it
   has no news about its copies.
3. Silence is measured in lease time, so no sync counts as silent just because the
   registry had no leader.
4. If most of the copies that ``open_ports`` tracks fail together, on several machines,
   a network failure is the more likely cause. The copies then stay listed for a while
   (a *hold*), as in a mass expiry of leases.
5. A new leader lists an unlisted copy again only if its port responds, or if that
   leader has itself seen a report from the sync. (After a restart, the log's replay
   makes every sync seem to have just reported.)
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from itertools import islice

import structlog

from registry.health.check_writes import StatusChanges
from registry.health.leases.expiry_queue import LEAST_AT_RISK
from registry.health.open_ports import OpenPorts, port_plan
from registry.health.running_check import RunningCheck
from registry.health.scheduler import Scheduler
from registry.health.second_opinion import SecondOpinion
from registry.health.thresholds import Judgement, ProbeAction
from registry.model import Status
from registry.ports import ProbeResult, ProbeTarget
from registry.replication.context import ReplicaContext
from registry.replication.supervise import supervise
from registry.state.catalog.causes import cause_texts
from registry.state.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.state.catalog.commands import InstanceKey, Opinion, Suspect
from registry.state.catalog.machine import Listener
from registry.state.catalog.records import Slot
from registry.state.catalog.syncs.syncs import GONE_S, REPORT_EACH_S, SyncRecord

LOOK_EACH_S = 1.0
# If the leader has never reached a port, its own failed probes prove nothing. It then
# asks the other replicas about that port at this interval.
ASK_EACH_S = 30.0
# If many instances seem to die at once, they stay listed for up to this long. By
# default, the registry waits equally long when many leases expire at once.
HOLD_S = 300.0

log = structlog.get_logger()


class SilentSyncs(Listener):
    """On the leader, probes the instances whose sync has stopped reporting."""

    def __init__(
        self,
        context: ReplicaContext,
        ports: OpenPorts,
        max_probes: int,
        *,
        since_s: Callable[[int], float],
        are_leases_held: Callable[[], bool],
    ) -> None:
        """Set up the task.

        ``since_s`` takes a log position, and returns how long ago that entry was
        applied. It counts only lease time, that is, time in which the registry could
        accept heartbeats.
        """
        self.context = context
        self.ports = ports
        self.max_probes = max_probes
        self.since_s = since_s
        self.are_leases_held = are_leases_held
        self._leadership: _Leadership | None = None
        ports.on_change = self._changed
        context.listen(self)

    def restored(self) -> None:
        """Do nothing: only followers load snapshots, and they do not run this task."""

    def suspected(self, position: int, command: Suspect) -> None:
        if self._leadership is not None:
            self._leadership.opinions.suspected(position, command)

    def opined(self, position: int, command: Opinion) -> None:
        if self._leadership is not None:
            self._leadership.opinions.opined(command)

    def _changed(self, key: InstanceKey) -> None:
        if self._leadership is not None:
            self._leadership.outdated[key] = None

    @property
    def held(self) -> int | None:
        """The number of instances that stay listed only because many failed at once.

        The value is None while no such mass failure is keeping instances listed. An
        instance is not counted if its service is declared to need no instances.
        """
        leadership = self._leadership
        return leadership.needed if leadership and leadership.is_holding else None

    async def run(self) -> None:
        """Probe the instances of silent syncs, until cancelled."""
        await supervise(self._lead, name="silent syncs", observer=self.context.observer)

    async def _lead(self) -> None:
        self._leadership = _Leadership(self)
        try:
            await self._leadership.run()
        finally:
            self._leadership = None


class _SyncStatus(Enum):
    """Whether a sync is reporting, as far as this leader knows."""

    SILENT = auto()
    # The sync has reported recently, but may not have updated its registrations yet.
    UNSURE = auto()
    HEARD = auto()


@dataclass(slots=True)
class _Sync:
    sync_status: _SyncStatus
    # The log position of the report at which the sync entered this status.
    position: int


class _Leadership:
    """The state of ``SilentSyncs`` for one term of this replica's leadership."""

    def __init__(self, duty: SilentSyncs) -> None:
        self._duty = duty
        self._context = context = duty.context
        self._catalog = context.catalog
        self._clock = context.clock
        self._ports = duty.ports
        self._lane = context.pacer.lane("silent syncs")
        self._syncs: dict[str, _Sync] = {}
        self._checks: dict[InstanceKey, tuple[RunningCheck]] = {}
        self._scheduler: Scheduler[RunningCheck] = Scheduler(
            self, duty.ports, self._clock, duty.max_probes
        )
        self._statuses = StatusChanges(context, self._checks, failed=self._look_again)
        # The checks that most replicas have found dead since ``_unlist_dead`` last ran.
        self._dead: dict[RunningCheck, None] = {}
        # The ports that the leader has never reached, queued for a second opinion.
        # Other replicas may have reached them.
        self._unsure: dict[RunningCheck, None] = {}
        # The ports in ``_unsure`` whose last probe failed at the other replicas.
        self._failed_there: set[RunningCheck] = set()
        self._held_since_s: float | None = None
        # After a mass failure, the failed instances stay listed for a while. This is
        # when we next decide whether they should still stay listed.
        self._judge_s = 0.0
        self.opinions = SecondOpinion(context, self)
        # The instances to compare with the catalog in the next iteration of ``run``.
        self.outdated: dict[InstanceKey, None] = {}
        self.needed = 0

    @property
    def is_holding(self) -> bool:
        since_s = self._held_since_s
        return since_s is not None and self._clock.now_s() < since_s + HOLD_S

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            for part in (self._scheduler, self._statuses, self.opinions):
                group.create_task(part.run())
            while True:
                await asyncio.sleep(LOOK_EACH_S)
                if not self._catalog.rules.port_probes:
                    self.outdated = {}
                    continue
                await self._update_sync_statuses()
                outdated, self.outdated = self.outdated, {}
                async for key in self._lane.paced(outdated):
                    self._follow(key)
                await self._unlist_dead()
                self._ask_about_unsure()

    async def _update_sync_statuses(self) -> None:
        known, self._syncs = self._syncs, {}
        async for name in self._lane.paced(list(self._ports.copies)):
            if (record := self._catalog.syncs.records.get(name)) is None:
                continue
            sync = known.get(name)
            sync_status = self._status_of(record, sync)
            if sync is None or sync.sync_status is not sync_status:
                sync = _Sync(sync_status, record.position)
                self.outdated.update(self._ports.copies.get(name, {}))
            self._syncs[name] = sync

    def _status_of(self, record: SyncRecord, known: _Sync | None) -> _SyncStatus:
        report, since_s = record.report, self._duty.since_s
        if record.is_applied:
            return _SyncStatus.HEARD
        if self._age_s(record) > GONE_S:
            return _SyncStatus.SILENT
        if known is None or known.sync_status is _SyncStatus.HEARD:
            return known.sync_status if known else _SyncStatus.UNSURE
        if report.source_error or report.is_stopping:
            return known.sync_status
        is_next = record.position != known.position
        has_written = is_next and since_s(known.position) >= REPORT_EACH_S
        if known.sync_status is _SyncStatus.UNSURE and has_written:
            return _SyncStatus.HEARD
        return _SyncStatus.UNSURE

    def _age_s(self, record: SyncRecord) -> float:
        return self._duty.since_s(record.position) + record.report.source_age_s

    def _follow(self, key: InstanceKey) -> None:
        """Begin, continue or end the port probes of one synced instance."""
        slot = self._catalog.instances.slot(key)
        sync = self._syncs.get(self._ports.syncs.get(key, ""))
        if slot is None or sync is None or not _is_probed(slot, sync.sync_status):
            self._drop(key)
            return
        lease, now_s = self._catalog.instances.newest_lease(slot), self._clock.now_s()
        if key not in self._checks or not self._checks[key][0].is_of(lease):
            self._drop(key)
            own, plan = lease.registration, port_plan(key[1], key[2])
            judgement = Judgement(plan, slot.status)
            new = RunningCheck(key, own.service_id, own.generation, plan, judgement)
            self._checks[key] = (new,)
            self._scheduler.enter(new, now_s, is_ailing=False)
        (checked,) = self._checks[key]
        checked.judgement.follow(slot.status, is_expired=False, now_s=now_s)
        if sync.sync_status is _SyncStatus.HEARD:
            self._statuses.put(checked, Status.HEALTHY, cause_texts.NOT_CHECKED)

    def _drop(self, key: InstanceKey) -> None:
        for checked in self._checks.pop(key, ()):
            self._scheduler.drop(checked)
            self._clear_suspicion(checked)

    def _clear_suspicion(self, checked: RunningCheck) -> None:
        self.opinions.withdraw(checked)
        self._dead.pop(checked, None)
        self._unsure.pop(checked, None)
        self._failed_there.discard(checked)

    def _look_again(self, checked: RunningCheck) -> None:
        self.outdated[checked.key] = None

    def target(self, checked: RunningCheck) -> ProbeTarget | None:
        return checked.plan.target

    def probed(
        self, checked: RunningCheck, result: ProbeResult, started_s: float
    ) -> None:
        checked.result = result
        step = checked.judgement.observe(result, self._clock.now_s())
        delay_s = ASK_EACH_S if result.is_inconclusive else step.delay_s
        self._scheduler.enter(checked, started_s + delay_s, is_ailing=not result.passed)
        if result.passed:
            self._clear_suspicion(checked)
            self._statuses.withdraw(checked, but=Status.HEALTHY)
            if step.action is ProbeAction.PASS:
                self._list_again(checked)
        elif result.is_inconclusive:
            if len(self._context.view().voters) > 1:
                self._unsure[checked] = None
        elif step.action is ProbeAction.SUSPECT and not self.is_holding:
            self.opinions.ask(checked)

    def _ask_about_unsure(self) -> None:
        """Ask the other replicas about ports that the leader has never reached.

        These questions use only the capacity that other questions leave.
        """
        room = 0 if self.is_holding else self.opinions.room
        for checked in list(islice(self._unsure, room)):
            del self._unsure[checked]
            self.opinions.ask(checked)

    def decided(
        self, checked: RunningCheck, *, failed: tuple[str, ...], dead: bool
    ) -> None:
        if not dead:
            self._failed_there.discard(checked)
            checked.judgement.others_disagreed(self._clock.now_s())
            self._list_again(checked)
        elif checked.fails_here or checked in self._failed_there:
            self._dead[checked] = None
        else:  # One failure at the other replicas is not enough, so ask them again.
            self._failed_there.add(checked)
            self._unsure[checked] = None

    def undecided(self, checked: RunningCheck) -> None:
        """Do nothing: after the next failed probe, we ask the other replicas again."""

    def _list_again(self, checked: RunningCheck) -> None:
        if (slot := self._catalog.instances.slot(checked.key)) and _is_unlisted(slot):
            self._statuses.put(checked, Status.HEALTHY, cause_texts.CHECK_PASSED)

    async def _unlist_dead(self) -> None:
        """Unlist the dead instances, unless too many have failed at once.

        After such a mass failure, they stay listed and are dropped from ``_dead``. That
        loses nothing, because later probes will find them dead again.
        """
        is_due = self._held_since_s is not None and self._clock.now_s() >= self._judge_s
        if self._dead or is_due:
            await self._judge_hold()
            self._judge_s = self._clock.now_s() + REPORT_EACH_S
        dead, self._dead = self._dead, {}
        for checked in () if self.is_holding else dead:
            key, own = checked.key, checked.result if checked.fails_here else None
            name, slot = self._ports.syncs.get(key), self._catalog.instances.slot(key)
            if name and slot and slot.status is Status.HEALTHY:
                output = own.cause if own else "no answer to the other replicas"
                cause = cause_texts.port_closed(name, output)
                self._statuses.put(checked, Status.UNHEALTHY, cause)

    async def _judge_hold(self) -> None:
        listed, at_risk, needed, syncs = 0, 0, 0, set[str]()
        async for key in self._lane.paced(list(self._ports.syncs)):
            instance, name = self._catalog.instance_at(key), self._ports.syncs.get(key)
            if name and instance and instance.status is Status.HEALTHY:
                listed += 1
                if self._is_at_risk(key, name):
                    at_risk += 1
                    needed += not self._catalog.may_be_empty(key[0])
                    syncs.add(name)
        self.needed = needed
        is_mass = len(syncs) > 1 and at_risk >= LEAST_AT_RISK and 2 * at_risk > listed
        if not is_mass and not (at_risk and self._duty.are_leases_held()):
            if self.is_holding:
                log.info("Copies no longer held back")
            self._held_since_s = None
        elif self._held_since_s is None:
            self._held_since_s = self._clock.now_s()
            self._context.observer.observe_hold()
            log.warning(
                "Copies held back: many syncs and their ports are silent at once",
                at_risk=at_risk,
                syncs=len(syncs),
            )

    def _is_at_risk(self, key: InstanceKey, sync: str) -> bool:
        """True if an instance may have died together with its sync.

        That is the case if the instance's last probe did not pass, and its sync has not
        reported for two report intervals. This wait is enough to recognize a mass
        failure: if a network breaks, all syncs in that network fall silent within one
        interval.
        """
        record = self._catalog.syncs.records.get(sync)
        if record is None or record.is_applied:
            return False
        results = [checked.result for checked in self._checks.get(key, ())]
        has_passed = any(result and result.passed for result in results)
        return not has_passed and self._age_s(record) > 2 * REPORT_EACH_S


def _is_unlisted(slot: Slot) -> bool:
    """True if ``SilentSyncs`` has marked this instance unhealthy."""
    return kind_of(slot.cause) is CauseKind.PORT_CLOSED


def _is_probed(slot: Slot, sync_status: _SyncStatus) -> bool:
    is_listed = slot.status is Status.HEALTHY
    return _is_unlisted(slot) or (is_listed and sync_status is _SyncStatus.SILENT)
