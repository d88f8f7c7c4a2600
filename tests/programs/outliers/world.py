"""Runs one service with one trouble, and measures what its callers notice."""

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from dataclasses import replace as changed
from itertools import count
from math import inf
from random import Random
from types import SimpleNamespace
from typing import NamedTuple

from msgspec.structs import replace

from registry.client.errors import Unavailable
from registry.client.watching.mirror import Mirror
from registry.client.watching.view import Freshness, View
from registry.routing.policies.policies import parsed
from tests.programs.canaries.callers import Caller
from tests.programs.canaries.replicas import Replicas
from tests.programs.canaries.scenario import SERVICE, Process, Reporting
from tests.programs.canaries.virtual_time import simulate
from tests.support.registrations import register_command

BEFORE_S, PUSH_S, LOOK_S, MEDIAN_S = 30.0, 0.02, 0.25, 0.01
LEADER = "leader"


@dataclass(slots=True)
class Served:
    """One call. A trouble changes its response."""

    number: int
    key: str
    is_broken_caller: bool
    random: Random
    instance: int = 0
    at_s: float = 0.0
    takes_s: float = 0.0
    status: int = 200
    error: type[Exception] | None = None


@dataclass(frozen=True)
class Case:
    trouble: Callable[[Served], None]
    # So many of the first instances have the trouble. 0: all do, and none is sick.
    sick: int = 0
    instances: int = 5
    # A letter for the zone of each instance. The broken caller is in zone a.
    zones: str = ""
    callers_zone: str = ""
    # So many of the first instances have the version v2.
    of_v2: int = 0
    # If not 0, the last instance registers only at this time.
    joins_s: float = 0.0
    callers: int = 1
    calls_per_s: float = 10.0
    # The rate of one more caller, whose own calls are not judged.
    broken_per_s: float = 0.0
    broken_for_s: float = inf
    has_one_address: bool = False
    keys: int = 0
    # If True, the first key makes half of the calls.
    has_hot_key: bool = False
    reporting: Reporting = Reporting.LIBRARY
    policy: dict = field(default_factory=dict)
    has_registry: bool = True
    # If True, the replicas are busy, and the callers defer their successes.
    defers: bool = False
    # The first instance is an elected leader, and gets all calls.
    has_leader: bool = False
    # If True, an instance works on one call at a time.
    has_queues: bool = False
    # Each call takes at least this time.
    least_s: float = 0.0
    patience_s: float = 2.0
    # False: the HTTP library has the timeout, so the call is reported as failed.
    gives_up: bool = True
    too_slow_s: float = 0.7
    lasts_s: float = 60.0
    after_s: float = 0.0


class Result(NamedTuple):
    # The share of the calls during the trouble that failed or were too slow.
    bad_pct: float
    # The share of the time in which healthy instances were ejected or avoided.
    ejected_pct: float
    # From the trouble's end until the first instance gets a call.
    back_s: float


def run(case, seed, say=lambda _: None):
    return simulate(lambda spawn: _World(case, seed, spawn, say).run(), seed + 0.5)


class _Replicas(Replicas):
    async def add(self, process, zone):
        fields = {"version": process.version, "at_ms": self._clock.wall_ms()}
        address = (SERVICE, process.host, 80)
        await self._context.propose(
            register_command(process.service_id, *address, zone=zone, **fields)
        )


class _ViewInZone(View):
    def __init__(self, zone):
        super().__init__(SERVICE, Freshness(), lambda _: None)
        self._own_zone = zone

    def choose(self, policy, key, _zone, *more):
        return super().choose(policy, key, self._own_zone, *more)

    def suitable_for_trial(self, policy, key, _zone, *more):
        return super().suitable_for_trial(policy, key, self._own_zone, *more)


class _ReplicaInZone:
    def __init__(self, replica, zone):
        self._replica, self._zone, self.picker = replica, zone, self
        self.permit_ahead = replica.picker.permit_ahead

    def __getattr__(self, name):
        return getattr(self._replica, name)

    def pick(self, request):
        return self._replica.picker.pick(changed(request, zone=self._zone))


class _World:
    def __init__(self, case, seed, spawn, say):
        self._case, self._random, self._spawn = case, Random(seed), spawn
        self._zero_s = 4_000 + self._random.uniform(0, 60)
        self._replicas = _Replicas(
            3, self._random, lambda text: say(f"{self._now_s():6.1f} s  {text}")
        )
        first = [LEADER] * case.has_leader + ["v2"] * case.of_v2
        self._processes = [
            Process(first[n] if n < len(first) else "v1", n, 0)
            for n in range(case.instances)
        ]
        self._numbers = {one.host: one.number for one in self._processes}
        self._free_s = [-inf] * case.instances
        habits = SimpleNamespace(
            callers=[case.reporting] * (case.callers + 1),
            patience_s=case.patience_s,
            gives_up=case.gives_up,
        )
        zones = [case.callers_zone] * case.callers + ["a" if case.zones else ""]
        *self._callers, self._broken = (
            Caller(
                0 if case.has_one_address else n,
                habits,
                _ReplicaInZone(self._replicas.each[n % 3], zone),
                self._serve,
            )
            for n, zone in enumerate(zones)
        )
        for caller, zone in zip((*self._callers, self._broken), zones, strict=True):
            caller.view = _ViewInZone(zone)
        for caller in self._callers:
            caller.sends_key_hash = True
        self._served, self._back_s = [], inf

    def _now_s(self):
        return time.monotonic() - self._zero_s

    async def run(self):
        case = self._case
        await self._set_up()
        before_s = BEFORE_S * (3 if case.defers else 1)
        await asyncio.sleep(-before_s - self._now_s())
        self._spawn(self._call(self._callers, case.calls_per_s))
        await asyncio.sleep(before_s)
        if case.broken_per_s:
            self._spawn(
                self._call([self._broken], case.broken_per_s, case.broken_for_s)
            )
        if case.joins_s:
            self._spawn(self._add(self._processes[-1], case.joins_s))
        if not case.has_registry:
            for caller in self._callers:
                caller.report = _unavailable
        shares = []
        while self._now_s() < case.lasts_s:
            await asyncio.sleep(LOOK_S)
            shares.append(self._ejected_share())
        await asyncio.sleep(case.after_s)
        bad = [
            bool(one.error) or one.status != 200 or one.takes_s > case.too_slow_s
            for one in self._served
        ]
        return Result(
            100 * sum(bad) / len(bad), 100 * sum(shares) / len(shares), self._back_s
        )

    async def _set_up(self):
        self._spawn(self._push_changes())
        for process in self._processes[: -1 if self._case.joins_s else None]:
            await self._add(process)
        document, catalog = self._case.policy, self._replicas.catalog
        if self._case.has_leader:
            # The reserve stands for the next leader. These replicas have no locks.
            first = {"subset": {"version": LEADER}, "pct": 100}
            split = [first, {"subset": {}, "pct": 0}]
            document, at = (
                document | {"routes": [{"split": split}]},
                catalog.instances_at,
            )
            catalog.instances_at = lambda key: [
                replace(one, is_elected=one.registration.version == LEADER)
                for one in at(key)
            ]
        if document:
            policies, policy = (
                self._replicas.each[0].policies,
                parsed(document, SERVICE),
            )
            await policies.put(SERVICE, policy, deadline_s=time.monotonic() + 1)
        if self._case.defers:
            self._replicas.make_busy(self._spawn)
        await self._replicas.start(self._spawn)

    async def _add(self, process, after_s=0):
        await asyncio.sleep(after_s)
        await self._replicas.add(process, self._case.zones[process.number :][:1])

    async def _push_changes(self):
        mirror = Mirror()
        while await self._replicas.has_changed.wait():
            await asyncio.sleep(PUSH_S)
            self._replicas.has_changed.clear()
            mirror.put(SERVICE, await self._replicas.listing())
            for caller in (*self._callers, self._broken):
                caller.show(mirror)

    async def _call(self, callers, per_s, until_s=inf):
        random, keys = self._random, self._case.keys
        least = -keys if self._case.has_hot_key else 0
        for number in count():
            await asyncio.sleep(random.expovariate(per_s))
            if self._now_s() > until_s:
                return
            caller = random.choice(callers)
            key = f"user-{max(0, random.randrange(least, keys))}" if keys else ""
            call = Served(number, key, caller is self._broken, random)
            if 0 <= self._now_s() < self._case.lasts_s and not call.is_broken_caller:
                self._served.append(call)
            self._spawn(caller.call(call, key))

    def _serve(self, call, host):
        case, now_s = self._case, self._now_s()
        call.instance, call.status, call.error = self._numbers[host], 200, None
        call.at_s = now_s
        call.takes_s = MEDIAN_S * self._random.lognormvariate(0, 0.4) + case.least_s
        if 0 <= now_s < case.lasts_s and call.instance < (case.sick or case.instances):
            case.trouble(call)
        if case.has_queues:
            call.takes_s += max(0, self._free_s[call.instance] - now_s)
            self._free_s[call.instance] = now_s + min(call.takes_s, case.patience_s)
        if now_s >= case.lasts_s and not call.instance:
            self._back_s = min(self._back_s, now_s - case.lasts_s)
        return call

    def _ejected_share(self):
        case, shown = self._case, self._replicas.catalog.shown
        sound = self._processes[case.sick : 1 if case.has_leader else None]
        sound = [one for one in sound if shown((SERVICE, one.host, 80))]
        used = {
            f"{p.host}:80" for p in sound if not shown((SERVICE, p.host, 80)).is_ejected
        }
        avoided = sum(
            key in used and time.monotonic() < ejection.until_s
            for caller in self._callers
            for key, ejection in caller.view._router._avoidance._ejections.items()
        )
        return (len(sound) - len(used) + avoided / case.callers) / max(1, len(sound))


async def _unavailable(*_, **__):
    raise Unavailable("no replica is reachable")
