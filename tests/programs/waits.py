"""One service in virtual time, with callers that may wait for ever, and its state."""

import asyncio
import time
from collections import Counter
from dataclasses import dataclass
from functools import partial, wraps
from itertools import count
from math import inf
from random import Random
from types import SimpleNamespace

from msgspec.structs import replace

from registry.client.watching.mirror import Mirror
from registry.routing.policies.policies import parsed
from tests.programs.canaries.callers import Caller
from tests.programs.canaries.replicas import Replicas
from tests.programs.canaries.scenario import SERVICE, Process, Reporting
from tests.programs.canaries.virtual_time import simulate

# Longer than any run. Timers cannot be infinite.
NEVER_S = 1e7
LEADER = "leader"
# An outage must page within this time.
WITHIN_S = 180


@dataclass(slots=True)
class Call:
    kind: str
    host: str = ""
    takes_s: float = 0.0
    status: int = 200
    error: type[Exception] | None = None


def run(story, seed):
    """Return the result of ``await story(world)``."""
    return simulate(lambda spawn: story(World(Random(seed), spawn)), seed + 0.5)


def simulated(story):
    """Make a test of a coroutine whose first argument is the world."""

    @wraps(story)
    def test(world, **cases):
        run(partial(story, **cases), world)

    return test


def takes(seconds, when=lambda _: True):
    def respond(call):
        if when(call):
            call.takes_s = seconds

    return respond


class World:
    """``respond(call)`` may change the response of each call, which is quick."""

    def __init__(self, random, spawn):
        self.random, self.spawn = random, spawn
        self.replicas = Replicas(3, random, lambda _: None)
        self.respond = lambda _: None
        self.processes, self._numbers = [], count()
        self._callers, self._mirror = [], Mirror()
        # The calls that each instance has got, by host.
        self.served = Counter()

    async def start(self, instances, policy=None, *, has_leader=False, is_busy=False):
        if is_busy:
            self.replicas.make_busy(self.spawn)
        self.spawn(self._push_changes())
        for number in range(instances):
            await self.add(LEADER if has_leader and not number else "v1")
        if has_leader:
            # The reserve stands for the next leader. These replicas have no locks.
            split = [
                {"subset": {"version": LEADER}, "pct": 100},
                {"subset": {}, "pct": 0},
            ]
            policy, at = (
                {"routes": [{"split": split}]},
                self.replicas.catalog.instances_at,
            )
            self.replicas.catalog.instances_at = lambda key: [
                replace(one, is_elected=one.registration.version == LEADER)
                for one in at(key)
            ]
        if policy:
            await self.set_policy(policy)
        await self.replicas.start(self.spawn, has_states=True)

    async def set_policy(self, document):
        policy, deadline_s = parsed(document, SERVICE), time.monotonic() + 1
        await self.replicas.each[0].policies.put(SERVICE, policy, deadline_s=deadline_s)

    async def add(self, version):
        self.processes.append(Process(version, next(self._numbers), time.monotonic()))
        await self.replicas.register(self.processes[-1])

    async def _push_changes(self):
        while await self.replicas.has_changed.wait():
            await asyncio.sleep(0.02)
            self.replicas.has_changed.clear()
            self._mirror.put(SERVICE, await self.replicas.listing())
            for caller in self._callers:
                caller.show(self._mirror)

    def caller(self, patience_s=NEVER_S, *, gives_up=True):
        """Start a process with the library."""
        number = len(self._callers)
        habits = SimpleNamespace(
            callers={number: Reporting.LIBRARY},
            patience_s=patience_s,
            gives_up=gives_up,
        )
        caller = Caller(number, habits, self.replicas.each[number % 3], self._serve)
        caller.show(self._mirror)
        self._callers.append(caller)
        return caller

    def workers(self, caller, number, pause_s, kind="quick"):
        """Each makes one call at a time. Return their tasks."""

        async def work():
            while True:
                await asyncio.sleep(self.random.expovariate(1 / pause_s))
                await caller.call(Call(kind), "")

        return [self.spawn(work()) for _ in range(number)]

    def arrivals(self, callers, per_s, kind="quick"):
        """Begin ``per_s()`` calls a second, however many still wait."""

        async def arrive():
            while True:
                await asyncio.sleep(self.random.expovariate(per_s()))
                self.spawn(self.random.choice(callers).call(Call(kind), ""))

        return self.spawn(arrive())

    def _serve(self, call, host):
        call.host, call.status = host, 200
        call.takes_s = 0.015 * self.random.lognormvariate(0, 0.4)
        self.served[host] += 1
        self.respond(call)
        return call

    def ejected(self):
        shown = self.replicas.catalog.shown
        found = ((p.host, shown((SERVICE, p.host, 80))) for p in self.processes)
        return [host for host, instance in found if instance and instance.is_ejected]

    def health(self):
        return self.replicas.verdict().health.value

    async def seconds_until(self, is_so, most_s):
        """Return infinity if it has not happened within that time."""
        for seconds in range(most_s):
            if is_so():
                return seconds
            await asyncio.sleep(1)
        return inf

    async def states(self, seconds):
        """Return each health that the service has had, with "ejected" and "slow"."""
        found = set()
        for _ in range(seconds // 2):
            await asyncio.sleep(2)
            verdict = self.replicas.verdict()
            more = {"ejected": self.ejected(), "slow": verdict.slow}
            found |= {verdict.health.value, *filter(more.get, more)}
        return found
