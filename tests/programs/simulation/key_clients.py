"""The workload of keys and sessions: the clients and the judge of `programs/keys/`."""

import asyncio
import secrets
from collections.abc import Mapping
from dataclasses import replace
from random import Random

from cluster.errors import ClusterError
from tests.programs.keys.calls import KeyCall
from tests.programs.keys.clients import WAIT_S, KeyClients, Response
from tests.programs.keys.judge import judge
from tests.programs.simulation.clients import Ask, Caller
from tests.programs.simulation.key_replica import DEADLINE_S, KeyReplica
from tests.programs.simulation.lease_calm import replica_of
from tests.programs.simulation.lease_clients import LeaseWorkload
from tests.programs.simulation.profiles import LEASE_PROFILES, Conditions, draw
from tests.support.oracles import key_invariants
from tests.support.simulation.host import NodeDown, ReplicaPort
from tests.support.simulation.node import SimNode

GIVES_UP_S = DEADLINE_S + 1.0
# In a healed cluster, a session and then its lock-delay are over within 3 s.
OVER_WITHIN_S = 6.0


def draw_for_keys(
    profile: str, random: Random, *, nodes: int | None, seconds: float
) -> Conditions:
    """Draw the conditions of one seed. The workload brings its own clients."""
    if profile == "mixed":
        profile = random.choice(LEASE_PROFILES)
    drawn = draw(profile, random, nodes=nodes, seconds=seconds)
    return replace(drawn, clients=2, client_gap_s=0.5)


class KeyWorkload(LeaseWorkload):
    """It has the duties of the leases workload, but no services."""

    def __init__(self, caller: Caller) -> None:
        super().__init__(caller, count=0, also_watched=("none",))
        # The ids of sessions go into the log, and a seed must repeat exactly.
        secrets.token_bytes = Random(self._random.getrandbits(64)).randbytes
        self._nodes = {node.node_id: node for node in caller.nodes}
        self._calls: list[KeyCall] = []
        self._clients = KeyClients(
            list(self._nodes), self._send, self._record, caller.now_s, self._random
        )

    @property
    def kinds(self) -> Mapping[Ask, float]:
        """See Workload."""
        return {self._canary: 1.0}

    async def live(self, *, ends_s: float) -> None:
        """See Workload."""
        await self._clients.run(lambda: self.caller.now_s() >= ends_s)

    async def calm(self, nodes: list[SimNode]) -> None:
        """See Workload."""
        await self._clients.finish(OVER_WITHIN_S)

    def check_end(self, nodes: list[SimNode]) -> None:
        """See Workload."""
        for violation in judge(self._calls):
            self.caller.judge.violated(violation.text)
        for node in nodes:
            key_invariants.check(replica_of(node).context.keys.store)

    def _record(self, call: KeyCall) -> None:
        self._calls.append(call)
        op = "wait" if call.op == "get" and call.known_index else call.op
        self.caller.judge.counts[f"keys:{op}:{call.result}"] += 1

    async def _send(
        self, node_id: str, method: str, target: str, body: bytes
    ) -> Response | None:
        async def inside(replica: ReplicaPort) -> Response:
            assert isinstance(replica, KeyReplica)
            try:
                return await replica.answer(method, target, body)
            except Exception as error:
                self.caller.judge.violated(f"{method} {target} raises {error!r}")
                raise

        if not (node := self._nodes[node_id]).serving:
            return None
        try:
            async with asyncio.timeout(GIVES_UP_S + WAIT_S * ("wait=" in target)):
                return await node.call(inside)
        except ClusterError, NodeDown, TimeoutError:
            return Response(0)
