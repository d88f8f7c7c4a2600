"""The workload of locks and elections, which `lock_judge` judges.

Contenders take turns; some of them crash, and some requests arrive late, or twice.
Instances fail, are drained, expire and register again. An administrator breaks locks,
and restores the whole cluster from an older backup while holders still count.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from functools import partial
from itertools import count, cycle

from registry.coordination.locks.requests import Contender, Locks
from registry.errors import LockHeld, LockNotHeld
from registry.model import ServiceId, ServiceName, Status
from registry.replication.proposals import Proposable
from registry.state.catalog.commands import (
    AnyCommand,
    Deregister,
    Drain,
    Register,
    SetStatus,
    Undrain,
)
from registry.state.catalog.outcomes import Code
from registry.state.keys.commands import Operation, Transact, Verb
from registry.state.keys.snapshot import without_keys
from registry.wire.locks import Lock
from tests.programs.simulation.clients import Ask, Caller
from tests.programs.simulation.duty_replica import DutyReplica
from tests.programs.simulation.lease_calm import replica_of
from tests.programs.simulation.lease_clients import GIVES_UP_S, T0_MS, LeaseWorkload
from tests.programs.simulation.lock_judge import LockJudge
from tests.programs.simulation.lock_replica import (
    TTLS_S,
    Backup,
    ExpiryLog,
    LockReplica,
    SimLocksCatalog,
)
from tests.programs.simulation.told_judge import ToldJudge
from tests.programs.simulation.upgrades import is_finalized
from tests.programs.simulation.versions import NEW
from tests.programs.simulation.watch_truth import WatchTruth
from tests.support.oracles import lock_invariants
from tests.support.simulation.node import SimNode

SERVICE, HOST = ServiceName("db"), "10.0.0.1"
ELECTION = f"leader:{SERVICE}"
LOCKS = ("nightly", "hourly", ELECTION)
INSTANCES = {ServiceId(f"db-{port}"): port for port in (1, 2, 3)}
OTHER_PORT = 9
INSTANCE_TTL_S = 3.0
# The share of requests that are repeated, and of turns that end in a crash.
REPEATED, CRASHES = 0.15, 0.1
# So late the copy of a request may arrive.
LATE_S = 4.0
POLL_S = 0.2
# In a healed cluster, a late copy may still take a lock and never renew it.
GRANTED_WITHIN_S = LATE_S + 2 * TTLS_S[-1] + GIVES_UP_S
LEAD_ENDS_WITHIN_S = 3.0


class LockWorkload(LeaseWorkload):
    """It has the duties of the leases workload, but instances of its own."""

    def __init__(self, caller: Caller) -> None:
        super().__init__(caller, make_judge=ExpiryLog, count=0, also_watched=("none",))
        assert isinstance(self.lease_judge, ExpiryLog)
        self._expiries = self.lease_judge.expiries
        self._judge, self._counts = LockJudge(), caller.judge.counts
        self._numbers = count()
        self._backups = [Backup.from_before_locks()]
        # No heartbeat of an instance is sent until then.
        self._silent_until_s = dict.fromkeys(INSTANCES, 0.0)

    @property
    def kinds(self) -> Mapping[Ask, float]:
        """See Workload."""
        return {
            self._break: 1.2,
            self._trouble: 2.0,
            self._repeat_expiry: 4.0,
            self._back_up: 1.0,
            self._look: 0.5,
        }

    async def live(self, *, ends_s: float) -> None:
        """See Workload."""
        for service_id in INSTANCES:
            self._go_on(self._be_listed(service_id))
        async with asyncio.TaskGroup() as group:
            for lock in LOCKS[:2] * 2:
                group.create_task(self._contend(lock, "", ends_s))
            for service_id in INSTANCES:
                group.create_task(self._contend(ELECTION, service_id, ends_s))
            left_s = ends_s - self.caller.now_s()
            restores = self._random.choice((0, 1, 1, 2))
            for number in range(restores):
                await asyncio.sleep(self._random.uniform(0.2, 0.9) * left_s / restores)
                # No backup knows this grant, and nearly all of its TTL is left.
                lock = f"late-{number}"
                await self._take(self._contender(lock), TTLS_S[-1], "")
                self._restore()
                group.create_task(self._contend(lock, "", ends_s))

    async def calm(self, nodes: list[SimNode]) -> None:
        """Each lock is granted. The lead ends with a drain, and another one gets it."""
        self._is_calm.set()
        self._judge_answers()
        overdue, first, second = "", *list(INSTANCES)[:2]
        try:
            async with asyncio.timeout(GRANTED_WITHIN_S) as timeout:
                for lock in LOCKS:
                    overdue = f"no waiter gets {lock}"
                    holder = await self._wait_for(lock, first * (lock == ELECTION))
                overdue = "a drained instance still leads"
                timeout.reschedule(self.caller.now_s() + LEAD_ENDS_WITHIN_S)
                await self._write(nodes[0], _drain(first, 0.0))
                while await self._renew(holder) is not False:
                    await asyncio.sleep(POLL_S)
                overdue = "no other instance leads after a release"
                timeout.reschedule(self.caller.now_s() + GRANTED_WITHIN_S)
                await self._release(holder)
                await self._release(await self._wait_for(ELECTION, second))
                overdue = "locks or delays remain without a holder"
                timeout.reschedule(self.caller.now_s() + GRANTED_WITHIN_S)
                while any(map(_has_locks, nodes)):
                    await asyncio.sleep(POLL_S)
        except TimeoutError:
            self.caller.judge.violated(f"OVERDUE: {overdue}")
        for task in self._background:
            task.cancel()

    def check_end(self, nodes: list[SimNode]) -> None:
        """See Workload."""
        self._judge_answers()
        for node in nodes:
            self._demand_sound(replica_of(node))

    def _judge_answers(self) -> None:
        for violation in self._judge.violations():
            self.caller.judge.violated(violation)

    def _demand_sound(self, replica: DutyReplica) -> None:
        super()._demand_sound(replica)
        assert isinstance(replica.machine, SimLocksCatalog)
        lock_invariants.check(replica.machine)

    # -- contenders

    async def _contend(self, lock: str, service_id: str, ends_s: float) -> None:
        """Each turn has an id of its own, as in the library."""
        random, now_s = self._random, self.caller.now_s
        while now_s() < ends_s:
            me, ttl_s = self._contender(lock), random.choice(TTLS_S)
            while now_s() < ends_s and not await self._take(me, ttl_s, service_id):
                await asyncio.sleep(random.uniform(0.1, 2 * POLL_S))
            self._counts["locks:turns"] += 1
            if random.random() < REPEATED:  # It asks again, and is then cut off.
                await asyncio.sleep(ttl_s / 2)
                await self._take(me, ttl_s, service_id)
                continue
            # Some renew at the last moment, so that renewals and expiries cross.
            gap_s = ttl_s * random.choice((0.25, 0.25, 0.25, 1.0))
            for _ in range(random.choice((0, 0, 1, 1, 3))):
                await asyncio.sleep(gap_s * random.uniform(0.9, 1.05))
                if now_s() >= ends_s or await self._renew(me) is False:
                    break
            if random.random() > CRASHES:
                await self._release(me)
            await asyncio.sleep(random.uniform(0.0, 1.0))
            if random.random() < 0.5:  # By now, the next holder may have the lock.
                await self._release(me)

    async def _wait_for(self, lock: str, service_id: str) -> Contender:
        me = self._contender(lock)
        while not await self._take(me, TTLS_S[-1], service_id):
            await asyncio.sleep(POLL_S)
        return me

    def _contender(self, lock: str) -> Contender:
        return Contender(lock, f"turn-{next(self._numbers)}")

    async def _take(self, me: Contender, ttl_s: float, service_id: str) -> bool | None:
        def take(locks: Locks, deadline_s: float) -> Awaitable[Lock]:
            return locks.take(
                me,
                ttl_s=ttl_s,
                holder=me.id,
                service_id=service_id,
                deadline_s=deadline_s,
            )

        return await self._send(me, take)

    async def _renew(self, me: Contender) -> bool | None:
        return await self._send(me, lambda locks, until_s: locks.renew(me, until_s))

    async def _release(self, me: Contender) -> None:
        self._judge.releases(me, self.caller.now_s())
        await self._send(me, lambda locks, until_s: locks.release(me, until_s))

    async def _send(
        self, me: Contender, request: Callable[[Locks, float], Awaitable[Lock | None]]
    ) -> bool | None:
        """Return False if the lock is not held by ``me``, and None if not known."""
        now_s = self.caller.now_s
        sent_s = now_s()

        async def ask(locks: Locks, deadline_s: float) -> Lock | LockHeld | bool:
            try:
                return await request(locks, deadline_s) or True
            except LockHeld as refusal:
                return refusal
            except LockNotHeld:
                return False

        async def arrive(after_s: float) -> bool | None:
            await asyncio.sleep(after_s)
            match answer := await self._ask_locks(self.caller.some_node(), ask):
                case Lock(fence=int(fence), ttl_seconds=float(ttl_s)):
                    self._judge.acknowledged(me, fence, ttl_s, sent_s, now_s())
                case LockHeld():
                    self._judge.seen(me.lock, answer.fence, sent_s, now_s())
                    return False
            return None if answer is None else bool(answer)

        if not self._is_calm.is_set() and self._random.random() < REPEATED:
            self._go_on(arrive(self._random.uniform(0.0, LATE_S)))
            if self._random.random() < 0.5:  # The late copy is the only one.
                return None
        return await arrive(0.0)

    async def _ask_locks[T](
        self, node: SimNode, ask: Callable[[Locks, float], Awaitable[T]]
    ) -> T | None:
        def inside(replica: DutyReplica, deadline_s: float) -> Awaitable[T]:
            assert isinstance(replica, LockReplica)
            return ask(replica.locks, deadline_s)

        return await self._ask(node, inside)

    # -- instances

    async def _be_listed(self, service_id: ServiceId) -> None:
        """Send heartbeats, and register again when the instance is gone or ill."""

        async def beat(replica: DutyReplica, deadline_s: float) -> bool:
            code = await replica.heartbeat(service_id, deadline_s=deadline_s)
            if code is Code.UNKNOWN_SERVICE_ID:
                return False
            instance = replica.catalog.instance(service_id)
            if instance is None or instance.registration.port == OTHER_PORT:
                return False
            return instance.status is not Status.UNHEALTHY

        while True:
            await asyncio.sleep(self._silent_until_s[service_id] - self.caller.now_s())
            if await self._ask(self.caller.some_node(), beat) is False:
                await self.deregister(service_id)
                await self.register(_register(service_id))
            await asyncio.sleep(INSTANCE_TTL_S / 4)

    async def _trouble(self, node: SimNode) -> None:
        service_id = self._random.choice(list(INSTANCES))
        known = (
            replica_of(node).catalog.registration(service_id) if node.serving else None
        )
        if known is None:
            return
        if self._random.random() < 0.2:
            self._silent_until_s[service_id] = self.caller.now_s() + 2 * INSTANCE_TTL_S
            return
        if self._random.random() < 0.15:  # Another machine registers the same id.
            await self._write(node, _register(service_id, OTHER_PORT))
            return
        troubles: tuple[AnyCommand, ...] = (
            _drain(service_id, 1.0),
            Undrain(keys=_drain(service_id, 0.0).keys, cause="undrained", at_ms=0),
            _register(service_id),
            Deregister(service_id=service_id, at_ms=0),
            SetStatus(
                service_id=service_id,
                generation=known.generation,
                status=Status.UNHEALTHY,
                cause="ill",
                at_ms=0,
            ),
        )
        await self._write(node, self._random.choice(troubles))

    # -- the administrator

    async def _break(self, node: SimNode) -> None:
        async def ask(locks: Locks, deadline_s: float) -> bool:
            await locks.break_lock(lock, fence, deadline_s)
            return True

        fence = self._judge.newest_fence(lock := self._random.choice(LOCKS))
        if await self._ask_locks(node, ask):
            self._judge.broken(lock, fence)
            self._counts["locks:breaks"] += 1
            # This is the worst moment for the end of an earlier delay to arrive.
            if late := [c for c in self._expiries.values() if lock in c.delays]:
                await self._ask(node, partial(_propose, late[-1]))

    async def _repeat_expiry(self, node: SimNode) -> None:
        """A leader's command may reach the log long after its deadline."""
        if self._expiries:
            command = self._random.choice(list(self._expiries.values()))
            self._counts["locks:late expiries"] += 1
            await self._ask(node, partial(_propose, command))

    async def _back_up(self, node: SimNode) -> None:
        async def save(replica: DutyReplica, deadline_s: float) -> list[bytes]:
            key = Transact(operations=(Operation(Verb.SET, "secret"),))
            await _propose(key, replica, deadline_s)
            return list(replica.machine.snapshot())

        if chunks := await self._ask(node, save):
            without = list(without_keys(chunks))
            self._backups += [Backup("whole", chunks), Backup("no keys", without)]
            del self._backups[1:-2]

    def _restore(self) -> None:
        """The clock of the restoring machine is right."""
        caller, judge = self.caller, self.caller.judge
        backup = caller.random.choice(self._backups)
        self._counts[f"locks:restores:{backup.kind}"] += 1
        wall_ms = T0_MS + int(caller.now_s() * 1000)
        machine = SimLocksCatalog(self.lease_judge)
        backup.restore(caller.members, machine, wall_ms, self._random, judge)
        self._expiries.clear()
        self._judge.restored()
        self.scene = replace(self.scene, truth=WatchTruth(judge), told=ToldJudge(judge))
        for node in caller.members:
            delay_s = self._random.uniform(0.0, 0.3)
            asyncio.get_running_loop().call_later(delay_s, node.start)
        for node in caller.readers:
            # It would load the new cluster's state, but report to the former scene.
            if node.up and not (node.replica and node.replica.applied_index):
                node.kill("it has no state yet")
                node.start()
        self._go_on(self._finalize())

    async def _finalize(self) -> None:
        nodes = cycle(self.caller.nodes)
        while self.caller.judge.newest_schema < NEW:
            await is_finalized(next(nodes))
            await asyncio.sleep(POLL_S)


async def _propose(command: Proposable, replica: DutyReplica, until_s: float) -> None:
    await replica.proposals.propose(command, deadline_s=until_s)


def _register(service_id: ServiceId, port: int = 0) -> Register:
    return Register(
        service_id=service_id,
        name=SERVICE,
        host=HOST,
        port=port or INSTANCES[service_id],
        ttl_seconds=INSTANCE_TTL_S,
        at_ms=0,
    )


def _drain(service_id: ServiceId, limit_s: float) -> Drain:
    keys = ((SERVICE, HOST, INSTANCES[service_id]),)
    return Drain(keys=keys, reason="repair", at_ms=0, limit_seconds=limit_s)


def _has_locks(node: SimNode) -> bool:
    store = replica_of(node).context.locks.store
    return bool(store.sessions or store.delays)
