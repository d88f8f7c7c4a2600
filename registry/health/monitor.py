"""The leader's health monitor: schedules probes, and acts on their results.

    catalog changes -> reconcile -> scheduler -> prober -> result -> judgement

    passed           renewals -> Renew
    PASS, HOLD       status changes -> SetStatus
    SUSPECT          the other replicas are asked -> most agree: SetStatus unhealthy
                                                  -> else: "unreachable from a only"

The left column is the outcome of a probe. PASS, HOLD and SUSPECT are values of
``ProbeAction``. Renew and SetStatus are commands in the log.

A check that keeps passing without a change is delegated to a worker process, which
repeats it by itself: see ``standing_orders``.

Each check has its own schedule, its own judgement (the count of its passes and
failures), and its own second opinions from other replicas. ``running_check`` combines
the checks of an instance into one status. Machines are checked like instances.

The catalog is the only source of truth for a status, and each judgement adopts the
catalog's status, whatever has changed that status. A new leader starts from the catalog
alone: the counts of passes and failures are zero, no status is reset, and the first
probes are spread over one interval. No lease ends before its checks have run under this
leader: see ``Leadership.postpones``.

A service's own status report overrides its check: after a heartbeat that says
unhealthy, the instance stays unhealthy until the service reports otherwise or registers
again. Heartbeats override a lenient check: see ``lenient_checks``.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from heapq import heapify, heappop
from itertools import islice
from math import inf

import structlog
from msgspec.structs import replace

from registry.health.check_writes import (
    CheckRenewals,
    StaleStatuses,
    StatusChanges,
    failing_of,
)
from registry.health.leases.check_plan import OPINIONS_S, CheckSettings, Plan, plans_of
from registry.health.leases.heartbeats import HeartbeatBatcher
from registry.health.lenient_checks import LenientChecks
from registry.health.running_check import CheckStatus, RunningCheck, stored_status
from registry.health.scheduler import (
    BASE_AT_ONCE,
    HURRIED_TURN_WORK,
    HURRY_AFTER_S,
    MAX_AT_ONCE,
    Scheduler,
)
from registry.health.second_opinion import SecondOpinion
from registry.health.standing_orders import StandingOrders, Workers
from registry.health.thresholds import SOON_S, Judgement, ProbeAction, Step
from registry.limits.budgets.fair_share import WARNING_SHARE
from registry.model import Registration, Status
from registry.ports import Prober, ProbeResult, ProbeTarget
from registry.replication.context import ReplicaContext
from registry.replication.supervise import supervise
from registry.state.catalog.causes import cause_texts
from registry.state.catalog.causes.cause_kinds import (
    FOUND_UNHEALTHY,
    SAID_UNHEALTHY,
    CauseKind,
    is_silent,
    is_unreachable_from,
    kind_of,
)
from registry.state.catalog.causes.cause_texts import CHECK_PASSED, with_check_id
from registry.state.catalog.commands import InstanceKey, Key, Opinion, Renew, Suspect
from registry.state.catalog.instances.named_checks import is_change
from registry.state.catalog.machine import Listener
from registry.state.catalog.records import Lease, Slot, instance_key
from registry.state.catalog.syncs.syncs import START_S
from registry.support.names.addresses import host_port
from registry.wire.cluster import PartlyReachable
from registry.wire.limits import LimitUse

# The delay until the next probe is randomly shortened by up to this fraction. It is
# never lengthened, because the interval is a guaranteed maximum.
JITTER = 0.05
# If checks start more than this many seconds late, `/health` reports `checks_late`. The
# alert RegistryChecksLate has the same limit.
LATE_S = 5.0
# These names must match the keys of COMPLAINTS in ``registry.wire.advice``.
CHECKS_LATE = "checks_late"
CHECKS_INCONCLUSIVE = "checks_inconclusive"
# A failing check stores a new response body at most this often. Many bodies contain a
# timestamp, and so differ every time.
BODY_EACH_S = 60.0
# While over half of the probe limit is in use, an unhealthy check is retried less
# often. The check then waits for its normal interval, but at most for this long.
CROWDED_RETRY_S = 30.0
# How often the leader counts its probes in flight. Each time, it also looks for checks
# that are overdue by more than LOOK_EACH_S.
LOOK_EACH_S = 1.0
# The number of probes in flight is sampled once a second. The lowest of the last
# USAGE_SAMPLES counts is reported as the usage of the probe limit, to hide short
# bursts.
USAGE_SAMPLES = 15
# When a log entry changes instances, the instances without checks are normally filtered
# out at once. But if the entry changes more instances than this, all of them are queued
# and examined later, so that the event loop is not blocked.
MAX_FILTERED = 1_000
# After losing leadership, free the checks of this many instances per iteration of the
# event loop.
MAX_FREED = 2_000

log = structlog.get_logger()


class HealthMonitor(Listener):
    """Checks instances while this replica leads."""

    def __init__(
        self,
        context: ReplicaContext,
        prober: Prober,
        settings: CheckSettings,
        max_probes: int = MAX_AT_ONCE,
        renewer: HeartbeatBatcher | None = None,
        since_s: Callable[[int], float] = lambda _: 0.0,
        workers: Workers | None = None,
    ) -> None:
        """Set up the monitor.

        ``renewer`` is the replica's heartbeat batcher, if it has one. If ``workers`` is
        given, it runs the probes instead of ``prober``.

        ``since_s`` takes a log position, and returns how long ago that entry was
        applied. It counts only lease time, that is, time in which the registry could
        accept heartbeats.
        """
        self._context = context
        self.since_s = since_s
        self.renewer = renewer or HeartbeatBatcher(context)
        self.prober, self.workers = workers or prober, workers
        self.settings = settings
        self.max_probes = self.fitting_probes = max_probes
        # Called for each check that an instance passes. It must not block or raise.
        self.on_passed: Callable[[Key], None] = lambda _: None
        # Returns how long probes are queued inside the prober, after the scheduler has
        # started them.
        self.prober_lag_s: Callable[[], float] = lambda: 0.0
        self._leadership: Leadership | None = None
        context.listen(self)
        context.quotas.add_source(self._limit_uses)

    def instances_changed(self, keys: list[InstanceKey]) -> None:
        if self._leadership is not None:
            self._leadership.changed(keys)

    def restored(self) -> None:
        """Do nothing: only followers load snapshots, and they run no checks."""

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
        """Run the checks of this address at once, if this replica leads."""
        if self._leadership is not None:
            self._leadership.check_soon(key)

    def postpones(self, lease: Lease) -> bool:
        """See ``Leadership.postpones``."""
        return self._leadership is not None and self._leadership.postpones(lease)

    def limit_memory(self, spare_probes: int) -> None:
        """See ``Duties.limit_memory``."""
        self.fitting_probes = min(self.max_probes, BASE_AT_ONCE + spare_probes)
        if self._leadership is not None:
            self._leadership.orders.limit(self.fitting_probes)

    def counters(self) -> dict[str, float]:
        """Return the value of each metric; zeros unless this replica leads."""
        if self._leadership is None:
            return {
                "registry_partly_reachable": 0.0,
                "registry_health_checks_scheduled": 0.0,
                "registry_health_checks_under_way": 0.0,
                "registry_health_checks_delegated": 0.0,
                "registry_health_check_lag_seconds": 0.0,
                "registry_health_checks_inconclusive": 0.0,
            }
        orders, counters = (
            self._leadership.orders,
            self._leadership.scheduler.counters(),
        )
        counters["registry_health_checks_scheduled"] += len(orders)
        counters["registry_health_checks_under_way"] += orders.repeating
        return {
            "registry_partly_reachable": float(len(self._leadership.partly)),
            "registry_health_checks_inconclusive": float(len(self._leadership.unseen)),
            **counters,
            "registry_health_checks_delegated": float(len(orders)),
            "registry_health_check_lag_seconds": self._leadership.lag_s,
        }

    def _limit_uses(self) -> list[LimitUse]:
        if self._leadership is None:
            return []
        used, maximum = min(self._leadership.counts), self.fitting_probes
        places = self._leadership.scheduler.places
        if (used := min(used, self._leadership.probes)) < WARNING_SHARE * maximum:
            return [LimitUse("checks", used, maximum)]
        family = places.largest()
        share = round(family.weight / self._leadership.probes, 2)
        return [LimitUse("checks", used, maximum, "services", family.pattern, share)]

    def problems(self) -> tuple[str, ...]:
        """Return the problems that `/health` should report."""
        if self._leadership is None:
            return ()
        late = (CHECKS_LATE,) if self._leadership.lag_s > LATE_S else ()
        return (*late, CHECKS_INCONCLUSIVE) if self._leadership.unseen else late

    def partly_reachable(self, max_count: int) -> tuple[PartlyReachable, ...]:
        """Return some instances that fail on this replica, but not on a majority."""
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
            self._leadership.close()
            self._leadership = None


class Leadership:
    """The monitor's state for one term of this replica's leadership.

    This object owns the scheduler. When it asks the other replicas for a second opinion
    on a failing check, it also receives the result of their vote.
    """

    def __init__(self, context: ReplicaContext, monitor: HealthMonitor) -> None:
        self._context = context
        self._catalog = context.catalog
        self._clock = context.clock
        self._lane = context.pacer.lane("health monitor")
        self._monitor = monitor
        self._checks: dict[InstanceKey, tuple[RunningCheck, ...]] = {}
        self._changed: dict[InstanceKey, None] = {}
        self._has_changed = asyncio.Event()
        # Some checks may not have been given to the scheduler yet. This is when the
        # next of them is due, so that ``lag_s`` can count their delay too.
        self._unentered_s = self._clock.now_s()
        # The checks that fail on this replica, but not on a majority of the replicas.
        self.partly: dict[RunningCheck, PartlyReachable] = {}
        # The checks that the registry could not carry out through its own fault, so
        # that their probes were inconclusive. One such probe puts a check into
        # ``_missed``. A second one in a row also puts it into ``unseen``, which means
        # that the check's status may be wrong.
        self.unseen: set[RunningCheck] = set()
        self._missed: set[RunningCheck] = set()
        self.lenient = LenientChecks(self._clock)
        self.scheduler: Scheduler[RunningCheck] = Scheduler(
            self,
            monitor.prober,
            self._clock,
            monitor.fitting_probes,
            RunningCheck.holder,
        )
        self.orders = StandingOrders(
            self, self.scheduler, monitor.workers, self._clock, monitor.fitting_probes
        )
        # The most recent samples of the number of probes in flight.
        self.counts = deque([0], USAGE_SAMPLES)
        self.opinions = SecondOpinion(context, self, monitor.max_probes)
        self._statuses = StatusChanges(context, self._checks, failed=self.undecided)
        self._renewals = CheckRenewals(context, monitor.renewer)
        self._stale_statuses = StaleStatuses(context)

    @property
    def lag_s(self) -> float:
        """How late checks start, including those that are not scheduled yet."""
        lag_s = max(self.scheduler.lag_s, self._clock.now_s() - self._unentered_s)
        return max(lag_s, self.orders.lag_s) + self._monitor.prober_lag_s()

    @property
    def probes(self) -> int:
        """The number of probes in flight."""
        return len(self.scheduler.places) + self.orders.repeating

    def postpones(self, lease: Lease) -> bool:
        """True if a due lease must not end yet, because its checks may renew it.

        That is the case if a check has not run under this leader yet, or if a check has
        requested a renewal that is not in the log yet. Checks that have not run are
        probed now, so the wait is short.
        """
        if lease.expired or not lease.registration.is_probed:
            return False
        checks = self._checks.get(instance_key(lease.registration), ())
        if not checks or not checks[0].is_of(lease):
            # This registration's checks are not scheduled yet. Wait for them, unless
            # they will never run because the instance has a newer registration.
            slot = self._catalog.instances.slot_of(lease.registration)
            return slot.ids[-1] == lease.registration.service_id
        for checked in checks:
            # If a worker repeats this check, the worker should have reported a pass
            # before the lease became due. So treat the check as not yet run, which
            # makes us probe it again.
            if checked.order:
                checked.has_run = False
            if not checked.has_run and not checked.judgement.failures:
                self._probe_within(checked, 0.0)
        return any(checked.is_renewing or not checked.has_run for checked in checks)

    def changed(self, keys: list[InstanceKey]) -> None:
        """Reconcile these instances with the catalog soon."""
        if len(keys) <= MAX_FILTERED:
            # Skip the instances that need nothing, which is most of them: they had no
            # check, have no check now, and are healthy.
            is_plain, checks = self._catalog.instances.is_healthy_unprobed, self._checks
            keys = [key for key in keys if key in checks or not is_plain(key)]
        if keys:
            self._changed.update(dict.fromkeys(keys))
            self._has_changed.set()

    def check_soon(self, key: Key) -> None:
        """Probe an address at once, unless a probe is already in progress.

        Strict checks, which have a fixed interval of their own, keep their schedule.
        """
        for slot in self._catalog.instances.slots_at(key):
            for checked in self._checks.get(slot.instance_key, ()):
                if not checked.plan.is_strict:
                    self._probe_within(checked, 0.0)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self.scheduler.run())
            group.create_task(self.orders.run())
            group.create_task(self._statuses.run())
            group.create_task(self._stale_statuses.run())
            group.create_task(self.opinions.run())
            group.create_task(self._watch_capacity())
            await self._enter_all()
            while True:
                self._unentered_s = inf
                await self._has_changed.wait()
                self._has_changed.clear()
                changed, self._changed = self._changed, {}
                self._unentered_s = self._clock.now_s()
                async for keys in self._lane.slices(changed):
                    for key in keys:
                        self._reconcile(key)

    def close(self) -> None:
        """Free all checks, after ``run`` has ended.

        This object, its parts and the tracebacks of their tasks form reference cycles.
        The garbage collector would free those cycles late, or never after
        ``gc.freeze``.
        """
        self.scheduler.clear()
        self.orders.close()
        _empty_in_steps(self._checks)
        vars(self).clear()

    async def _watch_capacity(self) -> None:
        """Periodically count the probes in flight, and look for delayed checks.

        If the registry is late with a check's probe or second opinion, the instance's
        lease is renewed without a probe.
        """
        while True:
            await asyncio.sleep(LOOK_EACH_S)
            self.counts.append(self.probes)
            now_s = self._clock.now_s()
            waiting = self.scheduler.due_before(now_s - LOOK_EACH_S)
            waiting += self.opinions.asked_before(now_s - OPINIONS_S)
            try:
                async for checked in self._lane.paced(waiting):
                    self._renewals.waits(checked)
            finally:
                # Empty the list, or a traceback would keep these checks in memory (see
                # the method ``close``).
                waiting.clear()

    async def _enter_all(self) -> None:
        """Schedule the first probes of a new leader, spread over one interval.

        The instances whose leases were renewed longest ago go first. This order matters
        if leaders change more often than once per interval. With a random order, every
        leader could then miss the same instances, until their leases end.

        If checks are running late, this method speeds up: in each iteration of the
        event loop, it schedules as many checks as the scheduler may start. Otherwise
        the checks that are already scheduled would run several times before the
        remaining checks had run at all.
        """
        waiting: list[tuple[int, int, InstanceKey]] = []
        async for keys in self._lane.slices(self._catalog.instance_keys()):
            for slot in filter(None, map(self._catalog.instances.slot, keys)):
                renewed_at = self._catalog.instances.newest_lease(slot).renewed_at
                waiting.append((renewed_at, len(waiting), slot.instance_key))
        # Use a heap, since sorting the whole list would block the event loop.
        heapify(waiting)
        count, begun_s = len(waiting), self._clock.now_s()
        interval_s = self._monitor.settings.interval_s
        for first in range(0, count, HURRIED_TURN_WORK):
            for rank in range(first, min(count, first + HURRIED_TURN_WORK)):
                share = (rank + self._context.random()) / count
                self._enter_known(heappop(waiting)[-1], share, begun_s)
            # Estimate when the next unscheduled check is due. The intervals of the
            # remaining checks are not known yet, so use the default interval.
            self._unentered_s = begun_s + interval_s * (1 - len(waiting) / count)
            is_late = self.lag_s > HURRY_AFTER_S
            await (asyncio.sleep(0) if is_late else self._lane.pause())

    def _enter_known(self, key: InstanceKey, share: float, begun_s: float) -> None:
        """Schedule the checks of an instance that existed before this leadership."""
        slot = self._catalog.instances.slot(key)
        if slot is None or key in self._checks:
            return
        now_s = self._clock.now_s()
        for checked in self._begin(slot, partial(Judgement, begun_s=now_s)):
            renewed_at = self._catalog.instances.newest_lease(slot).renewed_at
            checked.judgement.last_renewed(now_s - self._monitor.since_s(renewed_at))
            plan = checked.plan
            # A check with the status `starting` may never have been probed, and its
            # interval may be an hour, so probe it soon.
            is_waiting = plan.is_strict and checked.judgement.status is Status.STARTING
            is_waiting |= checked.judgement.may_still_start(now_s)
            due_s = begun_s + share * (SOON_S if is_waiting else plan.interval_s)
            self._enter(checked, due_s - now_s)

    def _reconcile(self, key: InstanceKey) -> None:
        """Bring an instance's running checks into line with the catalog."""
        slot, checks = self._catalog.instances.slot(key), self._checks.get(key, ())
        if slot is not None and checks:
            lease = self._catalog.instances.newest_lease(slot)
            if checks[0].is_of(lease):
                self._follow(checks, slot, lease)
                return
        # Drop all work in progress, which belongs to the former registration.
        for checked in self._checks.pop(key, ()):
            self.partly.pop(checked, None)
            self._seen(checked)
            self.opinions.withdraw(checked)
            self.lenient.forget(checked)
            self.scheduler.drop(checked)
            self.orders.drop(checked)
        if slot is None:
            return
        formers = {c.plan.check_id: c.judgement for c in checks}
        now_s = self._clock.now_s()

        def judge(plan: Plan, status: Status) -> Judgement:
            former = formers.get(plan.check_id)
            return Judgement.of_new(plan, status, now_s=now_s, former=former)

        for checked in self._begin(slot, judge):
            self._enter(checked, 0.0)

    def _follow(
        self, checks: tuple[RunningCheck, ...], slot: Slot, lease: Lease
    ) -> None:
        failing = failing_of(self._catalog, lease.registration)
        now_s = self._clock.now_s()
        for checked in checks:
            status = stored_status(checked.plan.check_id, slot, failing).status
            judgement = checked.judgement
            self.orders.recall(checked)
            if judgement.follow(status, is_expired=lease.expired, now_s=now_s):
                self._probe_within(checked, self._retry_s(checked, judgement.soon_s))

    def _begin(
        self, slot: Slot, judge: Callable[[Plan, Status], Judgement]
    ) -> tuple[RunningCheck, ...]:
        """Create and return the checks of an instance's newest registration."""
        lease, key = self._catalog.instances.newest_lease(slot), slot.instance_key
        own = lease.registration
        failing = failing_of(self._catalog, own)
        checks = []
        for plan in plans_of(own, self._monitor.settings):
            judgement = judge(plan, stored_status(plan.check_id, slot, failing).status)
            judgement.is_expired = lease.expired
            if judgement.status is Status.STARTING and self._is_new_container(own):
                age_s = max(0, self._clock.wall_ms() - own.registered_at_ms) / 1000
                judgement.starts_until_s = self._clock.now_s() + START_S - age_s
            checked = RunningCheck(key, own.service_id, own.generation, plan, judgement)
            self.lenient.follow(checked)
            checks.append(checked)
        if not checks:
            self._stale_statuses.look(slot)
            return ()
        self._checks[key] = tuple(checks)
        return self._checks[key]

    def _is_new_container(self, own: Registration) -> bool:
        """True if a Docker sync made this registration for a new container.

        The program in a container may also register itself. If it did so first, and the
        sync's registration has only now taken the place of the program's own, the
        container does not count as new.
        """
        syncs = self._catalog.syncs.records
        if own.copy is None or syncs[own.copy.sync].report.kind != "docker":
            return False
        return not any(
            line.position == own.generation and line.service_id != own.service_id
            for line in self._catalog.history.of(own.name)
        )

    def target(self, checked: RunningCheck) -> ProbeTarget | None:
        return checked.plan.target

    def probed(
        self, checked: RunningCheck, result: ProbeResult, started_s: float
    ) -> None:
        """Act on the result of a probe, and schedule the next one."""
        slot = self._catalog.instances.slot(checked.key)
        if slot is None:
            # The instance is gone, and `_reconcile` will drop this check shortly.
            self._enter(checked, checked.plan.interval_s)
            return
        plan, now_s = checked.plan, self._clock.now_s()
        had_run, checked.has_run = checked.has_run, True
        self._context.observer.observe_check(
            kind=plan.kind,
            passed=result.passed,
            latency_s=result.took_s or now_s - started_s,
        )
        if result.passed:
            self.lenient.passed(checked)
        elif self.lenient.has_heartbeats(checked):
            self._ignore_failure(checked, slot, started_s)
            return
        if result.is_inconclusive:
            self._note_inconclusive(checked, result.cause)
        else:
            self._seen(checked)
        checked.result = result if plan.check_id or not result.passed else None
        found = result
        if plan.check_id and len(self._checks[checked.key]) > 1:
            result = replace(result, cause=with_check_id(plan.check_id, result.cause))
        step = checked.judgement.observe(result, now_s)
        due_s = started_s + self._delay_s(checked, step)
        self._enter(checked, due_s - now_s)
        if result.passed:
            self.partly.pop(checked, None)
            self.opinions.withdraw(checked)
            self._statuses.withdraw(checked)
            self._prove_life(checked)
            self._passed(checked, slot, step)
            self._store_change(checked, slot, Status.HEALTHY)
            self._monitor.on_passed(slot.key)
            if self.orders.has_room and self._is_settled(checked, slot):
                jitter = 0.0 if plan.is_strict else JITTER * self._context.random()
                self.orders.give(checked, found, due_s, plan.interval_s * (1 - jitter))
            return
        self._renewals.failed(checked)
        self._statuses.withdraw(checked, but=Status.UNHEALTHY)
        if step.action is ProbeAction.SUSPECT and self._may_ask(checked):
            checked.unhealthy_cause, checked.has_run = step.cause, had_run
            self.opinions.ask(checked)
        if not result.is_inconclusive:
            if checked.judgement.is_expired and self._catalog.rules.replacements:
                self._store_silence(checked, slot, result)
            self._store_change(checked, slot, Status.UNHEALTHY)

    def _is_settled(self, checked: RunningCheck, slot: Slot) -> bool:
        """True if the check is stable enough to be delegated to a worker.

        If such a check passes again with the same result, ``passed_again`` does all
        that is needed.
        """
        judgement = checked.judgement
        if judgement.is_expired or judgement.status is not Status.HEALTHY:
            return False
        return slot.status is Status.HEALTHY and not any(
            one.fails_here or self._statuses.is_pending(one)
            for one in self._checks[checked.key]
        )

    def passed_again(self, checked: RunningCheck, at_s: float, took_s: float) -> None:
        """Handle a pass that a worker reports for a delegated check."""
        checked.has_run = True
        observer = self._context.observer
        observer.observe_check(kind=checked.plan.kind, passed=True, latency_s=took_s)
        checked.judgement.passed_again(at_s)
        self._prove_life(checked)
        self._monitor.on_passed(checked.key[:3])

    def _store_silence(
        self, checked: RunningCheck, slot: Slot, result: ProbeResult
    ) -> None:
        """Record that an expired instance's port has stopped or started responding.

        This is stored in the instance's cause. It matters because the catalog records
        whether new instances have replaced failed ones, and a failed instance can count
        as replaced only if its port does not respond.
        """
        cause = cause_texts.check_failed(result.cause)
        # Read this check's own cause, since the instance's cause may come from another
        # check.
        _, stored = self._stored(checked, slot)
        is_of_check = kind_of(stored) is CauseKind.CHECK_FAILED
        if is_of_check and is_silent(cause) != is_silent(stored):
            self._statuses.put(checked, Status.UNHEALTHY, cause)

    def _delay_s(self, checked: RunningCheck, step: Step) -> float:
        if checked.plan.is_strict:
            return step.delay_s
        share = self._context.random()
        if step.is_first:
            # Randomize, so that instances registered together are not always probed
            # together.
            return max(checked.judgement.soon_s, step.delay_s * share)
        delay_s, judgement = step.delay_s, checked.judgement
        if judgement.failures and judgement.status is Status.UNHEALTHY:
            delay_s = self._retry_s(checked, delay_s)
        return delay_s * (1 - JITTER * share)

    def _retry_s(self, checked: RunningCheck, delay_s: float) -> float:
        """Return how long to wait before probing an unlisted instance again.

        The result is normally ``delay_s``. While over half of the probe limit is in
        use, it can be longer, so that quick retries leave capacity for the listed
        instances. A closed port keeps the short delay, because its probe ends at once
        and so uses no capacity.
        """
        is_closed = checked.result is not None and checked.result.is_unreachable
        if self.scheduler.is_crowded and not is_closed:
            return max(delay_s, min(checked.plan.interval_s, CROWDED_RETRY_S))
        return delay_s

    def _prove_life(self, checked: RunningCheck) -> None:
        """Renew the lease, unless another check of the instance is failing."""
        for other in self._checks[checked.key]:
            if other is not checked and other.fails_here and other not in self.partly:
                return
        self._renewals.passed(checked)

    def _ignore_failure(
        self, checked: RunningCheck, slot: Slot, started_s: float
    ) -> None:
        """Ignore a failed probe, because the instance still sends heartbeats.

        This is for lenient checks (see ``lenient_checks``). If earlier failed probes
        have made the instance unhealthy, it becomes healthy again.
        """
        self._seen(checked)
        self._enter(checked, started_s + checked.plan.interval_s - self._clock.now_s())
        if kind_of(slot.cause) in FOUND_UNHEALTHY:
            self._statuses.put(checked, Status.HEALTHY, cause_texts.SENDS_HEARTBEATS)

    def _store_change(self, checked: RunningCheck, slot: Slot, found: Status) -> None:
        """Store a new warning or response body for a check whose status is unchanged.

        ``found`` is the status that the probe indicates.
        """
        result = checked.result
        if result is None or self._statuses.is_pending(checked):
            return
        status, cause = self._stored(checked, slot)
        if status is not found:
            return
        finding, now_s = checked.finding(found), self._clock.now_s()
        has_changed = finding is not None and any(
            stored.check_id == finding.check_id and is_change(finding, stored)
            for stored in self._catalog.results.of(checked.service_id)
        )
        if result.body and now_s >= checked.body_after_s:
            checked.body_after_s = now_s + BODY_EACH_S
            has_changed = True
        if has_changed:
            self._statuses.put(checked, status, cause)

    def _stored(self, checked: RunningCheck, slot: Slot) -> CheckStatus:
        """Read the check's status from the catalog, as our own state can lag."""
        own = self._catalog.instances.newest_lease(slot).registration
        failing = failing_of(self._catalog, own)
        return stored_status(checked.plan.check_id, slot, failing)

    def _seen(self, checked: RunningCheck) -> None:
        self._missed.discard(checked)
        self.unseen.discard(checked)

    def _note_inconclusive(self, checked: RunningCheck, cause: str) -> None:
        if checked not in self._missed:
            self._missed.add(checked)
            return
        if not self.unseen:
            name, host, port = checked.key[:3]
            log.warning(
                "Health checks cannot tell how instances are",
                reason=cause,
                service_name=name,
                address=host_port(host, port),
            )
        self.unseen.add(checked)

    def _may_ask(self, checked: RunningCheck) -> bool:
        if checked.judgement.status is Status.UNHEALTHY and not self.opinions.has_room:
            # Reserve the remaining capacity for second opinions on instances that are
            # still listed.
            return False
        return not self._statuses.is_pending(checked)

    def _passed(self, checked: RunningCheck, slot: Slot, step: Step) -> None:
        kind = kind_of(slot.cause)
        if kind in SAID_UNHEALTHY:
            if step.action is ProbeAction.PASS and checked.plan.check_id:
                # The service reports itself unhealthy, so the instance stays unhealthy.
                # This call stores only the check's result.
                self._statuses.put(checked, Status.HEALTHY, step.cause)
        elif step.action is ProbeAction.PASS:
            self._statuses.put(checked, Status.HEALTHY, step.cause)
        elif step.action is ProbeAction.HOLD:
            if kind is not CauseKind.FLAPPING:
                self._statuses.put(checked, Status.UNHEALTHY, step.cause)
        elif kind is CauseKind.PARTLY_REACHABLE and not self._is_partly(checked.key):
            self._statuses.put(checked, slot.status, CHECK_PASSED)
        elif self._is_unexplained(checked, slot):
            self._statuses.put(checked, Status.HEALTHY, CHECK_PASSED)

    def _is_unexplained(self, checked: RunningCheck, slot: Slot) -> bool:
        """True if an instance is unlisted although none of its checks fails.

        The status may then be left over from a registration that has ended.
        """
        if slot.status is Status.HEALTHY or not checked.plan.check_id:
            return False
        if kind_of(slot.cause) is CauseKind.FLAPPING or checked.judgement.is_expired:
            return False
        own = self._catalog.instances.newest_lease(slot).registration
        return not failing_of(self._catalog, own)

    def _is_partly(self, key: InstanceKey) -> bool:
        return any(checked in self.partly for checked in self._checks[key])

    def decided(
        self, checked: RunningCheck, *, failed: tuple[str, ...], dead: bool
    ) -> None:
        """Act on the second opinions about a check that fails on this replica.

        ``dead`` is true if most replicas agree. ``failed`` names the replicas whose
        probes failed.
        """
        checked.has_run = True
        slot, result = self._catalog.instances.slot(checked.key), checked.result
        if slot is None or checked not in self._checks.get(checked.key, ()):
            return
        status = self._stored(checked, slot).status
        is_unhealthy = status is Status.UNHEALTHY
        if is_unhealthy and (dead or kind_of(slot.cause) in SAID_UNHEALTHY):
            return
        if dead:
            self.partly.pop(checked, None)
            if checked.judgement.may_still_start(self._clock.now_s()):
                return
            # The replicas agree that the check fails, but it may not have failed the
            # configured number of times yet. That happens if we asked them early, in
            # the hope that one of their probes would pass and renew the lease. In that
            # case, do not make the instance unhealthy yet.
            is_early = checked.judgement.must_wait
            if not is_early and self.lenient.may_delist(checked, slot):
                self._statuses.put(checked, Status.UNHEALTHY, checked.unhealthy_cause)
            return
        checked.judgement.others_disagreed(self._clock.now_s())
        # Other replicas have reached the instance, so renew its lease.
        self._prove_life(checked)
        self.lenient.passed(checked)
        if result is None or not checked.fails_here:
            return  # Without a local failure, there is no cause to show.
        host, port = checked.key[1:3]
        cause = cause_texts.unreachable(failed, result.cause)
        self.partly[checked] = PartlyReachable(checked.service(), host, port, cause)
        # Most replicas have reached the instance, so make it healthy, and record which
        # replicas cannot reach it.
        if status is not Status.HEALTHY or not is_unreachable_from(slot.cause, failed):
            self._statuses.put(checked, Status.HEALTHY, cause)

    def undecided(self, checked: RunningCheck) -> None:
        """Probe again soon, because the last probe led to no decision.

        Either the request for a second opinion did not commit or got no answer, or a
        status change did not commit.
        """
        checked.has_run = True
        if not checked.judgement.must_wait:
            self._probe_within(checked, min(SOON_S, checked.plan.interval_s))

    def _probe_within(self, checked: RunningCheck, delay_s: float) -> None:
        due_s, is_ailing = self._clock.now_s() + delay_s, checked.judgement.is_ailing
        self.scheduler.probe_by(checked, due_s, is_ailing=is_ailing)
        self.orders.recall(checked, due_s)

    def _enter(self, checked: RunningCheck, delay_s: float) -> None:
        due_s = self._clock.now_s() + max(0.0, delay_s)
        self.scheduler.enter(checked, due_s, is_ailing=checked.judgement.is_ailing)


def _empty_in_steps(checks: dict[InstanceKey, tuple[RunningCheck, ...]]) -> None:
    for _ in range(min(len(checks), MAX_FREED)):
        checks.popitem()
    if checks:
        asyncio.get_running_loop().call_soon(_empty_in_steps, checks)
