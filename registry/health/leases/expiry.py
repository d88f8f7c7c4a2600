"""Ends leases on the leader when their time is over, unless they were renewed.

Time is lease time (`clock.py`), counted from when this replica applied the last renewal
(`apply_times.py`). An Expire command carries the log position of the last renewal that
the leader saw, so the command has no effect if a newer renewal reaches the log first.
If a command cannot be proposed now, the lease is examined again later. The only state
kept here is the deadlines.

The TTLs of named checks and the leases of syncs (processes that register pods or
containers) time out in the same way. The leader also ends drains at their time limit,
and makes the catalog forget ended registrations after a day. If many leases are about
to end together, see ``MassExpiry``.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any

import structlog

from registry.errors import RegistryError
from registry.health.leases.apply_times import ApplyTimes
from registry.health.leases.check_plan import CheckSettings
from registry.health.leases.clock import LeaseClock
from registry.health.leases.deadlines import Deadlines
from registry.health.leases.expiry_queue import ExpiryQueue
from registry.health.leases.trimming import trim_past
from registry.limits.budgets.pacer import Lane
from registry.model import CheckState, Drain, ServiceId, Status
from registry.ports import DutyObserver
from registry.replication.context import ReplicaContext
from registry.replication.readiness import EVICTIONS_HELD
from registry.replication.supervise import supervise
from registry.state.catalog.causes.cause_texts import TIME_IS_OVER
from registry.state.catalog.commands import (
    CheckExpiry,
    EndSync,
    Expire,
    ExpireChecks,
    Expiry,
    Forget,
    InstanceKey,
    Key,
    Undrain,
)
from registry.state.catalog.limits import GONE_FOR_S
from registry.state.catalog.machine import Listener
from registry.state.catalog.outcomes import Code
from registry.state.catalog.records import POSITION_BITS, Lease
from registry.state.catalog.views import Catalog
from registry.support.names.remote_names import is_remote

# The most leases to examine before yielding to the event loop. Examining this many
# takes two or three milliseconds.
MAX_DUE = 500
# The most leases in one Expire command, and the most drains to end at a time.
MAX_ITEMS = 200
LONGEST_SLEEP_S = 0.05
RETRY_S = 0.25
# The timeout for proposing a command. It is short, so that the facts on which the
# command is based still hold when it is applied.
DEADLINE_S = 1.0
FORGET_EACH_S = 60.0
MAX_IN_FLIGHT = 16

# The interval at which the leader checks whether a mass expiry is over, and whether the
# lease of a sync has run out.
CHECK_EACH_S = 1.0

# A heartbeat is delayed for batching by at most WAIT_SHARE of its lease's TTL, and not
# at all once WAITS_UNTIL_SHARE of the TTL has passed.
WAIT_SHARE, WAITS_UNTIL_SHARE = 0.05, 0.75
# The largest expected difference between the wall clocks of two replicas.
MAX_SKEW_S = 0.5

log = structlog.get_logger()


class MassExpiry:
    """Holds back expiry when many leases are about to end together.

    Only the leases that depend on heartbeats alone count here. In a mass expiry, more
    than half of those leases, and at least five, have at most a third of their TTL
    left. A network failure is then more likely than the death of so many services, so
    the expiry of each of these leases is held back for one more TTL. This hold ends
    when most heartbeats arrive again. The leases that are still overdue then get time
    for one more heartbeat, as heartbeats do not all return at once.

    Each ``MassExpiry`` object lives for one term of this replica's leadership.
    """

    def __init__(
        self,
        catalog: Catalog,
        leases: ExpiryQueue,
        observer: DutyObserver,
        now_s: Callable[[], float],
        lane: Lane,
    ) -> None:
        self._catalog = catalog
        self._leases = leases
        self._observer = observer
        self._now_s = now_s
        self._lane = lane
        # The number of leases that are about to end while expiry is held back. The
        # count leaves out draining instances, and the instances of services that are
        # allowed to be empty.
        self.silent = 0

    async def begins_with(self, due: list[ServiceId]) -> bool:
        """Start holding back expiry if these due leases are part of a mass expiry."""
        leases = self._leases
        if leases.is_holding or not leases.is_mass_expiry():
            return False
        if not any(map(leases.is_heartbeat_only, due)):
            return False
        await self._each_at_risk(leases.refresh)
        if not leases.is_mass_expiry():
            return False
        await self._count_silent()
        leases.is_holding = True
        self._observer.observe_hold()
        log.warning(
            "Evictions held back: many leases run out at once",
            at_risk=len(leases.at_risk()),
        )
        return True

    async def run(self) -> None:
        """Resume expiry once most heartbeats arrive again. Runs until cancelled."""
        leases = self._leases
        while True:
            await asyncio.sleep(CHECK_EACH_S)
            if not leases.is_holding:
                continue
            await self._each_at_risk(leases.refresh)
            if leases.is_mass_expiry():
                await self._count_silent()
            else:
                leases.is_holding = False
                log.info("Evictions no longer held back")
                await self._each_at_risk(leases.extend)

    async def _count_silent(self) -> None:
        at_risk = self._lane.paced(self._leases.at_risk())
        self.silent = sum([self._is_needed(one) async for one in at_risk])

    def _is_needed(self, service_id: ServiceId) -> bool:
        instance = self._catalog.instance(service_id)
        if instance is None or instance.status is Status.DRAINING:
            return False
        return not self._catalog.may_be_empty(instance.registration.name)

    async def _each_at_risk(self, do: Callable[[ServiceId, float], None]) -> None:
        async for service_id in self._lane.paced(self._leases.at_risk()):
            do(service_id, self._now_s())


class LeaseExpiry(Listener):
    """Ends leases and drains while this replica leads."""

    def __init__(
        self,
        context: ReplicaContext,
        lease_clock: LeaseClock,
        apply_times: ApplyTimes,
        settings: CheckSettings,
    ) -> None:
        self._context = context
        self._catalog = context.catalog
        self._clock = context.clock
        self._observer = context.observer
        self._lane = context.pacer.lane("lease expiry")
        self._lease_clock = lease_clock
        self._apply_times = apply_times
        self._settings = settings
        # The instances that have changed since the expiry loop last ran. None unless
        # this replica leads.
        self._changed: dict[InstanceKey, None] | None = None
        # Limits the commands in flight. A WorkQueue would not fit here: the deadlines
        # decide what comes next, and due leases must stay in the deadline queue while
        # the limit is reached.
        self._room = asyncio.Semaphore(MAX_IN_FLIGHT)
        # Returns True if a due lease must wait for its health checks.
        self.awaits_checks: Callable[[Lease], bool] = lambda _: False
        self._reset()
        context.listen(self)

    def _reset(self) -> None:
        self._leases = ExpiryQueue(self._catalog, self._apply_times, self._settings)
        self._mass_expiry = MassExpiry(
            self._catalog, self._leases, self._observer, self._now_s, self._lane
        )
        self._drains: Deadlines[Key] = Deadlines()
        # Maps each instance to its service ids that are in the expiry queue. The tuples
        # are shared with the catalog.
        self._ids: dict[InstanceKey, tuple[ServiceId, ...]] = {}

    def restored(self) -> None:
        """Do nothing: only followers load snapshots, and they keep no deadlines."""

    def instances_changed(self, keys: list[InstanceKey]) -> None:
        if self._changed is not None:
            self._changed.update(dict.fromkeys(keys))

    def problems(self) -> tuple[str, ...]:
        """Return the problems that `/health` should report."""
        return (EVICTIONS_HELD,) if self._leases.is_holding else ()

    def counters(self) -> dict[str, float]:
        """Return the value of each metric; zeros unless this replica leads."""
        return {
            "registry_leases": float(len(self._leases)),
            "registry_evictions_held": float(self._leases.is_holding),
            "registry_leases_silent": float(
                self._mass_expiry.silent if self._leases.is_holding else 0
            ),
        }

    def spare_s(self, lease: Lease) -> float:
        """Return how long a heartbeat can safely be delayed. Works on any replica."""
        registration, now_s = lease.registration, self._clock.now_s()
        steady_s = self._lease_clock.steady_s(now_s)
        # The lease clock has stopped, so the heartbeat's write may fail. Send it at
        # once.
        if not steady_s:
            return 0.0
        steady_s = min(steady_s, now_s - self._lease_clock.postponed_s)
        if (
            registration.has_lenient_check
            and self._catalog.instances.slot_of(registration).status
            is not Status.HEALTHY
        ):
            # A heartbeat overrules a failed lenient check, so it must not be delayed.
            return 0.0
        lease_now_s, spare_s = self._lease_clock.read(now_s), inf
        wall_age_s = (self._clock.wall_ms() - lease.heartbeat_ms) / 1000
        # The lease and each of its named checks have their own countdown. Check all of
        # them, because after a restart this replica may be wrong about which one ends
        # first.
        for countdown in self._leases.countdowns(lease):
            index = countdown.position >> POSITION_BITS
            age_s = lease_now_s - self._apply_times.at(index)
            if age_s + self._lease_clock.max_owed_s >= steady_s:
                # ``age_s`` may be too low: since the countdown began, this replica has
                # restarted or its lease clock has stopped, while the leader may have
                # kept counting. So rely on ``wall_age_s``, the age by the wall clock.
                # If that is clearly wrong, or does not belong to this countdown, do not
                # delay the heartbeat.
                is_wrong = wall_age_s < age_s - MAX_SKEW_S
                if is_wrong or countdown.position != lease.renewed_at:
                    return 0.0
            if max(age_s, wall_age_s) >= countdown.lasts_s * WAITS_UNTIL_SHARE:
                return 0.0
            spare_s = min(spare_s, countdown.lasts_s * WAIT_SHARE)
        return spare_s

    async def run(self) -> None:
        """End leases and drains until cancelled."""
        await supervise(self._lead, name="lease expiry", observer=self._observer)

    def _now_s(self) -> float:
        return self._lease_clock.sure(self._clock.now_s())

    async def _lead(self) -> None:
        self._reset()
        self._changed = {}
        try:
            await self._enter_all(self._catalog.instance_keys())
            drained = [key for key, _drain in self._catalog.drains.all()]
            async for key in self._lane.paced(drained):
                self._enter_drain(key)
            async with asyncio.TaskGroup() as group:
                group.create_task(self._forget_old())
                group.create_task(trim_past(self._context))
                group.create_task(self._end_syncs())
                group.create_task(self._mass_expiry.run())
                while True:
                    changed, self._changed = self._changed, {}
                    await self._enter_all(changed)
                    is_all = await self._end_due(group)
                    await asyncio.sleep(self._sleep_s() if is_all else 0)
                    if not is_all:
                        await self._lane.pause()
        finally:
            self._changed = None
            self._reset()

    async def _enter_all(self, keys: Iterable[InstanceKey]) -> None:
        async for some in self._lane.slices(keys):
            self._enter_instances(some)

    def _enter_instances(self, keys: list[InstanceKey]) -> None:
        slot_of, entered = self._catalog.instances.slot, self._ids
        service_ids: list[ServiceId] = []
        for key in keys:
            slot = slot_of(key)
            ids = () if slot is None else slot.ids
            former = entered.pop(key, None)
            # Also pass on the ids that the instance no longer has, so that the queue
            # drops them.
            if former is not None:
                service_ids += [other for other in former if other not in ids]
            if ids:
                entered[key] = ids
                service_ids += ids
        self._leases.enter_all(service_ids, self._now_s())
        if self._drains or self._catalog.drains.entries:
            for key in keys:
                self._enter_drain(key[:3])

    def _enter_drain(self, key: Key) -> None:
        drain = self._catalog.drains.get(key)
        ends_s = None if drain is None else self._drain_ends_s(drain)
        if ends_s is None:
            self._drains.drop(key)
        else:
            self._drains.put(key, ends_s)

    def _drain_ends_s(self, drain: Drain) -> float | None:
        if not drain.limit_seconds:
            return None
        began_s = self._apply_times.at(drain.position >> POSITION_BITS)
        return began_s + drain.limit_seconds

    def _sleep_s(self) -> float:
        nexts_s = (self._leases.next_s(), self._drains.next_s())
        next_s = min((n for n in nexts_s if n is not None), default=float("inf"))
        left_s = next_s - self._now_s()
        return min(LONGEST_SLEEP_S, max(0.001, left_s))

    async def _end_due(self, group: asyncio.TaskGroup) -> bool:
        """End the leases and drains that are due. Return False if more may be due."""
        now_s = self._now_s()
        due = self._leases.take_due(now_s, MAX_DUE)
        if await self._mass_expiry.begins_with(due):
            for service_id in due:
                self._leases.enter(service_id, now_s)
            return False
        for start in range(0, len(due), MAX_ITEMS):
            items = due[start : start + MAX_ITEMS]
            await self._start(group, partial(self._expire, items))
        drains = self._drains.pop_due(now_s, MAX_ITEMS)
        for key in drains:
            await self._start(group, partial(self._undrain, key))
        return len(due) < MAX_DUE and len(drains) < MAX_ITEMS

    async def _start(
        self, group: asyncio.TaskGroup, work: Callable[[], Coroutine[Any, Any, None]]
    ) -> None:
        await self._room.acquire()
        task = group.create_task(work())
        # Release the semaphore in a callback, because a task that is cancelled early
        # never runs.
        task.add_done_callback(lambda _: self._room.release())

    async def _expire(self, service_ids: list[ServiceId]) -> None:
        leases, checks = [], []
        # Recheck the leases: since they fell due, some may have been renewed or ended,
        # or a mass expiry may have begun.
        for service_id in self._leases.still_due(service_ids, self._now_s()):
            lease = self._catalog.lease(service_id)
            first = None if lease is None else self._leases.countdown(lease)
            if lease is None or first is None:
                self._enter_lease(service_id)  # The queue forgets a lease that is gone.
            elif not first.check_id and self.awaits_checks(lease):
                self._leases.examine_at(service_id, self._now_s() + CHECK_EACH_S)
            elif first.check_id:
                checks.append(CheckExpiry(service_id, first.check_id, first.position))
            else:
                generation = lease.registration.generation
                leases.append(
                    Expiry(service_id, generation, first.position, first.lasts_s)
                )
        at_ms = self._clock.wall_ms()
        deadline_s = self._clock.now_s() + DEADLINE_S + self._lease_clock.write_s
        if leases:
            await self._end(Expire(items=tuple(leases), at_ms=at_ms), deadline_s)
        if checks:
            await self._end(ExpireChecks(items=tuple(checks), at_ms=at_ms), deadline_s)

    async def _end(self, command: Expire | ExpireChecks, deadline_s: float) -> None:
        items: Sequence[Expiry | CheckExpiry] = command.items
        were_expired = {i.service_id for i in items if self._was_over(i)}
        try:
            proposed = await self._context.proposals.propose(
                command, deadline_s=deadline_s
            )
        except RegistryError:
            for item in items:
                self._leases.examine_at(item.service_id, self._now_s() + RETRY_S)
            return
        ended = [
            item.service_id
            for item, code in zip(items, proposed.outcome.items, strict=True)
            if code is Code.OK
        ]
        deregistered = sum(service_id in were_expired for service_id in ended)
        self._observer.observe_evictions("lease_expired", len(ended) - deregistered)
        self._observer.observe_evictions("deregister_after", deregistered)
        # Queue the leases again, because a lease may have a new deadline. That is so if
        # it was renewed meanwhile, or if it has expired but its registration is kept.
        for item in items:
            self._enter_lease(item.service_id)

    def _enter_lease(self, service_id: ServiceId) -> None:
        self._leases.enter(service_id, self._now_s())

    def _was_over(self, item: Expiry | CheckExpiry) -> bool:
        """True if the lease or check had already expired, and must now be removed."""
        if isinstance(item, CheckExpiry):
            return any(
                result.check_id == item.check_id and result.state is CheckState.FAILING
                for result in self._catalog.results.of(item.service_id)
            )
        lease = self._catalog.lease(item.service_id)
        return lease is not None and lease.expired

    async def _undrain(self, key: Key) -> None:
        drain = self._catalog.drains.get(key)
        ends_s = None if drain is None else self._drain_ends_s(drain)
        if drain is None or ends_s is None or ends_s > self._now_s():
            # The drain has ended or was replaced in the meantime.
            self._enter_drain(key)
            return
        at_ms = self._clock.wall_ms()
        command = Undrain(
            keys=(key,), cause=TIME_IS_OVER, at_ms=at_ms, drained_at=drain.position
        )
        try:
            await self._context.propose(command, DEADLINE_S)
        except RegistryError:
            self._drains.put(key, self._now_s() + RETRY_S)

    async def _end_syncs(self) -> None:
        while True:
            await asyncio.sleep(CHECK_EACH_S)
            async for name in self._lane.paced(list(self._catalog.syncs.records)):
                # After an error, the next iteration of the outer loop tries again.
                with suppress(RegistryError):
                    while command := self._end_of_sync(name):
                        outcome = await self._context.propose(command, DEADLINE_S)
                        ended = 0 if is_remote(name) else outcome.generation
                        self._observer.observe_evictions("lease_expired", ended)

    def _end_of_sync(self, name: str) -> EndSync | None:
        """Return the `EndSync` command that is due for this sync, if any.

        The registrations that a sync has made are removed when its lease ends. The
        sync's own record is removed a day later.
        """
        syncs = self._catalog.syncs
        if (record := syncs.records.get(name)) is None:
            return None
        end = partial(EndSync, name=name, at_ms=self._clock.wall_ms())
        ttl_s = record.report.ttl_seconds
        late_s = self.since_s(record.position) - ttl_s
        if record.term and is_remote(name) and syncs.all_of(name):
            # A link to another datacenter keeps its copies alive only while it can read
            # that datacenter. So also count how old the link's data is.
            late_s += record.report.source_age_s
        is_due = ttl_s > 0 and late_s >= 0 if record.term else syncs.all_of(name)
        kept_s = 0.0 if record.is_removed else GONE_FOR_S
        is_old = not record.term and late_s >= kept_s
        if is_due or is_old:
            removes = is_old or record.is_removed
            return end(expected=record.position, removes_record=removes)
        for lease in record.report.unrenewed:
            is_over = 0 < lease.ttl_seconds <= self.since_s(lease.position)
            if is_over and syncs.all_in(name, lease.services):
                return end(
                    expected=lease.position, removes_record=False, only_unrenewed=True
                )
        return None

    def since_s(self, position: int) -> float:
        """Return the lease time that has surely passed since a log position."""
        return self._now_s() - self._apply_times.at(position >> POSITION_BITS)

    async def _forget_old(self) -> None:
        """Let the catalog forget registrations that ended a day ago."""
        while True:
            await asyncio.sleep(FORGET_EACH_S)
            try:
                while await self._forget_some():
                    pass
            except RegistryError as error:
                log.info(
                    "Cannot forget old registrations now; will retry", reason=error.code
                )

    async def _forget_some(self) -> bool:
        """Forget one batch of old registrations; return True if more may remain."""
        index = self._apply_times.last_before(self._now_s() - GONE_FOR_S)
        before, oldest = (index + 1) << POSITION_BITS, self._catalog.oldest_gone()
        if not index or not oldest or oldest >= before:
            return False
        command = Forget(before=before, at_ms=self._clock.wall_ms())
        await self._context.propose(command, DEADLINE_S)
        return self._catalog.oldest_gone() != oldest
