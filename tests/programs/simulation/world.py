"""One run of a seed, from the start to the verdict.

found - clients and nemesis - heal - converge - check
"""

import asyncio
import time
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any

from cluster.config import ClusterConfig
from cluster.members import is_reader
from cluster.status import Glance
from tests.programs.simulation.clients import (
    Caller,
    MakeMachine,
    MakeWorkload,
    Workload,
)
from tests.programs.simulation.judge import Judge
from tests.programs.simulation.majorities import LostMajority
from tests.programs.simulation.nemesis import Nemesis
from tests.programs.simulation.profiles import FAST_DISK, Conditions, Majority
from tests.programs.simulation.readers import READER_IDS, stop_a_feeder
from tests.programs.simulation.restored import restore_one
from tests.programs.simulation.timeline import Timeline
from tests.programs.simulation.upgrades import finalize, old_version_returns
from tests.programs.simulation.verdict import check_end, converge
from tests.programs.simulation.versions import FIRST, NEW
from tests.programs.simulation.watched_machine import WatchedMachine
from tests.support.simulation.files import SimFiles
from tests.support.simulation.host import Host, MakeReplica
from tests.support.simulation.links import PORT
from tests.support.simulation.loop import SimLoop, SimStuck
from tests.support.simulation.network import SimNetwork
from tests.support.simulation.node import SimNode, with_peers

OBSERVE_EVERY_S = 0.005
AGE_EVERY_S = 0.1
TIMELINE_LINES = 120


@dataclass(frozen=True, slots=True)
class Result:
    """What a run found, small enough to travel between processes."""

    seed: int
    profile: str
    nodes: int
    violation: str | None
    digest: str
    counts: dict[str, int]
    simulated_s: float
    # Of processor time.
    took_s: float
    timeline: list[str] = field(default_factory=list)


class World:
    """One simulated cluster with its clients, its nemesis and its judge."""

    def __init__(
        self,
        seed: int,
        conditions: Conditions,
        make_replica: MakeReplica,
        make_machine: MakeMachine,
        make_workload: MakeWorkload,
        *,
        schema: int = FIRST,
        echo: Callable[[str], None] | None = None,
    ) -> None:
        """``schema`` is that of all replicas, but where there are upgrades."""
        self.seed = seed
        self.conditions = conditions
        self.schema = conditions.old_schema if conditions.upgrades else schema
        self.sim = SimLoop()
        self.judge = Judge(Timeline(self.sim.time, echo), self.sim.stop)
        self.judge.near_s = conditions.timing.near_s
        self.net = SimNetwork(self.sim, self._random("net"), conditions.weather)
        self.net.on_arrival = self._on_arrival
        self.net.on_dishonest = self._on_dishonest
        self.net.on_removal_told = self._on_removal_told
        host = Host(
            sim=self.sim,
            net=self.net,
            watcher=self.judge,
            make_replica=make_replica,
            disk_latency_s=self._disk_latency(),
            time_call_costs_s=conditions.time_call_costs_s,
        )
        self._make_machine = make_machine
        ids = tuple("abcdefg"[: conditions.nodes])
        founders = ids[: conditions.founders] or ids
        self.nodes = [
            self._node(host, name, founders if name in founders else ids)
            for name in ids
        ]
        self.readers = [
            self._node(host, name, self._some_of(founders, name))
            for name in READER_IDS[: conditions.readers]
        ]
        self._all = [*self.nodes, *self.readers]
        self._by_id = {node.node_id: node for node in self._all}
        # Of each replica. A majority that has forgotten writes gets another one.
        self.judges = dict.fromkeys(self._by_id, self.judge)
        self._make_workload = make_workload
        self.caller, self.workload = self._make_clients("clients", self.judge)
        self.nemesis = Nemesis(
            conditions, self._all, self.net, self._random("nemesis"), self.judge
        )
        self._observed_s: dict[str, float] = {}
        self._judged_s = dict.fromkeys(self._by_id, 0.0)
        # Of each node: its life, schema and glance at the last look.
        self._seen: dict[str, tuple[int, int, Glance]] = {}
        self._mistake: BaseException | None = None
        self._is_over = False
        self.sim.set_exception_handler(self._on_mistake)

    def run(self, script: Coroutine[Any, Any, None] | None = None) -> Result:
        """Run to the verdict, or to the first violation.

        A ``script`` runs in place of the random clients and faults.
        """
        began_s = time.process_time()
        story = self.sim.create_task(script or self._story())
        story.add_done_callback(self._stop)
        try:
            self.sim.run_forever()
        except SimStuck as error:
            self.judge.violated(str(error))
        if self._mistake is not None:
            raise self._mistake
        self._is_over = True
        try:
            if story.done():
                story.result()
            return self._result(time.process_time() - began_s)
        finally:
            self._close()

    async def _story(self) -> None:
        conditions = self.conditions
        random = self._random("start")
        if conditions.restored:
            restore_one(self.nodes, self._make_machine(), random, self.judge)
        for node in self._all:
            self.sim.call_later(random.uniform(0.0, 0.5), node.start)
        ends_s = conditions.seconds
        if not conditions.faults_from_the_start:
            await asyncio.sleep(0.5)
            await self._converge(self.schema)
            ends_s += self.sim.time()
        async with asyncio.TaskGroup() as group:
            group.create_task(self.caller.run(self.workload, ends_s=ends_s))
            group.create_task(self.nemesis.run(ends_s=ends_s))
            group.create_task(self.workload.live(ends_s=ends_s))
            group.create_task(self.nemesis.trouble_readers(ends_s=ends_s))
        self.nemesis.heal()
        if conditions.upgrades:
            asked = [*self.readers, *self.nodes]
            await finalize(asked, self.judge, within_s=conditions.settle_s)
        if conditions.founders:
            await self.nemesis.bring_all_in()
        await self._converge(NEW if conditions.upgrades else self.schema)
        if conditions.majority is Majority.MEETS_THE_REST:
            await self._lost_majority().meet_the_rest()
            await self._converge(self.schema)
        if conditions.upgrades:
            node = random.choice(self.nodes)
            others = [other for other in self.nodes if other is not node]
            await old_version_returns(
                node,
                others,
                self.workload,
                self.judge,
                old_schema=conditions.old_schema,
                within_s=conditions.settle_s,
            )
            await self._converge(NEW)
        if self.readers:
            await stop_a_feeder(self.caller, self.workload)
            await self._converge(self.schema)
        await self.workload.calm(self._all)
        if not self.workload.rests:
            await self._converge(self.schema, at_rest=True)
        if self.judge.violation is None:
            check_end(self._all, self.workload, self.judge)
        if self.judge.violation is None and conditions.majority is Majority.IS_ALONE:
            await self._lost_majority().go_on_alone()

    def _lost_majority(self) -> LostMajority:
        assert self.nemesis.album is not None
        return LostMajority(
            self._all,
            self.net,
            self.nemesis.album,
            self._random("majority"),
            self.judges,
            (self.caller, self.workload),
            self._make_clients,
        )

    async def _converge(self, schema: int, *, at_rest: bool | None = None) -> None:
        await converge(
            self._all,
            self.workload,
            self.judge,
            within_s=self.conditions.settle_s,
            schema=schema,
            at_rest=self.workload.rests if at_rest is None else at_rest,
            may_sync=bool(self.conditions.throttled_s) and not self.workload.rests,
        )

    def _stop(self, _: object) -> None:
        if not self._is_over:  # a violation at the very end has stopped it before
            self.sim.stop()

    # -- parts

    def _random(self, purpose: str) -> Random:
        """Streams of their own: a change in one leaves the others as they were."""
        return Random(f"{self.seed}/{purpose}")

    def _some_of(self, ids: tuple[str, ...], reader: str) -> tuple[str, ...]:
        """Draw the peers in a read replica's settings. It must learn the others."""
        random = self._random(f"peers of {reader}")
        return tuple(random.sample(ids, random.choice((1, len(ids), len(ids)))))

    def _node(self, host: Host, name: str, ids: tuple[str, ...]) -> SimNode:
        random = self._random(f"speed of {name}")
        if self.conditions.throttled_s and random.random() < self.conditions.slow_share:
            host = replace(host, sync_s=lambda: random.uniform(*self.conditions.disk_s))
        factor = random.choice(self.conditions.multipliers)
        # Only new members and read replicas have a use for announced addresses.
        announces = name in ids and (
            self.conditions.founders or self.conditions.readers
        )
        config = ClusterConfig(
            node_id=name,
            members=ids,
            advertise=f"http://{name}",
            timing=self.conditions.timing.multiplied(factor),
            schema=self.schema,
            limits=self.conditions.limits,
            address=f"{name}:{PORT}" if announces else "",
            may_be_large=lambda _command, _schema: self.conditions.has_large,
        )
        node = SimNode(
            host,
            with_peers(config, ids),
            SimFiles(),
            self._random(name),
            self._machine,
        )
        node.after_turn = self._observe
        return node

    def _machine(self, node: SimNode) -> WatchedMachine:
        schema = node.config.schema
        judge = self.judges[node.node_id]
        if node.is_reader:
            judge.on_new_reader(node.node_id)
        return WatchedMachine(self._make_machine(), node.node_id, judge, schema)

    def _make_clients(self, name: str, judge: Judge) -> tuple[Caller, Workload]:
        random = self._random(name)
        nodes = self._all if judge is self.judge else self.nodes
        caller = Caller(self.sim, nodes, self.conditions, random, judge, self.net)
        return caller, self._make_workload(caller)

    def _disk_latency(self) -> Callable[[], float]:
        random, (least_s, most_s) = self._random("disk"), self.conditions.disk_s
        if self.conditions.throttled_s:  # Only syncs are throttled.
            least_s, most_s = FAST_DISK

        def latency_s() -> float:
            slow = 10.0 if random.random() < 0.01 else 1.0
            return random.uniform(least_s, most_s) * slow

        return latency_s

    # -- observing

    def _observe(self, node: SimNode) -> None:
        now_s = self.sim.time()
        if now_s < self._observed_s.get(node.node_id, 0.0):
            return
        if node.replica is None or not node.serving:
            return
        seen = node.lives, node.replica.schema, node.replica.glance()
        if seen[2].caught_up:  # The very turn in which it catches up must be seen.
            self._observed_s[node.node_id] = now_s + OBSERVE_EVERY_S
        # The age of a read replica that gets nothing must grow, so look at it anyway.
        is_due = node.is_reader and now_s >= self._judged_s[node.node_id] + AGE_EVERY_S
        if seen == self._seen.get(node.node_id) and not is_due:
            return  # nothing that the judge looks at
        self._seen[node.node_id], self._judged_s[node.node_id] = seen, now_s
        status = node.status()
        if status is not None:
            assert isinstance(node.machine, WatchedMachine)
            judge = node.machine.judge if node.is_reader else self.judges[node.node_id]
            if node.is_reader and status.applied_index < judge.first_index:
                return  # It is empty, or has yet to learn of a restore.
            judge.on_status(node.lives, status)
            judge.on_schema(
                node.node_id,
                status.applied_index,
                node.replica.schema,
                oldest_version=min(other.config.schema for other in self.nodes),
            )

    def _on_arrival(self, source: str, target: str, frame: bytes) -> None:
        self.judge.trace(source.encode() + target.encode() + frame)
        if not is_reader(source):
            self.judge.removals.arrived(self._life_of(target), frame)

    def _on_removal_told(self, node_id: str) -> None:
        self.judge.counts["removals told"] += 1
        self.judge.removals.told(self._life_of(node_id))

    def _life_of(self, node_id: str) -> tuple[str, int]:
        return node_id, self._by_id[node_id].lives

    def _on_dishonest(self, source: str, target: str, reason: str) -> None:
        self.judge.violated(f"{target} calls a frame of {source} dishonest: {reason}")

    def _on_mistake(
        self, _: asyncio.AbstractEventLoop, context: dict[str, Any]
    ) -> None:
        """The simulation itself failed in a callback: no verdict, but an error."""
        if "handle" in context:
            self._mistake = context["exception"]
            self.sim.stop()

    # -- the end

    def _result(self, took_s: float) -> Result:
        judge = self.judge
        found = [one.violation for one in (judge, *self.judges.values())]
        violation = next((text for text in found if text is not None), None)
        lines = judge.timeline.last(TIMELINE_LINES) if violation else []
        return Result(
            seed=self.seed,
            profile=self.conditions.profile,
            nodes=self.conditions.nodes,
            violation=violation,
            digest=judge.digest(),
            counts={**judge.counts, "frames": self.net.frames},
            simulated_s=self.sim.time(),
            took_s=took_s,
            timeline=lines,
        )

    def _close(self) -> None:
        """Bury all nodes and tasks, so that nothing of this run is seen in the next."""
        for node in self._all:
            node.kill("the run is over")
        tasks = asyncio.all_tasks(self.sim)
        for task in tasks:
            task.cancel()
        self.sim.run_until_complete(_ended(tasks))
        self.sim.close()


async def _ended(tasks: set[asyncio.Task[Any]]) -> None:
    await asyncio.gather(*tasks, return_exceptions=True)
