"""Clients of the simulated cluster: each calls a random replica, call after call.

This is what all workloads share: how a call is made, given up and judged. What the
clients ask, and what must be true of the state at the end, is the workload's
(``list_clients``, ``catalog_clients``).
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from math import inf
from random import Random
from typing import Protocol

from cluster.errors import ClusterError, Refused
from cluster.state_machine import LEFT_OUT, Applied
from tests.programs.simulation.judge import Judge
from tests.programs.simulation.profiles import Conditions
from tests.programs.simulation.versions import NEW, marked
from tests.programs.simulation.watched_machine import Comparable
from tests.support.oracles.status_codes import codes_fit
from tests.support.simulation.host import NodeDown, ReplicaPort
from tests.support.simulation.loop import SimLoop
from tests.support.simulation.network import SimNetwork
from tests.support.simulation.node import SimNode

Ask = Callable[[SimNode], Awaitable[object]]

# A client hangs up so long after its deadline (the node may be paused).
GIVES_UP_AFTER_S = 1.5
# When the clients of a group disconnect; most never do.
LEAVES_AFTER_S = (0.0, 0.002, 0.05, *[inf] * 9)


@dataclass(frozen=True, slots=True)
class Answered:
    """One proposal's fate; ``applied`` is None when that is unknown."""

    command: bytes
    applied: Applied | None
    began_s: float
    returned_s: float | None


class Workload(Protocol):
    """What clients ask of a state machine, and what must hold at the end."""

    @property
    def kinds(self) -> Mapping[Ask, float]:
        """Every kind of call, with its weight."""

    @property
    def rests(self) -> bool:
        """Whether nothing is written when no client calls; else once it was calm."""

    async def probe(self, node: SimNode) -> bool:
        """Write once through ``node``; whether it was acknowledged."""

    async def live(self, *, ends_s: float) -> None:
        """Let go on what goes on beside the calls of the clients."""

    async def calm(self, nodes: list[SimNode]) -> None:
        """Once all is healed: check what can be judged in calm weather alone."""

    def check_end(self, nodes: list[SimNode]) -> None:
        """Compare final states with what clients were told; tell the judge."""


MakeMachine = Callable[[], Comparable]
MakeWorkload = Callable[["Caller"], Workload]


class Caller:
    """How clients call, whatever they ask."""

    def __init__(
        self,
        sim: SimLoop,
        nodes: list[SimNode],
        conditions: Conditions,
        random: Random,
        judge: Judge,
        net: SimNetwork,
    ) -> None:
        self.random = random
        self.judge = judge
        self.net = net
        self.nodes = nodes
        self.members = [node for node in nodes if not node.is_reader]
        self.readers = [node for node in nodes if node.is_reader]
        # True while no call may fail by a short deadline.
        self.is_patient = False
        self._sim = sim
        self.conditions = conditions

    def now_s(self) -> float:
        """Return the time by which the history is written."""
        return self._sim.time()

    async def run(self, workload: Workload, *, ends_s: float) -> None:
        """Let all clients call until ``ends_s``, and wait for their last answers."""
        async with asyncio.TaskGroup() as group:
            for _ in range(self.conditions.clients):
                group.create_task(self._client(workload, ends_s))

    async def _client(self, workload: Workload, ends_s: float) -> None:
        kinds = [*workload.kinds, self._session]
        weights = [*workload.kinds.values(), 1.0]
        gap_s = self.conditions.client_gap_s
        while True:
            await asyncio.sleep(self.random.expovariate(1 / gap_s))
            if self._sim.time() >= ends_s:
                return
            await self.random.choices(kinds, weights)[0](self.some_node())

    def some_node(self) -> SimNode:
        """Choose as clients behind a load balancer do: mostly one that serves."""
        serving = [node for node in self.nodes if node.serving]
        if serving and self.random.random() < 0.9:
            return self.random.choice(serving)
        return self.random.choice(self.nodes)

    # -- calls

    async def propose(self, node: SimNode, command: bytes) -> Answered | None:
        """Propose; None if the command is certainly not in the log."""
        if not node.serving:  # the connection is refused: nothing was asked
            self.judge.counts["not there"] += 1
            return None
        began_s, wait_s = self._sim.time(), self._wait_s()

        async def ask(replica: ReplicaPort) -> Applied:
            sent = self._as_new(command) if replica.schema >= NEW else command
            applied = await replica.propose(sent, deadline_s=node.now_s() + wait_s)
            self.judge.on_written(replica.status(), applied.index)
            return applied

        answer = await self._answer_of_member(node, ask, wait_s)
        if isinstance(answer, Applied):
            self.judge.on_acknowledged(node.node_id, command, answer)
            return Answered(command, answer, began_s, self._sim.time())
        if isinstance(answer, Refused):
            self.judge.on_refused(command, type(answer).__name__)
            return None
        self.judge.counts[f"unknown:{type(answer).__name__}"] += 1
        return Answered(command, None, began_s, None)

    async def propose_all(
        self, node: SimNode, commands: list[bytes]
    ) -> list[Answered | None]:
        """Propose a group. Some of its clients leave before or while it waits."""
        if not node.serving:
            self.judge.counts["not there"] += 1
            return [None] * len(commands)
        began_s, wait_s = self._sim.time(), self._wait_s()
        leaves_s = [began_s + self.random.choice(LEAVES_AFTER_S) for _ in commands]

        def withdrawn() -> list[int]:
            return [n for n, at_s in enumerate(leaves_s) if at_s <= self._sim.time()]

        async def ask(replica: ReplicaPort) -> Applied:
            deadline_s = node.now_s() + wait_s
            return await replica.propose_all(commands, withdrawn, deadline_s=deadline_s)

        for place in withdrawn():  # Whatever the answer, these must not be in the log.
            self.judge.on_refused(commands[place], "left at once")
        answer = await self._answer_of_member(node, ask, wait_s)
        if isinstance(answer, Refused):
            for command in commands:
                self.judge.on_refused(command, type(answer).__name__)
            return [None] * len(commands)
        if not isinstance(answer, Applied):
            self.judge.counts[f"unknown:{type(answer).__name__}"] += 1
            return [Answered(command, None, began_s, None) for command in commands]
        fates: list[Answered | None] = []
        position, left = answer.position, withdrawn()
        for place, outcome in enumerate(answer.outcome):
            command = commands[place]
            if outcome == LEFT_OUT:
                if place not in left:
                    self.judge.violated(f"left out, though its client waits: {command}")
                self.judge.on_refused(command, "withdrawn")
                fates.append(None)
                continue
            applied = Applied(position, outcome)
            self.judge.on_acknowledged(node.node_id, command, applied)
            fates.append(Answered(command, applied, began_s, self._sim.time()))
            position += 1
        return fates

    def _as_new(self, command: bytes) -> bytes:
        """Every other command is one that only the new version understands."""
        if self.random.random() < 0.5:
            return command
        self.judge.counts["commands of the new version"] += 1
        return marked(command)

    async def read[T](
        self, node: SimNode, look: Callable[[], T]
    ) -> tuple[T, float, float] | None:
        """Read behind a barrier: what ``look`` saw, the times of call and answer."""
        began_s, wait_s = self._sim.time(), self._wait_s()

        async def ask(replica: ReplicaPort) -> tuple[T]:
            self.judge.counts["barriers asked"] += 1
            is_in_log = self.judge.counts["barriers asked"] % 3 == 0
            barrier = replica.barrier if is_in_log else replica.read_barrier
            index = await barrier(deadline_s=node.now_s() + wait_s)
            self.judge.on_read(replica.status(), index)
            return (look(),)

        seen = await self._answer_of_member(node, ask, wait_s)
        if isinstance(seen, Exception):
            return None
        self.judge.counts["barrier reads"] += 1
        self.judge.trace(f"barrier {seen}".encode())
        return seen[0], began_s, self._sim.time()

    async def _session(self, node: SimNode) -> None:
        """Ask for at least what any client has seen (I7)."""
        wait_s, index = self._wait_s(), self.judge.highest_acknowledged

        async def ask(replica: ReplicaPort) -> bool:
            there = await replica.wait_applied(index, deadline_s=node.now_s() + wait_s)
            if there and replica.applied_index < index:
                self.judge.violated(f"{node.node_id} says that {index} is applied")
            return there

        if await self._answer(node, ask, wait_s) is True:
            self.judge.counts["session reads"] += 1

    async def _answer_of_member[T](
        self, node: SimNode, ask: Callable[[ReplicaPort], Awaitable[T]], wait_s: float
    ) -> T | Exception:
        """Ask for what only a member can answer."""
        removals, life = self.judge.removals, (node.node_id, node.lives)
        view = node.status()
        if view is not None and not codes_fit(view):
            self.judge.violated(f"a sentence has the wrong code in {view}")
        removals.check_status(life, view)
        notice = removals.notice(life)
        answer = await self._answer(node, ask, wait_s)
        removals.check_answer(life, notice, answer)
        return answer

    async def _answer[T](
        self, node: SimNode, ask: Callable[[ReplicaPort], Awaitable[T]], wait_s: float
    ) -> T | Exception:
        try:
            async with asyncio.timeout(wait_s + GIVES_UP_AFTER_S):
                return await node.call(ask)
        except (ClusterError, NodeDown, TimeoutError) as error:
            return error

    def _wait_s(self) -> float:
        if self.is_patient:
            return self.conditions.settle_s
        return self.random.choice((0.3, 1.0, 3.0))
