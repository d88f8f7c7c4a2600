"""Runs one service with one trouble, and measures what its callers notice."""

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count
from math import inf
from random import Random
from types import SimpleNamespace
from typing import NamedTuple

from msgspec.structs import replace

from registry.client.errors import Unavailable
from registry.client.watching.mirror import Mirror
from registry.routing.policies.policies import parsed
from tests.programs.canaries.callers import Caller
from tests.programs.canaries.replicas import Replicas
from tests.programs.canaries.scenario import SERVICE, Process, Reporting
from tests.programs.canaries.virtual_time import simulate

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
    takes_s: float = 0.0
    status: int = 200
    error: type[Exception] | None = None


@dataclass(frozen=True)
class Case:
    trouble: Callable[[Served], None]
    # So many of the first instances have the trouble. 0: all do, and none is sick.
    sick: int = 0
    instances: int = 5
    callers: int = 1
    calls_per_s: float = 10.0
    # The rate of one more caller, whose own calls are not judged.
    broken_per_s: float = 0.0
    has_one_address: bool = False
    keys: int = 0
    # If True, the first key makes half of the calls.
    has_hot_key: bool = False
    reporting: Reporting = Reporting.LIBRARY
    policy: dict = field(default_factory=dict)
    has_registry: bool = True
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


class _World:
    def __init__(self, case, seed, spawn, say):
        self._case, self._random, self._spawn = case, Random(seed), spawn
        self._zero_s = 4_000 + self._random.uniform(0, 60)
        self._replicas = Replicas(
            3, self._random, lambda text: say(f"{self._now_s():6.1f} s  {text}")
        )
        self._processes = [
            Process(LEADER if case.has_leader and not n else "v1", n, 0)
            for n in range(case.instances)
        ]
        self._numbers = {one.host: one.number for one in self._processes}
        self._free_s = [-inf] * case.instances
        habits = SimpleNamespace(
            callers=[case.reporting] * (case.callers + 1),
            patience_s=case.patience_s,
            gives_up=case.gives_up,
        )
        *self._callers, self._broken = (
            Caller(
                0 if case.has_one_address else n,
                habits,
                self._replicas.each[n % 3],
                self._serve,
            )
            for n in range(case.callers + 1)
        )
        for caller in self._callers:
            caller.sends_key_hash = True
        self._served, self._back_s = [], inf

    def _now_s(self):
        return time.monotonic() - self._zero_s

    async def run(self):
        case = self._case
        await self._set_up()
        await asyncio.sleep(-BEFORE_S - self._now_s())
        self._spawn(self._call(self._callers, case.calls_per_s))
        await asyncio.sleep(BEFORE_S)
        if case.broken_per_s:
            self._spawn(self._call([self._broken], case.broken_per_s))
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
        for process in self._processes:
            await self._replicas.register(process)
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
        await self._replicas.start(self._spawn)

    async def _push_changes(self):
        mirror = Mirror()
        while await self._replicas.has_changed.wait():
            await asyncio.sleep(PUSH_S)
            self._replicas.has_changed.clear()
            mirror.put(SERVICE, await self._replicas.listing())
            for caller in (*self._callers, self._broken):
                caller.show(mirror)

    async def _call(self, callers, per_s):
        random, keys = self._random, self._case.keys
        least = -keys if self._case.has_hot_key else 0
        for number in count():
            await asyncio.sleep(random.expovariate(per_s))
            caller = random.choice(callers)
            key = f"user-{max(0, random.randrange(least, keys))}" if keys else ""
            call = Served(number, key, caller is self._broken, random)
            if 0 <= self._now_s() < self._case.lasts_s and not call.is_broken_caller:
                self._served.append(call)
            self._spawn(caller.call(call, key))

    def _serve(self, call, host):
        case, now_s = self._case, self._now_s()
        call.instance, call.status, call.error = self._numbers[host], 200, None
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
        used = {
            f"{p.host}:80" for p in sound if not shown((SERVICE, p.host, 80)).is_cut_off
        }
        avoided = sum(
            key in used and time.monotonic() < ejection.until_s
            for caller in self._callers
            for key, ejection in caller.view._router._avoidance._ejections.items()
        )
        return (len(sound) - len(used) + avoided / case.callers) / max(1, len(sound))


async def _unavailable(*_, **__):
    raise Unavailable("no replica is reachable")
