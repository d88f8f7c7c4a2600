"""The workload of separate instances: several ids at one address, and their machines.

    pg       roles at one port, each with strict checks, as Consul's clients have them;
             and a shared registration of our own API at the same address
    shop     instances behind one route that report their status, as Eureka's do
    a pod    two names at an exclusive address, and a third that opts out
    a node   two names of one pod, and one of another, with narrow tokens at one address
    records  of two machines, with a check or a maintenance

``instance_judge`` judges each command as it is applied, ``probe_judge`` each probe.
When all is calm again, every replica must show how the members really are.
"""

import asyncio
from collections.abc import Iterator, Mapping
from dataclasses import replace as changed
from itertools import count
from random import Random

from msgspec.structs import replace

from cluster.config import Timing
from registry.model import CheckState, NamedCheck, Status
from registry.state.catalog.commands import (
    AnyCommand,
    Deregister,
    Drain,
    Register,
    SetMaintenance,
    SetStatus,
    Undrain,
)
from registry.state.catalog.outcomes import Code
from tests.programs.simulation.clients import Ask, Caller
from tests.programs.simulation.duty_replica import DutyReplica
from tests.programs.simulation.instance_judge import InstanceJudge
from tests.programs.simulation.lease_calm import replica_of
from tests.programs.simulation.lease_clients import LeaseWorkload
from tests.programs.simulation.probe_judge import CheckProber
from tests.support.simulation.node import SimNode

BY_ID = (("consul.origin", "10.1.0.9"),)
INTERVALS_S = (0.5, 1.0, 1.5, 2.0)
TTL_S = 4.0
# The mean time between two acts of a member. A slow one fails for longer than a lease.
SPELLS_S = (2.0, 4.0, 10.0)
RETRY_S = 0.5
POLL_S = 0.1
SPLIT_WITHIN_S = 5.0
# For the questions to the other replicas, and the way through the log.
SLACK_S = 2.0


class Member:
    """One registration or record, and how it really is."""

    def __init__(self, command: Register, workload: InstanceWorkload, random: Random):
        self.command = command
        self.service_id = command.service_id
        self.passes = {check.id: random.random() < 0.7 for check in command.checks}
        self.says = Status.HEALTHY
        self._workload = workload
        self._random = random
        self._serials = count()

    @property
    def is_well(self) -> bool:
        return all(self.passes.values()) and self.says is Status.HEALTHY

    @property
    def reports(self) -> bool:
        return bool(self.command.annotations) and not self.command.checks

    async def register(self) -> bool:
        """The path of a check tells its probes from those of former registrations."""
        path = f"/{self.service_id}/{next(self._serials)}"
        checks = tuple(replace(check, path=path) for check in self.command.checks)
        return await self._write(replace(self.command, checks=checks))

    async def live(self, calm: asyncio.Event) -> None:
        random, mean_s = self._random, self._random.choice(SPELLS_S)
        await asyncio.sleep(random.random())
        while not calm.is_set() and not await self.register():
            await asyncio.sleep(RETRY_S if self.command.name else 4 * RETRY_S)
        while True:
            await asyncio.sleep(random.expovariate(1 / mean_s))
            if calm.is_set():
                return
            await self._act(random.random())

    async def _act(self, draw: float) -> None:
        random, service_id = self._random, self.service_id
        if draw < 0.05 and self.command.annotations:
            self.command = replace(self.command, port=self.command.port ^ 1)
        if draw < 0.2 or not self._workload.lease_judge.knows(service_id):
            await self.register()
        elif draw < 0.27:
            await self._write(Deregister(service_id=service_id, at_ms=0))
        elif draw < 0.4 or not (self.passes or self.reports):
            is_on = random.random() < 0.4
            await self._write(
                SetMaintenance(service_id=service_id, is_on=is_on, at_ms=0)
            )
        elif self.reports:
            self.says = random.choice((Status.HEALTHY, Status.UNHEALTHY))
            await self.report()
        else:
            self.passes[random.choice(list(self.passes))] ^= True

    async def report(self) -> bool:
        return await self._write(
            SetStatus(
                service_id=self.service_id,
                generation=self._workload.lease_judge.generation(self.service_id),
                status=self.says,
                cause=f"reported {self.says}",
                by_service=True,
                at_ms=0,
            )
        )

    async def beat(self) -> None:
        """Send heartbeats for ever, and register again if the id is unknown."""
        while True:
            await asyncio.sleep(TTL_S / 3 * self._random.uniform(0.8, 1.0))
            if await self._workload.beat(self.service_id) is Code.UNKNOWN_SERVICE_ID:
                await self.register()

    async def settle(self) -> None:
        """Register only if needed: what was stored must be split without help."""
        judge = self._workload.lease_judge
        beats = self.command.exclusive or self.command.pod
        while not judge.knows(self.service_id) and not beats:
            if not await self.register():
                await asyncio.sleep(RETRY_S)
        # A shared instance has one status, so the split cannot know each id's report.
        for _ in range(round(SPLIT_WITHIN_S / POLL_S)):
            if not self.reports or judge.is_separate(self.service_id):
                break
            await asyncio.sleep(POLL_S)
        while self.reports and not await self.report():
            await asyncio.sleep(RETRY_S)

    async def _write(self, command: AnyCommand) -> bool:
        return await self._workload.write(command) in (Code.OK, Code.UNCHANGED)


def _strict_checks(random: Random, number: int) -> tuple[NamedCheck, ...]:
    return tuple(
        NamedCheck(
            id=f"check-{place}",
            interval_seconds=random.choice(INTERVALS_S),
            timeout_seconds=random.choice((0.3, 0.3, 0.8)),
            failures=random.choice((1, 2, 4)),
            successes=random.choice((1, 2, 3)),
            initial_state=random.choice((CheckState.FAILING, CheckState.PASSING)),
        )
        for place in range(number)
    )


def _registrations(random: Random) -> Iterator[Register]:
    def one(service_id: str, *address: object, checks: int = 0, **more) -> Register:
        return Register(
            *address,
            service_id=service_id,
            at_ms=0,
            checks=_strict_checks(random, checks),
            initial_status=Status.STARTING if checks else Status.HEALTHY,
            **{"ttl_seconds": 0.0} | more,
        )

    pick, pod = random.choice, ("10.1.0.3", 80)
    for number in range(3):
        yield one(
            f"pg-{number}", "pg", "10.1.0.1", 5432, checks=pick((1, 2)),
            annotations=BY_ID, ttl_seconds=pick((0.0, TTL_S, TTL_S)),
            machine=pick(((), ("node-1",), ("node-2",))),
        )  # fmt: skip
        yield one(f"shop-{number}", "shop", "10.1.0.2", 80, annotations=BY_ID)
    yield one("pg-plain", "pg", "10.1.0.1", 5432)
    exclusive = {"exclusive": True, "ttl_seconds": TTL_S}
    yield one("api", "api", *pod, **exclusive)
    yield one("admin", "admin", *pod, checks=1, is_separate=True, **exclusive)
    yield one("metrics", "metrics", *pod, shares_address=True, **exclusive)
    for name, uid in (("cart", "pod-1"), ("till", "pod-1"), ("mail", "pod-2")):
        yield one(name, name, "10.1.0.4", 80, pod=uid, ttl_seconds=TTL_S)
    for number in (1, 2):
        host = f"10.1.0.{number}"
        yield one(
            f"machine-{number}", "", host, 0, checks=pick((0, 1, 1)), is_separate=True,
            machine=(f"node-{number}", host), tags=pick((("*",), ("pg",), ("sh*",))),
        )  # fmt: skip


class InstanceWorkload(LeaseWorkload):
    lease_judge: InstanceJudge

    def __init__(self, caller: Caller) -> None:
        super().__init__(
            caller, make_judge=InstanceJudge, count=0, also_watched=("pg", "shop")
        )
        self.scene = changed(self.scene, make_prober=CheckProber)
        self._members = {
            command.service_id: Member(command, self, Random(self._random.random()))
            for command in _registrations(self._random)
        }
        self.lease_judge.probes.passes = {
            service_id: member.passes for service_id, member in self._members.items()
        }

    @property
    def kinds(self) -> Mapping[Ask, float]:
        return {self._drain: 0.2, self._undrain: 0.6, self._look: 1.0}

    async def write(self, command: AnyCommand) -> Code | None:
        """Propose at any replica; None if there is no outcome."""
        return await self._write(self.caller.some_node(), command)

    async def beat(self, service_id: str) -> Code | None:
        """Send a heartbeat to any replica; None if there is no outcome."""

        async def ask(replica: DutyReplica, deadline_s: float) -> Code:
            return await replica.heartbeat(service_id, deadline_s=deadline_s)

        return await self._ask(self.caller.some_node(), ask)

    async def live(self, *, ends_s: float) -> None:
        for member in self._members.values():
            self._go_on(member.live(self._is_calm))
            if member.command.exclusive or member.command.pod:
                self._go_on(member.beat())
        for watcher in self._watchers.all:
            self._go_on(watcher.run())
        await asyncio.sleep(ends_s - self.caller.now_s())
        self._is_calm.set()

    async def calm(self, nodes: list[SimNode]) -> None:
        members, now_s = self._members.values(), self.caller.now_s
        self._watchers.calm_down()
        await asyncio.gather(*(member.settle() for member in members))
        self.caller.judge.say("the members are calm")
        timing = self.caller.conditions.timing
        slowness = timing.append_period_s / Timing().append_period_s
        # A replaced one first needs its heartbeat, and then its check.
        ends_s = now_s() + 2 * TTL_S / 3 + SLACK_S * slowness
        ends_s += max(
            (max(c.failures, c.successes) + 1)
            * max(c.interval_seconds, c.timeout_seconds)
            for member in members
            for c in member.command.checks
        )
        while any(self._wrongs(nodes)) and now_s() < ends_s:
            await asyncio.sleep(POLL_S)
        for wrong in self._wrongs(nodes):
            self.caller.judge.violated(wrong)
        await self._watchers.check()
        for task in self._background:
            task.cancel()

    def _wrongs(self, nodes: list[SimNode]) -> Iterator[str]:
        """Say what any replica shows that is not the truth."""
        for node in nodes:
            catalog = replica_of(node).catalog
            for service_id, member in self._members.items():
                stored = catalog.registration(service_id)
                if stored is None:
                    # One that fails for long may have been removed.
                    if member.is_well and not self.lease_judge.has_expired(service_id):
                        yield f"{node.node_id} has lost {service_id}"
                    continue
                if stored.annotations and not stored.is_separate:
                    yield f"the upgrade is finalized, and {service_id} is not split"
                slot = catalog.instances.slot_of(stored)
                found = {
                    result.check_id: result.state is not CheckState.FAILING
                    for result in catalog.results.of(service_id)
                }
                is_healthy = slot.status is Status.HEALTHY
                if (found, is_healthy) != (member.passes, member.is_well):
                    yield (
                        f"{node.node_id} shows {slot} with {found}, but it says "
                        f"{member.says} and its checks pass: {member.passes}"
                    )

    async def _drain(self, node: SimNode) -> None:
        await self._write(node, Drain(keys=self._keys(), reason="repair", at_ms=0))

    async def _undrain(self, node: SimNode) -> None:
        await self._write(node, Undrain(keys=self._keys(), cause="undrained", at_ms=0))

    def _keys(self) -> tuple[tuple[str, str, int]]:
        sent = self._random.choice(list(self._members.values())).command
        return ((sent.name, sent.host, sent.port),)
