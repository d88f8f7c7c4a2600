"""Runs the release of one scenario in virtual time."""

import asyncio
import time
from bisect import bisect
from collections import Counter
from collections.abc import Callable, Coroutine
from itertools import accumulate
from math import ceil, exp, inf
from typing import NamedTuple

from registry.client.watching.mirror import Mirror
from registry.commands.change.canary.rollout import (
    LOOK_S,
    Rollout,
    RolloutAction,
    Schedule,
)
from registry.wire.traffic import VersionVerdict
from tests.programs.canaries.callers import Caller
from tests.programs.canaries.replicas import Replicas
from tests.programs.canaries.scenario import (
    NEW,
    OLD,
    SERVICE,
    Process,
    Request,
    Scenario,
    Try,
)
from tests.programs.canaries.virtual_time import simulate

# The time until callers see a change, and until a crashed instance runs again.
PUSH_S, RESTART_S = 0.02, 1.0


class Ending(NamedTuple):
    """How a release has ended."""

    is_promoted: bool
    # True if any look of the command has found the new version `worse`.
    was_worse: bool
    reason: str
    not_compared: tuple[str, ...]
    # The number of steps that it has begun.
    steps: int = 1


def release(scenario: Scenario, say: Callable[[str], None] = lambda _: None) -> Ending:
    """Run a release. ``say`` gets each verdict and event."""
    seed = scenario.random.random()
    return simulate(lambda spawn: _World(scenario, spawn, say).run(), seed)


class _World:
    def __init__(
        self,
        scenario: Scenario,
        spawn: Callable[[Coroutine], object],
        say: Callable[[str], None],
    ) -> None:
        self._scenario, self._random = scenario, scenario.random
        self._spawn = spawn
        self._say = lambda text: say(f"{self._now_s():7.1f} s  {text}")
        self._replicas = Replicas(scenario.replicas, self._random, self._say)
        each = self._replicas.each
        self._callers = [
            Caller(number, scenario, each[number % len(each)], self._serve)
            for number in range(len(scenario.callers))
        ]
        self._processes: dict[str, Process] = {}
        self._counts: Counter[str] = Counter()
        salt = self._random.getrandbits(32)
        self._keys = [f"user-{salt}-{n}" for n in range(len(scenario.users))]
        # The first step falls on any second of a minute.
        self._zero_s = 4_000 + self._random.uniform(0, 60)
        self._pct = self._step_s = 0.0
        self._every_s = inf

    def _now_s(self) -> float:
        return time.monotonic() - self._zero_s

    async def _sleep_until(self, at_s: float) -> None:
        await asyncio.sleep(at_s - self._now_s())

    async def run(self) -> Ending:
        scenario = self._scenario
        self._spawn(self._push_changes())
        await self._scale(OLD, 100)
        await self._replicas.start(self._spawn)
        self._spawn(self._make_calls())
        await self._sleep_until(-scenario.head_start_s)
        await self._scale(NEW, scenario.steps[0])
        await self._sleep_until(0)
        if scenario.replaced_each_s < inf:
            self._spawn(self._replace_instances())
        return await self._roll_out()

    async def _begin_step(self, pct: float) -> Rollout:
        """Set a share, and continue the command with the time that its calls need.

        With keys, that depends on the users that the canary gets. If they make less
        than half of the share's calls, the step is left out.
        """
        steps = self._scenario.steps
        for step in steps[steps.index(pct) :]:
            await self._share(step)
            await asyncio.sleep(3 * PUSH_S)
            share = self._share_of_users() if self._keys else step / 100
            if share >= step / 200:
                break
        self._every_s = every_s = self._scenario.every_s(share or step / 100)
        self._say(f"{step:g} % for {every_s:.0f} s, on {self._counts[NEW]} instances")
        schedule = Schedule(NEW, steps, every_s, self._scenario.timeout_s(every_s))
        return Rollout(schedule, await self._replicas.traffic(), self._now_s())

    def _share_of_users(self) -> float:
        pick = self._callers[0].view.pick
        users = zip(self._keys, self._scenario.users, strict=True)
        return sum(share for key, share in users if pick(key=key).version == NEW)

    async def _roll_out(self) -> Ending:
        rollout = await self._begin_step(self._scenario.steps[0])
        was_worse, said, steps = False, "", 1
        while True:
            traffic = await self._replicas.traffic()
            own, decision = traffic.of(NEW), rollout.decide(traffic, self._now_s())
            was_worse |= own.verdict == VersionVerdict.WORSE
            if said != (said := f"{own.verdict}: {own.reason}"):
                self._say(said)
            if (old := traffic.of(OLD)).cut_off and own.listed:
                part = "some" if old.listed else "all"
                self._say(f"{part} old instances are ejected, but the canary is not")
            if decision.what is RolloutAction.SHARE:
                rollout = await self._begin_step(decision.pct)
                steps += 1
            elif decision.what is not RolloutAction.WAIT:
                reason = f"at {self._pct:g} %, {decision.reason or said}"
                is_promoted = decision.what is RolloutAction.PROMOTE
                return Ending(
                    is_promoted, was_worse, reason, (*own.not_compared,), steps
                )
            await asyncio.sleep(LOOK_S)

    async def _share(self, pct: float) -> None:
        await self._scale(NEW, pct)
        # The planner refuses a step while a version has no instance.
        while (
            len({p.version for p in self._processes.values() if p.ended_s == inf}) < 2
        ):
            await asyncio.sleep(RESTART_S)
        await self._replicas.share(pct)
        self._pct, self._step_s = pct, self._now_s()

    async def _scale(self, version: str, pct: float) -> None:
        while self._counts[version] < ceil(self._scenario.old_instances * pct / 100):
            self._counts[version] += 1
            await self._add(version)

    async def _add(self, version: str) -> None:
        number = sum(one.version == version for one in self._processes.values())
        await self._start(version, number)

    async def _start(self, version: str, number: int) -> None:
        process = Process(version, number, self._now_s())
        self._processes[process.host] = process
        await self._replicas.register(process)
        if lifetime_s := self._scenario.crashes_after_s.get(version):
            self._spawn(self._crash(process, lifetime_s()))

    async def _crash(self, process: Process, after_s: float) -> None:
        await asyncio.sleep(after_s)
        process.ended_s = self._now_s()
        self._say(f"{process.host} crashes")
        await self._replicas.deregister(process, "exit code 1")
        await asyncio.sleep(RESTART_S)
        await self._start(process.version, process.number)

    async def _replace_instances(self) -> None:
        while True:
            each_s = self._scenario.replaced_each_s
            await asyncio.sleep(self._random.expovariate(1 / each_s))
            running = [one for one in self._processes.values() if one.ended_s == inf]
            process = self._random.choice(running)
            self._say(f"{process.host} is replaced")
            await self._add(process.version)
            await self._replicas.deregister(process)
            process.ended_s = self._now_s() + 1  # It drains.

    async def _push_changes(self) -> None:
        mirror = Mirror()
        while await self._replicas.has_changed.wait():
            await asyncio.sleep(PUSH_S)
            self._replicas.has_changed.clear()
            mirror.put(SERVICE, await self._replicas.listing())
            for caller in self._callers:
                caller.show(mirror)

    async def _make_calls(self) -> None:
        """Calls arrive at random, however long the earlier ones take."""
        scenario, random = self._scenario, self._random
        # Only the verdict on keys depends on calls before the release, which cost CPU.
        lead_s = max(15, min(60, 1_000 / scenario.calls_per_s)) if self._keys else 1
        await self._sleep_until(-lead_s)
        period_s, part = scenario.burst_period_s, scenario.burst_part
        bounds = list(accumulate(scenario.users))[:-1]
        began_s = self._now_s() + random.uniform(0, period_s * (1 - part))
        even_s = 0.0
        while True:
            even_s += random.expovariate(scenario.calls_per_s)
            await self._sleep_until(began_s + even_s - even_s % period_s * (1 - part))
            caller = int(random.random() * len(self._callers))
            request = Request(caller, bisect(bounds, random.random()), random.random())
            key = self._keys[request.user] if self._keys else ""
            self._spawn(self._callers[caller].call(request, key))

    def _serve(self, request: Request, host: str) -> Try:
        scenario, process, now_s = self._scenario, self._processes[host], self._now_s()
        process.calls += 1
        pct = self._pct if process.version == NEW else 100 - self._pct
        answer = Try(
            request,
            process,
            now_s,
            self._pct,
            step_part=(now_s - self._step_s) / self._every_s,
            load=pct / 100 * scenario.old_instances / self._counts[process.version],
            takes_s=scenario.median_s * exp(self._random.gauss(0, scenario.sigma)),
        )
        if self._random.random() < scenario.error_share:
            answer.status = 500
        for effect in scenario.effects:
            effect(answer)
        if process.ended_s <= now_s:
            answer.takes_s, answer.error = 0.001, ConnectionRefusedError
        return answer
