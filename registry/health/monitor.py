"""The leader's health monitor: which instances are probed, and what follows from it.

    catalog changes -> reconcile -> scheduler -> prober -> result -> judgement

    passed           renewals -> Renew
    PASS, HOLD       status changes -> SetStatus
    SUSPECT          the other replicas are asked -> most agree: SetStatus unhealthy
                                                  -> else: "unreachable from a only"

The status in the catalog is the only one, and a judgement follows it, whatever changed
it. Each leadership begins with nothing but the catalog: counts are at zero, no status
is reset, and the first probes are spread over one interval.

What a service reports of itself outranks its check: after a heartbeat that says
unhealthy, the instance stays so until the service reports otherwise or registers again.
Heartbeats outrank a lenient check: see ``lenient_checks``.
"""

import asyncio
from collections.abc import Callable
from heapq import heapify, heappop
from itertools import islice

import structlog

from registry.addresses import host_port
from registry.catalog.cause_texts import CHECK_FAILED, CHECK_PASSED
from registry.catalog.commands import Key, Opinion, Renew, Suspect
from registry.catalog.machine import Listener
from registry.catalog.named_checks import is_news
from registry.catalog.records import Lease, Slot
from registry.health.check_writes import CheckRenewals, StaleVerdicts, StatusChanges
from registry.health.checked_instance import CheckedInstance
from registry.health.lenient_checks import SENDS_HEARTBEATS, LenientChecks
from registry.health.plan import CheckSettings, Plan, plan_of
from registry.health.scheduler import MAX_AT_ONCE, Scheduler
from registry.health.second_opinion import SecondOpinion
from registry.health.supervise import supervise
from registry.health.thresholds import FLAPPING, Action, Judgement
from registry.model import Status
from registry.ports import (
    PartlyReachable,
    Prober,
    ProbeResult,
    Target,
)
from registry.replication.context import ReplicaContext
from registry.replication.work_queue import WorkQueue

# A delay is shortened by up to this share. It is never longer: an interval is a
# promise.
JITTER = 0.05
# Checks that begin later than this are reported. The alert RegistryChecksLate has the
# same limit.
LATE_S = 5.0
# As in COMPLAINTS of ``registry.services.advice``.
CHECKS_LATE = "checks_late"
CHECKS_INCONCLUSIVE = "checks_inconclusive"
REPORTED = "reported unhealthy"
UNREACHABLE = "unreachable from "

log = structlog.get_logger()


class HealthMonitor(Listener):
    """Checks instances while this replica leads."""

    def __init__(
        self,
        context: ReplicaContext,
        prober: Prober,
        settings: CheckSettings,
        max_probes: int = MAX_AT_ONCE,
    ) -> None:
        self._context = context
        self.prober = prober
        self.settings = settings
        self.max_probes = max_probes
        # Called for each check that an instance passes. It must not block or raise.
        self.on_passed: Callable[[Key], None] = lambda _: None
        self._leadership: Leadership | None = None
        context.listen(self)

    def changed(self, keys: list[Key]) -> None:
        if self._leadership is not None:
            self._leadership.changed(keys)

    def restored(self) -> None:
        """Only followers get snapshots, and each leadership reads the catalog again."""

    def renewed(self, command: Renew) -> None:
        if self._leadership is not None and not command.by_check:
            self._leadership.lenient.heard(command.service_ids)

    def suspected(self, position: int, command: Suspect) -> None:
        if self._leadership is not None:
            self._leadership.opinions.suspected(position, command)

    def opined(self, position: int, command: Opinion) -> None:
        if self._leadership is not None:
            self._leadership.opinions.opined(command)

    def check_soon(self, key: Key) -> None:
        """Check an instance at once if this replica leads and there is a check."""
        if self._leadership is not None:
            self._leadership.check_soon(key)

    def counters(self) -> dict[str, float]:
        """Return the values of metrics; zeros while this replica does not lead."""
        if self._leadership is None:
            return {
                "registry_partly_reachable": 0.0,
                "registry_health_checks_scheduled": 0.0,
                "registry_health_checks_under_way": 0.0,
                "registry_health_check_lag_seconds": 0.0,
                "registry_health_checks_inconclusive": 0.0,
            }
        return {
            "registry_partly_reachable": float(len(self._leadership.partly)),
            "registry_health_checks_inconclusive": float(len(self._leadership.unseen)),
            **self._leadership.scheduler.counters(),
        }

    def troubles(self) -> tuple[str, ...]:
        """Return the reasons for `/health` to report."""
        if self._leadership is None:
            return ()
        late = (CHECKS_LATE,) if self._leadership.scheduler.lag_s > LATE_S else ()
        return (*late, CHECKS_INCONCLUSIVE) if self._leadership.unseen else late

    def partly_reachable(self, max_count: int) -> tuple[PartlyReachable, ...]:
        """Return some instances that fail here, but not at most other replicas."""
        if self._leadership is None:
            return ()
        return tuple(islice(self._leadership.partly.values(), max_count))

    async def run(self) -> None:
        """Monitor until cancelled."""
        observer = self._context.observer
        await supervise(self._lead, name="health monitor", observer=observer)

    async def _lead(self) -> None:
        self._leadership = Leadership(self._context, self)
        try:
            await self._leadership.run()
        finally:
            self._leadership = None


class Leadership:
    """What the monitor knows while this replica leads.

    This object owns the scheduler, and gets the verdicts of the second opinion.
    """

    def __init__(self, context: ReplicaContext, monitor: HealthMonitor) -> None:
        self._context = context
        self._catalog = context.catalog
        self._clock = context.clock
        self._lane = context.pacer.lane("health monitor")
        self._monitor = monitor
        self._checked: dict[Key, CheckedInstance] = {}
        self._changed: WorkQueue[Key, None] = WorkQueue()
        # Instances that fail here, but are healthy because most other replicas reach
        # them.
        self.partly: dict[Key, PartlyReachable] = {}
        # Instances whose last checks failed for reasons of the registry itself, so that
        # their status may be wrong. After one such check an instance is only `_missed`.
        self.unseen: set[Key] = set()
        self._missed: set[Key] = set()
        self.lenient = LenientChecks(self._clock)
        self.scheduler = Scheduler(
            self, monitor.prober, self._clock, monitor.max_probes
        )
        self.opinions = SecondOpinion(context, self)
        self._status_changes = StatusChanges(context, failed=self.undecided)
        self._renewals = CheckRenewals(context)
        self._stale_verdicts = StaleVerdicts(context)

    def changed(self, keys: list[Key]) -> None:
        """Reconcile these instances with the catalog soon."""
        # Most need nothing: they had no check, have none, and are healthy.
        is_plain, checked = self._catalog.is_healthy_unprobed, self._checked
        for key in keys:
            if key in checked or not is_plain(key):
                self._changed.put(key, None)

    def check_soon(self, key: Key) -> None:
        """Check an instance at once, or let a check in progress finish."""
        checked = self._checked.get(key)
        if checked is not None:
            now_s, is_ailing = self._clock.now_s(), checked.judgement.is_ailing
            self.scheduler.probe_by(key, now_s, is_ailing=is_ailing)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self.scheduler.run())
            group.create_task(self._status_changes.run())
            group.create_task(self._renewals.run())
            group.create_task(self._stale_verdicts.run())
            group.create_task(self.opinions.run())
            await self._enter_all()
            while True:
                await self._changed.wait()
                async for key in self._lane.paced(self._changed.take()):
                    self._reconcile(key)

    async def _enter_all(self) -> None:
        """Spread all instances over one interval, the oldest proof of life first.

        In a random order, some could miss their check under one leader after the other
        until their leases end, if each leads for less than an interval.
        """
        waiting: list[tuple[int, int, Key]] = []
        async for key in self._lane.paced(self._catalog.keys()):
            if (slot := self._catalog.slot(key)) is not None:
                renewed_at = self._catalog.newest_lease(slot).renewed_at
                waiting.append((renewed_at, len(waiting), key))
        heapify(waiting)  # Sorting all of it would block the loop.
        count = len(waiting)
        async for rank in self._lane.paced(range(count)):
            key = heappop(waiting)[-1]
            self._enter_known(key, (rank + self._context.random()) / count)

    def _enter_known(self, key: Key, share: float) -> None:
        """Enter an instance that was registered before this leadership."""
        slot = self._catalog.slot(key)
        if slot is None or key in self._checked:
            return
        lease = self._catalog.newest_lease(slot)
        plan = plan_of(lease.registration, self._monitor.settings)
        if plan is None:
            self._stale_verdicts.look(slot)
            return
        expired, now_s = lease.expired, self._clock.now_s()
        judgement = Judgement(plan, slot.status, is_expired=expired, begun_s=now_s)
        self._add(key, lease, plan, judgement)
        self._enter(key, share * plan.interval_s)

    def _reconcile(self, key: Key) -> None:
        """Follow what the catalog shows of an instance."""
        slot = self._catalog.slot(key)
        lease = None if slot is None else self._catalog.newest_lease(slot)
        checked, plan = self._checked.get(key), None
        if slot is not None and lease is not None:
            if checked is not None and checked.is_of(lease):
                judgement, now_s = checked.judgement, self._clock.now_s()
                expired = lease.expired
                if judgement.follow(slot.status, is_expired=expired, now_s=now_s):
                    self._probe_soon(checked)
                return
            plan = plan_of(lease.registration, self._monitor.settings)
        self.partly.pop(key, None)
        self._seen(key)
        if checked is not None:  # What is in progress concerns the former registration.
            self.opinions.withdraw(key)
            self._status_changes.withdraw(key)
            self.lenient.forget(checked)
        if lease is None or slot is None or plan is None:
            if checked is not None:
                del self._checked[key]
                self.scheduler.drop(key)
            if slot is not None:
                self._stale_verdicts.look(slot)
            return
        former = None if checked is None else checked.judgement
        now_s = self._clock.now_s()
        judgement = Judgement.of_new(plan, slot.status, now_s=now_s, former=former)
        judgement.is_expired = lease.expired
        self._add(key, lease, plan, judgement)
        self._enter(key, 0.0)

    def _add(self, key: Key, lease: Lease, plan: Plan, judgement: Judgement) -> None:
        own = lease.registration
        checked = CheckedInstance(key, own.service_id, own.generation, plan, judgement)
        self._checked[key] = checked
        self.lenient.follow(checked)

    def target(self, key: Key) -> Target | None:
        checked = self._checked.get(key)
        return None if checked is None else checked.plan.target

    def probed(self, key: Key, result: ProbeResult, started_s: float) -> None:
        """Act on the result of a probe, and schedule the next one."""
        checked = self._checked.get(key)
        slot = self._catalog.slot(key)
        if checked is None or slot is None:
            return  # The instance is gone, and `_reconcile` is about to follow.
        now_s = self._clock.now_s()
        self._context.observer.observe_check(
            kind=checked.plan.kind,
            passed=result.passed,
            latency_s=now_s - started_s,
        )
        if result.passed:
            self.lenient.passed(checked)
        elif self.lenient.has_heartbeats(checked):
            self._overlook_failure(checked, slot, started_s)
            return
        if result.is_inconclusive:
            self._not_seen(key, result.cause)
        else:
            self._seen(key)
        checked.findings = result.findings
        step = checked.judgement.observe(result, now_s)
        share = self._context.random()
        if step.is_first:
            # Instances that were registered together are not always probed together.
            delay_s = max(checked.judgement.soon_s, step.delay_s * share)
        else:
            delay_s = step.delay_s * (1 - JITTER * share)
        self._enter(key, started_s + delay_s - now_s)
        if result.passed:
            self.partly.pop(key, None)
            self.opinions.withdraw(key)
            self._status_changes.withdraw(key)
            self._renewals.passed(checked)
            self._passed(checked, slot, step.action, step.cause)
            self._store_findings(checked, slot, Status.HEALTHY)
            self._monitor.on_passed(key)
            return
        self._renewals.failed(checked)
        self._status_changes.withdraw(key, but=Status.UNHEALTHY)
        if step.action is Action.SUSPECT and self._may_ask(slot):
            checked.failure, checked.unhealthy_cause = result.cause, step.cause
            checked.fails_here = not result.is_inconclusive
            self.opinions.ask(checked)
        self._store_findings(checked, slot, Status.UNHEALTHY)

    def _overlook_failure(
        self, checked: CheckedInstance, slot: Slot, started_s: float
    ) -> None:
        """Let a failed probe count for nothing, and take back what earlier ones did."""
        self._seen(checked.key)
        self._enter(
            checked.key, started_s + checked.plan.interval_s - self._clock.now_s()
        )
        if slot.cause.startswith((CHECK_FAILED, FLAPPING)):
            self._status_changes.put(checked, Status.HEALTHY, SENDS_HEARTBEATS)

    def _store_findings(
        self, checked: CheckedInstance, slot: Slot, found: Status
    ) -> None:
        """Store a new state of a named check that leaves the status as it is.

        Examples: a warning, or a second check that fails. ``found`` is the status that
        the probe speaks for.
        """
        if not checked.findings or slot.status is not found:
            return
        if self._status_changes.is_pending(checked.key):
            return
        stored = {r.check_id: r for r in self._catalog.results(checked.service_id)}
        if any(
            f.check_id in stored and is_news(f, stored[f.check_id])
            for f in checked.findings
        ):
            self._status_changes.put(checked, slot.status, slot.cause)

    def _seen(self, key: Key) -> None:
        self._missed.discard(key)
        self.unseen.discard(key)

    def _not_seen(self, key: Key, cause: str) -> None:
        if key not in self._missed:
            self._missed.add(key)
            return
        if not self.unseen:
            name, host, port = key
            log.warning(
                "Health checks cannot tell how instances are",
                reason=cause,
                service_name=name,
                address=host_port(host, port),
            )
        self.unseen.add(key)

    def _may_ask(self, slot: Slot) -> bool:
        if slot.status is Status.UNHEALTHY and not self.opinions.has_room:
            return False  # Questions about listed instances come first.
        return not self._status_changes.is_pending(slot.key)

    def _passed(
        self, checked: CheckedInstance, slot: Slot, action: Action, cause: str
    ) -> None:
        is_reported = slot.cause.startswith(REPORTED)
        if action is Action.PASS and not is_reported:
            self._status_changes.put(checked, Status.HEALTHY, cause)
        elif action is Action.HOLD and not (
            is_reported or slot.cause.startswith(FLAPPING)
        ):
            self._status_changes.put(checked, slot.status, cause)
        elif action is Action.NOTHING and slot.cause.startswith(UNREACHABLE):
            self._status_changes.put(checked, slot.status, CHECK_PASSED)

    def decided(
        self, checked: CheckedInstance, *, failed: tuple[str, ...], dead: bool
    ) -> None:
        """Act on what most replicas say about an instance that fails here."""
        slot = self._catalog.slot(checked.key)
        if slot is None or self._checked.get(checked.key) is not checked:
            return
        is_reported = slot.cause.startswith(REPORTED)
        if slot.status is Status.UNHEALTHY and (dead or is_reported):
            return
        if dead:
            self.partly.pop(checked.key, None)
            if self.lenient.may_delist(checked, slot):
                cause = checked.unhealthy_cause
                self._status_changes.put(checked, Status.UNHEALTHY, cause)
            return
        checked.judgement.others_disagreed(self._clock.now_s())
        self._renewals.passed(checked)  # The probes of the others are a proof of life.
        self.lenient.passed(checked)
        if not checked.fails_here:
            return  # Then there is no cause to show for the replicas that failed.
        only = " only" if len(failed) == 1 else ""
        unreachable = f"{UNREACHABLE}{', '.join(failed)}{only}: "
        name, host, port = checked.key
        cause = unreachable + checked.failure
        self.partly[checked.key] = PartlyReachable(name, host, port, cause)
        # An instance that was not healthy has passed now: most replicas reached it.
        if slot.status is not Status.HEALTHY or not slot.cause.startswith(unreachable):
            self._status_changes.put(checked, Status.HEALTHY, cause)

    def undecided(self, checked: CheckedInstance) -> None:
        """Probe again soon, as a question or a status change was not committed."""
        if self._checked.get(checked.key) is checked:
            self._probe_soon(checked)

    def _probe_soon(self, checked: CheckedInstance) -> None:
        due_s = self._clock.now_s() + checked.judgement.soon_s
        is_ailing = checked.judgement.is_ailing
        self.scheduler.probe_by(checked.key, due_s, is_ailing=is_ailing)

    def _enter(self, key: Key, delay_s: float) -> None:
        is_ailing = self._checked[key].judgement.is_ailing
        due_s = self._clock.now_s() + max(0.0, delay_s)
        self.scheduler.enter(key, due_s, is_ailing=is_ailing)
