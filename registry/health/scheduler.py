"""Decides when each check is probed, and limits how many probes run at once.

    enter --> bucket --due--> lane --room--> in flight --> Owner.probed --> enter

Checks wait in time buckets, so adding, moving or dropping a check takes constant time.
(We rejected a heap of checks, because a moved check would leave a stale entry there
until its old time.)

Waking up the event loop costs more than a probe, so checks start in groups. To join a
group, a check runs early by up to 1.1 % of its delay, or by 5 ms. It never runs late to
join a group. A group is started over many short iterations of the event loop, so that
requests need not wait for it.

Due checks wait in two queues, called lanes. One lane is for *ailing* checks: those that
are failing or new, and so may take their whole timeout. They get at most seven eighths
of the probe limit. So thousands of hanging targets delay each other, but not the
healthy targets. (Half of the limit would be too little: a leader that can reach no
target has only ailing checks, and must probe them all before their leases end.) As far
as that share allows, checks start in the order in which they fell due. If ailing checks
always went last, an overloaded leader would never confirm a failure. Each check is in
only one bucket or lane, so all memory here is bounded by the number of checks.

The overall limit and the limit for ailing checks each have a reserve on top. The
reserves are for the services that use little of the limit: see ``fair_queue``.
"""

import asyncio
from collections.abc import Callable, Hashable
from functools import partial
from heapq import heappop, heappush
from typing import Protocol

from registry.health.fair_queue import CENSUS_EACH_S, FairQueue, Places
from registry.health.guarded_prober import DEFECT
from registry.ports import Clock, Prober, ProbeResult, ProbeTarget

TICKS_PER_S = 200
# The scheduler measures time in ticks, and starts checks in groups. To join a group, a
# check is moved back to a tick that is a multiple of one of these numbers. Each number
# divides the previous number, and also TICKS_PER_S.
GROUP_TICKS = (20, 10, 2)
# A check may run early in order to join a group. For each second that is left until the
# check is due, it may run this many ticks early.
SPARE_TICKS_PER_S = TICKS_PER_S / 90
# A *group* is the checks that run at the same tick. Once a group has this many checks,
# no more checks are moved to it from other ticks.
MAX_GROUP = 64
# The default limit on concurrent probes. For comparison, 10,000 targets that hang for 2
# s of every 10 s need 2,000 concurrent probes.
MAX_AT_ONCE = 3_072
# A lack of memory never lowers the limit on concurrent probes below this number. More
# probes are allowed only if the replica has spare memory.
BASE_AT_ONCE = 1_024
# TURN_WORK is the budget for starting probes in one iteration of the event loop. A
# probe costs 1 if a worker process runs it, and LOCAL_WORK if this process does. A
# local probe is charged more because it does its work in later iterations. The pacer,
# which limits the CPU time of background work, cannot measure that work.
TURN_WORK, LOCAL_WORK = 32, 16
# A busy event loop makes few iterations per second, and so starts few probes. Once
# checks are HURRY_AFTER_S late, the budget per iteration is therefore raised from
# TURN_WORK to HURRIED_TURN_WORK.
HURRY_AFTER_S, HURRIED_TURN_WORK = 0.02, 256
# Empty buckets are removed once there are more than SPARE_BUCKETS + 2 * (number of
# checks) buckets.
SPARE_BUCKETS = 1_000


class Owner[OwnKey: Hashable](Protocol):
    """Owns the checks, which the scheduler knows only by their keys."""

    def target(self, key: OwnKey) -> ProbeTarget | None:
        """Return what to probe now, or None to skip the check."""

    def probed(self, key: OwnKey, result: ProbeResult, started_s: float) -> None:
        """Handle a probe's result. The owner must schedule the next probe itself."""


class Scheduler[Key: Hashable]:
    """Probes a check once for each call of ``enter``, when the check is due.

    Invariant: a check is in at most one of these: a time bucket, a queue of due checks
    (a "lane"), or the probes in flight.
    """

    def __init__(
        self,
        owner: Owner[Key],
        prober: Prober,
        clock: Clock,
        max_at_once: int,
        service_of: Callable[[Key], str] = lambda _: "",
    ) -> None:
        """``service_of`` maps a check to its service, for sharing the limit fairly.

        Without it, all checks count as one service, and no check can use the reserve
        above the limit (see ``fair_queue``).
        """
        self._service_of = service_of
        self._owner = owner
        self._prober = prober
        self._clock = clock
        # Maps each tick to a bucket of the checks that are due then. A bucket maps each
        # check to True if the check is likely to hang ("ailing").
        self._buckets: dict[int, dict[Key, bool]] = {}
        # A heap of the ticks that have a bucket, without duplicates.
        self._ticks: list[int] = []
        self._tick_of: dict[Key, int] = {}
        # ``places`` limits all probes in flight, including cancelled probes that have
        # not ended yet. ``_ailing`` limits the probes that are likely to hang.
        self.places, self._ailing = Places(clock, 0), Places(clock, 0)
        # The checks that are due: one queue for ordinary checks, and one for the
        # checks that are likely to hang ("ailing").
        self._lanes = (
            FairQueue(service_of, self.places),
            FairQueue(service_of, self.places, self._ailing),
        )
        self._probes: dict[Key, asyncio.Future[ProbeResult]] = {}
        # Exceptions in callbacks, for `run` to raise.
        self._defects: list[Exception] = []
        self._wake = asyncio.Event()
        self._wakes_at_tick: float = 0
        self.limit(max_at_once)

    def limit(self, max_at_once: int) -> None:
        """Change the limit on concurrent probes. Probes in flight continue."""
        self._max_at_once = max_at_once
        self.places.limit(max_at_once)
        self._ailing.limit(max(1, max_at_once * 7 // 8))

    def enter(self, key: Key, due_s: float, *, is_ailing: bool) -> None:
        """Schedule a probe at ``due_s``, replacing the check's earlier schedule.

        If a probe for this key is in flight, that probe is cancelled, because it
        belongs to a former registration.
        """
        self.drop(key)
        tick = self._group_tick(due_s)
        bucket = self._buckets.get(tick)
        if bucket is None:
            if len(self._ticks) > 2 * len(self._tick_of) + SPARE_BUCKETS:
                self._remove_empty_buckets()
            bucket = self._buckets[tick] = {}
            heappush(self._ticks, tick)
            if tick < self._wakes_at_tick:
                self._wake.set()
        bucket[key] = is_ailing
        self._tick_of[key] = tick

    def _remove_empty_buckets(self) -> None:
        """Remove empty buckets, which could otherwise linger for up to a day."""
        self._buckets = {tick: b for tick, b in self._buckets.items() if b}
        self._ticks = sorted(self._buckets)  # A sorted list is a valid heap.

    @property
    def buckets(self) -> int:
        """The number of buckets, including empty ones."""
        return len(self._buckets)

    def probe_by(self, key: Key, due_s: float, *, is_ailing: bool) -> None:
        """Probe a check earlier than planned, unless a probe is in flight."""
        tick = self._tick_of.get(key)
        if tick is not None and tick > _tick(due_s):
            self.enter(key, due_s, is_ailing=is_ailing)

    def drop(self, key: Key) -> None:
        """Stop probing a check."""
        tick = self._tick_of.pop(key, None)
        if tick is not None:
            del self._buckets[tick][key]
            return
        for lane in self._lanes:
            lane.discard(key)
        probe = self._probes.pop(key, None)
        if probe is not None:
            probe.cancel()

    def clear(self) -> None:
        """Forget all scheduled and queued checks. Probes in flight continue."""
        self._buckets, self._ticks, self._tick_of = {}, [], {}
        for lane in self._lanes:
            lane.clear()

    @property
    def is_crowded(self) -> bool:
        """True if probes use over half of the limit, as when many targets hang."""
        return 2 * len(self.places) > self._max_at_once

    @property
    def lag_s(self) -> float:
        """How long the most overdue check has been waiting."""
        since_s = min(self._lanes[0].since_s, self._lanes[1].since_s)
        return max(0.0, self._clock.now_s() - since_s)

    def due_before(self, time_s: float) -> list[Key]:
        """Return the checks that fell due before a time, and have not started."""
        return [key for lane in self._lanes for key in lane.older_than(time_s)]

    def counters(self) -> dict[str, float]:
        """Return the current value of each metric, by its name."""
        in_lanes = sum(len(lane) for lane in self._lanes)
        return {
            "registry_health_checks_scheduled": float(
                len(self._tick_of) + in_lanes + len(self._probes)
            ),
            "registry_health_checks_under_way": float(len(self.places)),
            "registry_health_check_lag_seconds": self.lag_s,
        }

    def fail(self, defect: Exception) -> None:
        """Make ``run`` raise an exception that occurred in a callback."""
        self._defects.append(defect)
        self._wake.set()

    async def run(self) -> None:
        """Probe until cancelled."""
        try:
            while not self._defects:
                self._wake.clear()
                if self._collect_due() & self._start():
                    await self._wait()
                else:
                    await asyncio.sleep(0)
            raise self._defects.pop()
        finally:
            self._defects.clear()
            probes, self._probes = self._probes.values(), {}
            for probe in probes:
                probe.cancel()
            await asyncio.gather(*probes, return_exceptions=True)

    async def _wait(self) -> None:
        loop = asyncio.get_running_loop()
        self._wakes_at_tick = self._ticks[0] if self._ticks else float("inf")
        left_s = self._wakes_at_tick / TICKS_PER_S - self._clock.now_s()
        if any(self._lanes):
            left_s = min(left_s, CENSUS_EACH_S)
        handle = None
        if left_s < float("inf"):
            handle = loop.call_later(max(0.0, left_s), self._wake.set)
        try:
            await self._wake.wait()
        finally:
            self._wakes_at_tick = 0
            if handle is not None:
                handle.cancel()

    def _collect_due(self) -> bool:
        """Move due checks to their queues. Return False if some are not moved yet."""
        now_tick = _tick(self._clock.now_s())
        budget = HURRIED_TURN_WORK
        while self._ticks and self._ticks[0] <= now_tick:
            tick = self._ticks[0]
            bucket = self._buckets[tick]
            while bucket and budget:
                key, is_ailing = bucket.popitem()
                del self._tick_of[key]
                self._lanes[is_ailing].put(key, tick / TICKS_PER_S)
                budget -= 1
            if bucket:
                return False
            del self._buckets[tick]
            heappop(self._ticks)
        return True

    def _start(self) -> bool:
        """Start the probes that are due, as far as the limits allow.

        Return False if this iteration's budget ran out while more probes could start.
        The calling code should then call again in the next iteration.
        """
        budget = HURRIED_TURN_WORK if self.lag_s > HURRY_AFTER_S else TURN_WORK
        others, ailing = self._lanes
        while True:
            first, first_ailing = others.first(), ailing.first()
            if first_ailing and (not first or first_ailing[1] < first[1]):
                key, lane = first_ailing[0], 1
            elif first:
                key, lane = first[0], 0
            else:
                return not (others.regroup() or ailing.regroup())
            if budget <= 0:
                return False
            self._lanes[lane].discard(key)
            budget -= self._begin(key, lane)

    def _begin(self, key: Key, lane: int) -> int:
        """Start a probe, and return its cost in the same unit as TURN_WORK."""
        target = self._owner.target(key)
        if target is None:
            return 1
        probing = self._prober.probe(target)
        probe = self._probes[key] = asyncio.ensure_future(probing)
        service = self._service_of(key)
        self.places.take(probe, service)
        if lane:
            self._ailing.take(probe, service)
        probe.add_done_callback(partial(self._ended, key, lane, self._clock.now_s()))
        return 1 if type(probing) is asyncio.Future else LOCAL_WORK * target.work

    def _ended(
        self, key: Key, lane: int, started_s: float, probe: asyncio.Future[ProbeResult]
    ) -> None:
        self.places.give_back(probe)
        if lane:
            self._ailing.give_back(probe)
        if any(self._lanes):
            self._wake.set()
        if self._probes.get(key) is not probe:
            return  # The check was dropped or rescheduled meanwhile.
        del self._probes[key]
        try:
            result = DEFECT if probe.cancelled() else probe.result()
            self._owner.probed(key, result, started_s)
        except Exception as defect:
            self.fail(defect)

    def _group_tick(self, due_s: float) -> int:
        """Return the tick at which to run a check: a nearby group's, if possible."""
        tick = _tick(due_s)
        spare_ticks = (due_s - self._clock.now_s()) * SPARE_TICKS_PER_S
        for distance in GROUP_TICKS:
            early = tick % distance
            if early + 1 <= spare_ticks:
                group = self._buckets.get(tick - early, ())
                if len(group) < MAX_GROUP:
                    return tick - early
        return tick


def _tick(time_s: float) -> int:
    # The small offset corrects rounding: a tick that was converted to seconds and back
    # may come out slightly lower.
    return int(time_s * TICKS_PER_S + 0.001)
