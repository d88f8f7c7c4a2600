"""A simulated replica with all that a registry's replica does by itself.

It has the real parts, put together as in `registry/node/node.py`. Only the log, the way
to the services and the wall clock are simulated.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import cache
from random import Random

from bench.fakes.context import replica_context
from cluster.config import ClusterConfig
from cluster.ports import Surroundings
from cluster.readers.reader import Reader
from cluster.replica import Replica
from cluster.state_machine import Applied, StateMachine, Withdrawn
from registry.discovery.reads import Discovery
from registry.discovery.registration.registrar import (
    CheckRules,
    Registrar,
    RegistrationDefaults,
)
from registry.discovery.watch import Watch
from registry.errors import NotReplicated, UnknownServiceId
from registry.health.guarded_prober import GuardedProber
from registry.health.leases.batch_delay import BUSY_PROOFS, SHORT_WAIT_S, Pace, Sender
from registry.health.leases.check_plan import CheckSettings
from registry.model import CheckFinding, ServiceId
from registry.node.leader_duties import Duties
from registry.ports import Prober, ProbeResult, ProbeTarget
from registry.protocols.native.stream.catch_up import Feed
from registry.replication.consensus import ReplicaConsensus
from registry.state.catalog.outcomes import Code
from registry.state.catalog.views import Catalog
from tests.programs.simulation.judge import Judge
from tests.programs.simulation.lease_judge import LeaseJudge
from tests.programs.simulation.lease_machine import SimLeaseCatalog
from tests.programs.simulation.services import PASSING, Mood, SimService
from tests.programs.simulation.told_judge import ToldJudge
from tests.programs.simulation.watch_truth import TruthEar, WatchTruth
from tests.programs.simulation.watched_machine import inner_of
from tests.support.simulation.network import SimNetwork
from tests.support.simulation.node import is_of_reader

SETTINGS = CheckSettings(
    interval_s=2.0, timeout_s=0.5, failures=2, successes=1, deregister_after_s=15.0
)
PROBE_TAKES_S = (0.001, 0.02)
# A client that reads the answer so much later finds that the time is over.
LATE_S = 0.05


class SignedConsensus(ReplicaConsensus):
    """The real one; each proposal is told apart, and its answer is judged."""

    def __init__(
        self,
        replica: Replica,
        loop: asyncio.AbstractEventLoop,
        node_id: str,
        judge: Judge,
        lease_judge: LeaseJudge,
    ) -> None:
        super().__init__(replica, loop, dict)
        self._node_id = node_id
        self._judge = judge
        self._lease_judge = lease_judge

    async def propose(
        self, command: bytes, *, deadline_s: float, schema: int = 1
    ) -> Applied[bytes]:
        """Propose; what is answered must be true."""
        signed = self._signed(command)
        try:
            applied = await super().propose(
                signed, deadline_s=deadline_s, schema=schema
            )
        except NotReplicated as error:
            self._judge.on_refused(signed, type(error).__name__)
            raise
        self._judge.on_written(self._replica.status(), applied.index)
        self._judge.on_acknowledged(self._node_id, signed, applied)
        return applied

    async def propose_all(
        self,
        commands: Sequence[bytes],
        withdrawn: Withdrawn,
        *,
        deadline_s: float,
        schema: int = 1,
    ) -> Applied[list[bytes]]:
        """Sign each command. The workload ``catalog`` judges the answers to groups."""
        signed = [self._signed(command) for command in commands]
        return await super().propose_all(
            signed, withdrawn, deadline_s=deadline_s, schema=schema
        )

    def _signed(self, command: bytes) -> bytes:
        status = self._replica.status()
        return self._lease_judge.sign(
            self._node_id, status.term, command, is_alone=len(status.voters) == 1
        )


class SimClock:
    """One host's clocks: the monotonic one of its loop, and a wall clock that lies."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, wall_ms: Callable[[], int]
    ) -> None:
        self._loop = loop
        self._wall_ms = wall_ms

    def now_s(self) -> float:
        """Monotonic seconds."""
        return self._loop.time()

    def wall_ms(self) -> int:
        """The wall clock, as the operators set it."""
        return self._wall_ms()


class SimProber:
    """One replica's way to the services."""

    def __init__(
        self,
        node_id: str,
        net: SimNetwork,
        random: Random,
        lease_judge: LeaseJudge,
        leads_term: Callable[[], int | None],
        catalog: Catalog,
    ) -> None:
        self._node_id = node_id
        self._net = net
        self._random = random
        self._lease_judge = lease_judge
        self._leads_term = leads_term

    async def probe(self, target: ProbeTarget) -> ProbeResult:
        """See ``Prober``."""
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        service = self._lease_judge.at(target.host, target.port)
        result = await self._ask(target, service)
        if loop.time() - began_s > target.timeout_s + LATE_S:
            return ProbeResult(passed=False, cause="timed out")
        if self._net.is_blind(self._node_id):
            return ProbeResult(passed=False, cause="unreachable", is_unreachable=True)
        self._lease_judge.probed(
            service.traits.key, passed=result.passed, leads_term=self._leads_term()
        )
        return result

    async def _ask(self, target: ProbeTarget, service: SimService) -> ProbeResult:
        await asyncio.sleep(self._random.uniform(*PROBE_TAKES_S))
        mood = service.mood
        blind = self._net.is_blind(self._node_id)
        if blind or mood is Mood.DOWN:
            if self._random.random() < 0.7:
                return ProbeResult(
                    passed=False, cause="connect refused", is_unreachable=True
                )
            mood = Mood.STUCK
        if mood is Mood.STUCK:
            await asyncio.sleep(target.timeout_s - PROBE_TAKES_S[1])
            return ProbeResult(passed=False, cause="timed out")
        if mood in PASSING and not service.traits.fails_every_probe:
            return ProbeResult(passed=True, cause="200")
        return ProbeResult(passed=False, cause="503")


class Counting:
    """Hears what duties and proposals come to (DutyObserver and ProposalObserver)."""

    def __init__(self, judge: Judge, node_id: str) -> None:
        self._judge = judge
        self._node_id = node_id

    def observe_proposal(self, result: str, latency_s: float, count: int = 1) -> None:
        """The judge hears of it otherwise."""

    def observe_check(self, *, kind: str, passed: bool, latency_s: float) -> None:
        """Count."""
        self._judge.counts["probes passed" if passed else "probes failed"] += 1

    def observe_evictions(self, cause: str, count: int) -> None:
        """Count."""
        self._judge.counts[f"evictions:{cause}"] += count

    def observe_task_failure(self, task: str) -> None:
        """Count."""
        self._judge.counts[f"task failures:{task}"] += 1

    def observe_hold(self) -> None:
        """Count, and note the time."""
        self._judge.counts["holds"] += 1
        self._judge.say(f"{self._node_id} holds evictions back")

    def observe_opinion(self, result: str) -> None:
        """Count."""
        self._judge.counts[f"opinions:{result}"] += 1

    def observe_revivals(self, count: int) -> None:
        """Count."""
        self._judge.counts["revivals observed"] += count


@dataclass(frozen=True, slots=True)
class Scene:
    """What the replicas of one run have around them, beside the cluster's ports."""

    judge: Judge
    lease_judge: LeaseJudge
    net: SimNetwork
    # By replica.
    wall_ms: Callable[[str], int]
    truth: WatchTruth
    told: ToldJudge
    make_prober: Callable[..., Prober] = SimProber
    # Further background tasks of each replica.
    tasks: tuple[Callable[[DutyReplica], Awaitable[None]], ...] = ()


def kind_of(config: ClusterConfig, *parts: type) -> type:
    """Return the class of a member or of a read replica, with ``parts`` mixed in."""
    return _mixed(*parts, Reader if is_of_reader(config) else Replica)


@cache
def _mixed(*bases: type) -> type:
    return type(bases[0].__name__, bases, {})


class DutyReplica:
    """The duties of one life of a simulated node. ``kind_of`` adds the replica."""

    def __init__(
        self,
        config: ClusterConfig,
        machine: StateMachine,
        surroundings: Surroundings,
        *,
        scene: Scene,
        make_duties: Callable[..., Duties],
    ) -> None:
        super().__init__(config, machine, surroundings)
        loop = asyncio.get_running_loop()
        catalog = inner_of(machine, SimLeaseCatalog)
        node_id, random = config.node_id, Random(surroundings.random.getrandbits(64))
        consensus = SignedConsensus(self, loop, node_id, scene.judge, scene.lease_judge)
        clock = SimClock(loop, lambda: scene.wall_ms(node_id))
        observer = Counting(scene.judge, node_id)
        self.context = replica_context(
            catalog, consensus, clock, observer, random=random.random
        )
        self.consensus = consensus
        self.proposals = self.context.proposals
        self.machine = catalog
        self.catalog = catalog.catalog
        prober = scene.make_prober(
            node_id,
            scene.net,
            random,
            scene.lease_judge,
            self._leads_term,
            self.catalog,
        )
        guarded = GuardedProber(prober, self.context.clock)
        self.duties = make_duties(self.context, guarded, SETTINGS)
        self._registrar = Registrar(
            self.context,
            renewer=self.duties.heartbeats,
            new_id=str,
            settings=RegistrationDefaults(ttl_seconds=0.0),
            checks=CheckRules({}, str),
        )
        self._scene = scene
        events = scene.told.event_logger(catalog, self.context, random)
        self.add_duty("catalog events", events.run)
        catalog.listen(TruthEar(scene.truth, catalog.catalog))
        self.watch = Watch(catalog, consensus, clock)
        self.discovery = Discovery(consensus=consensus, machine=catalog)
        self.feed = Feed(self.context, self.watch, self.discovery)
        self.duties.add_to(self.add_duty)
        self._fatal = surroundings.fatal
        self._further = scene.tasks
        self._beside: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Begin with what goes on beside the log, too; its end is the replica's."""
        self._beside = asyncio.get_running_loop().create_task(self._run_beside())
        await super().start()

    async def stop(self) -> None:
        """End both, and the streams before."""
        self.duties.heartbeats.stop_waiting()
        self.feed.stop()
        self.watch.close()
        await super().stop()
        if self._beside is not None:
            self._beside.cancel()

    async def _run_beside(self) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                for task in self._further:
                    group.create_task(task(self))
                await self.duties.run()
        except Exception as error:
            self._fatal(f"what goes on beside the log failed: {error!r}")
        self._fatal("what goes on beside the log ended")

    @property
    def is_leading(self) -> bool:
        """True while it runs the leader's duties."""
        return isinstance(self, Replica) and self.leadership.is_leading

    def _leads_term(self) -> int | None:
        return self.status().term if self.is_leading else None

    async def heartbeat(self, service_id: ServiceId, *, deadline_s: float) -> Code:
        """Take one heartbeat, as the registrar does; return the item's code."""
        heartbeats, sender = self.duties.heartbeats, self._sender(service_id)
        wait_s = heartbeats.wait_s(service_id, sender, deadline_s)
        if wait_s > SHORT_WAIT_S:
            self._scene.lease_judge.held(service_id, wait_s)
        renewal = heartbeats.renew(
            service_id, deadline_s=deadline_s, wait_s=wait_s, sender=sender
        )
        await asyncio.wait((renewal,))
        sender.answered(self.context.clock.now_s())
        _, codes = renewal.result()
        return codes[service_id]

    async def report(
        self, service_id: ServiceId, finding: CheckFinding, *, deadline_s: float
    ) -> Code:
        """Take the report of a check with the real registrar; return its code."""
        sender = self._sender(f"{service_id} {finding.check_id}")
        try:
            await self._registrar.report_check(
                service_id, finding, deadline_s=deadline_s, sender=sender
            )
        except UnknownServiceId:
            return Code.UNKNOWN_SERVICE_ID
        finally:
            self._scene.judge.counts["reports held"] += sender.waited_s > 0
        return Code.OK

    def _sender(self, address: str) -> Sender:
        """Return a client of a busy replica. The other clients are not simulated."""
        now_s = self.context.clock.now_s()
        for _ in range(BUSY_PROOFS):
            other = Sender("the others", Pace())
            self.duties.heartbeats.wait_s(ServiceId(""), other, now_s)
            other.answered(now_s)
        return Sender(address, Pace())
