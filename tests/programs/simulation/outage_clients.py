"""The workload of outages: small services that come and go, and their callers.

Instances die, crash again and again, turn unhealthy, are drained, are switched off in a
maintenance, or end in order. Some are killed, and come back with a new id or port
before their lease expires. That must not be confused with a client that registers
instead of sending heartbeats, or with workers that share an address.

Callers read or watch, often or seldom, at one replica or at any, and a person has a
look now and then. Operators set expectations, and dismiss trouble, sometimes late. Each
replica runs the real reporter.

``outage_judge`` judges each command. When all is calm, every replica must show each
caller within 30 s, and each miss. Some runs go on until the crashes have lapsed.
"""

import asyncio
import dataclasses
from collections.abc import Iterator, Mapping
from functools import partial
from itertools import count

from msgspec.structs import replace

from registry.model import Status
from registry.routing.callers.lookups import READ, WATCH, Lookups, Seen
from registry.routing.callers.reporter import CallerReporter
from registry.state.catalog.commands import (
    Deregister,
    Dismiss,
    Drain,
    Expect,
    Register,
    SetMaintenance,
    SetStatus,
)
from registry.state.catalog.outages.callers import ITSELF
from tests.programs.simulation.clients import Ask, Caller
from tests.programs.simulation.duty_replica import DutyReplica
from tests.programs.simulation.lease_calm import replica_of
from tests.programs.simulation.lease_clients import LeaseWorkload
from tests.programs.simulation.outage_judge import (
    CRASHES_LAPSE_S,
    DECLARED,
    HOPPER,
    NAMES,
    POOL,
    REPEATER,
    TYPO,
    OutageJudge,
    health_of,
)
from tests.support.simulation.node import SimNode

HOST, CALLERS_HOST = "10.2.0.1", "10.3.0.1"
TTL_S = 2.0
CALLERS = 8
LATE_S = (0.0, 0.0, 2.0, 8.0)
PAUSES_S = (0.2, 1.0, 4.0, 8.0, 20.0)
WITHIN_S, MISS_WITHIN_S, CALM_S = 30.0, 5.0, 50
# The service of each port, from 1 on.
INSTANCES = (*NAMES, "web", "web", "mail")


def _register(name: str, port: int, life: int = 0) -> Register:
    metadata = {"registry-expect": DECLARED[name]} if name in DECLARED else {}
    service_id = f"id-{port}-{life}" if life else f"id-{port}"
    return Register(
        name, HOST, port, service_id=service_id, at_ms=0, ttl_seconds=TTL_S,
        metadata=metadata,
    )  # fmt: skip


class JudgedLookups(Lookups):
    """The look-ups of one life of a replica. The judge hears when they are taken."""

    def __init__(self, replica: DutyReplica, judge: OutageJudge) -> None:
        super().__init__(replica.catalog)
        self._wall_ms = replica.context.clock.wall_ms
        self._now_s = replica.context.clock.now_s
        self._judge = judge
        self._taken_ms = 0
        self.open: dict[str, Seen] = {}
        # Since when the reporter has always found a watch of each service.
        self._since_s: dict[str, float] = {}

    def take(self, **options) -> dict[Seen, int]:
        # The reporter reads the clock some microseconds later.
        self._taken_ms = self._wall_ms() + 1
        for seen in self.pending:
            self._tell(seen)
        return super().take(**options)

    def watches(self) -> Iterator[Seen]:
        now_s, names = self._now_s(), [seen[0][0] for seen in self.open.values()]
        self._since_s = {name: self._since_s.get(name, now_s) for name in names}
        for name, since_s in self._since_s.items():
            self._judge.asked(self._catalog, name, now_s - since_s)
        for seen in list(self.open.values()):
            self._tell(seen)
            yield seen

    def _tell(self, seen: Seen) -> None:
        (name, _, caller, _), times = seen[0], self._judge.taken_ms
        times[name, caller] = max(self._taken_ms, times.get((name, caller), 0))


class OutageWorkload(LeaseWorkload):
    lease_judge: OutageJudge

    def __init__(self, caller: Caller) -> None:
        super().__init__(caller, make_judge=OutageJudge, count=0, also_watched=NAMES)
        self.scene = dataclasses.replace(self.scene, tasks=(self._report,))
        self._lookups: dict[DutyReplica, JudgedLookups] = {}
        kind = self._random.random()
        self._has_wrong_clocks, self._has_new_ids = kind < 0.3, kind < 0.5
        self.lease_judge.has_wrong_clocks = self._has_wrong_clocks
        # Wall time, service, caller and way of each look-up.
        self._asked: list[tuple[int, str, str, str]] = []

    @property
    def kinds(self) -> Mapping[Ask, float]:
        return {self._dismiss: 0.08, self._expect: 0.08, self._look: 1.0}

    async def live(self, *, ends_s: float) -> None:
        for port, name in enumerate(INSTANCES, 1):
            self._go_on(self._come_and_go(name, port))
        if self._has_new_ids:
            self._go_on(self._random.choice((self._repeat, self._share, self._hop))())
        for number in range(CALLERS):
            self._go_on(self._call(f"caller-{number}"))
        self._go_on(self._have_a_look())
        await super().live(ends_s=ends_s)
        self._is_calm.set()

    async def calm(self, nodes: list[SimNode]) -> None:
        self._watchers.calm_down()
        self._has_wrong_clocks = False
        self.caller.judge.say("all is calm")
        await asyncio.sleep(2.0)  # Each reporter has noticed the upgrade by then.
        self._asked.clear()
        self.lease_judge.calm_s = self.caller.now_s()
        for _ in range(CALM_S):
            await asyncio.sleep(1.0)
            for node in nodes:
                catalog = replica_of(node).catalog
                self.lease_judge.demand_misses(node.node_id, catalog, MISS_WITHIN_S)
            while (
                self._asked and self._asked[0][0] < self._wall_ms("") - WITHIN_S * 1e3
            ):
                self._demand_shown(nodes, *self._asked.pop(0))
        await self._watchers.check()
        for task in self._background:
            task.cancel()
        if self._random.random() < 0.1:
            await self._recover(nodes)

    async def _recover(self, nodes: list[SimNode]) -> None:
        """Start all but one instance for good: then the crashes must lapse."""
        for port, name in enumerate(INSTANCES[:-1], 1):
            await self.register(replace(_register(name, port), ttl_seconds=0.0))
        await asyncio.sleep(CRASHES_LAPSE_S + 10.0)
        for node in nodes:
            self.lease_judge.demand_states(replica_of(node).catalog, "a long rest")

    def _demand_shown(self, nodes, at_ms, name, caller, way) -> None:
        judge = self.caller.judge
        judge.counts["look-ups demanded"] += 1
        for node in nodes:
            catalog = replica_of(node).catalog
            stored = catalog.callers.entries.get((name, ITSELF, caller))
            if (
                not stored
                or way not in stored.ways
                or catalog.callers.seen_ms(stored) < at_ms
            ):
                judge.violated(
                    f"{caller} asked for {name} at {at_ms}, but {WITHIN_S:g} s later "
                    f"{node.node_id} shows {stored} with {catalog.callers.pulses}"
                )

    async def _report(self, replica: DutyReplica) -> None:
        self._lookups[replica] = lookups = JudgedLookups(replica, self.lease_judge)
        await CallerReporter(replica.context, lookups).run()

    async def _come_and_go(self, name: str, port: int) -> None:
        random, lives = self._random, count(1)
        flaps = random.random() < 0.3
        is_supervised = self._has_new_ids and random.random() < 0.4
        while not self._is_calm.is_set():
            status = Status.STARTING if random.random() < 0.2 else Status.HEALTHY
            command = _register(name, port, next(lives) if is_supervised else 0)
            command = replace(command, initial_status=status)
            service_id = command.service_id
            await self.register(command)
            while random.random() > (0.4 if flaps else 0.12):
                await asyncio.sleep(TTL_S / 4)
                await self.heartbeat(service_id)
                if random.random() < 0.1:
                    await self._unlist(self.caller.some_node(), command)
            if is_supervised and random.random() < 0.8:  # It is killed.
                await asyncio.sleep(PAUSES_S[0])
                continue
            await self._end(service_id, flaps=flaps)
            await asyncio.sleep(random.choice(PAUSES_S[:2] if flaps else PAUSES_S))

    async def _hop(self) -> None:
        """A program is killed after some heartbeats, and restarted at a new port."""
        ports = count(200)
        while not self._is_calm.is_set():
            await self.register(command := _register(HOPPER, next(ports)))
            for _ in range(6):
                await asyncio.sleep(TTL_S / 4)
                await self.heartbeat(command.service_id)
            await asyncio.sleep(PAUSES_S[0])

    async def _repeat(self) -> None:
        """A client sends no heartbeats, and gets a new id with each registration."""
        lives = count()
        while not self._is_calm.is_set():
            await self.register(_register(REPEATER, 100, next(lives)))
            await asyncio.sleep(TTL_S / 2)

    async def _share(self) -> None:
        """One worker stays, while others at its address are killed and replaced."""
        first, lives = replace(_register(POOL, 101), ttl_seconds=0.0), count(1)
        while not await self.register(first):
            await asyncio.sleep(TTL_S)
        while not self._is_calm.is_set():
            await self.register(command := _register(POOL, 101, next(lives)))
            await asyncio.sleep(TTL_S / 2)
            await self.heartbeat(command.service_id)

    async def _end(self, service_id: str, *, flaps: bool) -> None:
        random, some = self._random, self.caller.some_node
        if random.random() < 0.25:
            switch = SetMaintenance(service_id=service_id, is_on=True, at_ms=0)
            await self._write(some(), switch)
        if random.random() < 0.7:  # Otherwise its lease ends.
            how = "exit code 3" if flaps or random.random() < 0.25 else ""
            end = Deregister(service_id=service_id, crashed=how, at_ms=0)
            await self._write(some(), end)

    async def _unlist(self, node: SimNode, of: Register) -> None:
        keys = ((of.name, of.host, of.port),)
        command = Drain(keys=keys, reason="", limit_seconds=2.0, at_ms=0)
        stored = node.serving and replica_of(node).catalog.registration(of.service_id)
        if stored and self._random.random() < 0.6:
            command = SetStatus(
                service_id=of.service_id, generation=stored.generation, at_ms=0,
                status=Status.UNHEALTHY, cause="reported unhealthy",
            )  # fmt: skip
        await self._write(node, command)

    async def _call(self, caller: str) -> None:
        # Only a person asks for the last of the names.
        random, name = self._random, self._random.choice((*NAMES[:-1], TYPO))
        while True:
            way, each_s = random.choice((READ, WATCH)), random.choice((1, 4, 9, 15))
            home = self.caller.some_node() if random.random() < 0.7 else None
            seen = ((name, way, caller, ""), CALLERS_HOST)
            for _ in range(1 + random.choice((0, 25, 60)) // each_s):
                node = home if home and home.serving else self.caller.some_node()
                await self._ask(node, partial(self._answer, seen))
                await asyncio.sleep(each_s)
                for lookups in self._lookups.values():
                    lookups.open.pop(caller, None)
            await asyncio.sleep(random.choice((0.0, 10.0, 40.0)))

    async def _have_a_look(self) -> None:
        """A person looks at a service now and then, and sometimes reloads the page."""
        random = self._random
        while True:
            await asyncio.sleep(random.choice((2.0, 10.0, 20.0)))
            name = random.choice((*NAMES, *NAMES[-1:] * 4))
            answer = partial(self._answer, ((name, READ, "person", ""), CALLERS_HOST))
            for _ in range(random.choice((1, 1, 1, 5))):
                await self._ask(self.caller.some_node(), answer)
                await asyncio.sleep(0.6)

    async def _answer(self, seen: Seen, replica: DutyReplica, _: float) -> None:
        (name, way, caller, _token), lookups = seen[0], self._lookups[replica]
        lookups.note(*seen)
        if way == WATCH:
            lookups.open[caller] = seen
        self.lease_judge.asked(replica.catalog, name, 0.0 if way == WATCH else None)
        self._asked.append((self._wall_ms(""), name, caller, way))

    async def _dismiss(self, node: SimNode) -> None:
        name, seen_at = self._random.choice(NAMES), self.lease_judge.dismissals
        catalog = node.serving and replica_of(node).catalog
        if not catalog or health_of(catalog, name) not in ("down", "degraded"):
            return
        outage = catalog.outages.get(name)
        if seen := outage.position if outage else catalog.setbacks.last_failure(name):
            command = Dismiss(name=name, expected=seen, at_ms=len(seen_at))
            seen_at[command.at_ms] = catalog.index
            await asyncio.sleep(self._random.choice(LATE_S))
            await self._ask(node, lambda at, _: at.context.propose(command))

    async def _expect(self, node: SimNode) -> None:
        name, number = map(self._random.choice, (NAMES, (None, None, None, 0, 1, 2)))
        command = Expect(name=name, instances=number, at_ms=0)
        catalog = node.serving and replica_of(node).catalog
        if catalog and catalog.rules.guarded_expectations and catalog.index % 2:
            command = replace(command, was=(None, 0, 1)[catalog.index % 3])
        await self._write(node, command)

    async def _sing(self) -> None:
        """This judge needs no steady writes, and they would hide a log at rest."""

    def _wall_ms(self, node_id: str) -> int:
        return super()._wall_ms(node_id if self._has_wrong_clocks else "")
