"""Clients of the leases and calls workloads that watch: they lose replicas, and go on.

Each follows some services, hangs up, is hung up on, reads slowly or not at all for a
while, and comes back to any replica with the last id that it saw.
"""

import asyncio
from collections.abc import Sequence
from random import Random

import msgspec

from cluster.errors import ClusterError
from registry.discovery.reads import PLAIN
from registry.errors import RegistryError
from registry.protocols.native.stream.client_stream import Stream
from registry.state.catalog.policies.policy import Policy, for_picks
from tests.programs.simulation.clients import Caller
from tests.programs.simulation.duty_replica import DutyReplica
from tests.programs.simulation.watch_truth import JudgedPicture, WatchTruth, facts_of
from tests.support.simulation.host import NodeDown, ReplicaPort
from tests.support.simulation.node import SimNode
from tests.support.watching import Client

WATCHERS = 4
REQUEST_S = 2.0
AGAIN_S = 0.1
LASTS_S = (0.5, 20.0)
# Of the streams.
STALLS = 0.3
TRUE_WITHIN_S = 5.0


class Watcher:
    """One client."""

    def __init__(
        self, caller: Caller, truth: WatchTruth, names: tuple[str, ...], random: Random
    ) -> None:
        self._caller = caller
        self._random = random
        self.names = names
        self.picture = JudgedPicture(names, truth, caller.judge)
        self.is_calm = False
        # It reads all that comes from this time on, if it is calm.
        self.reads_on_s = 0.0

    async def run(self) -> None:
        """Watch for ever, at one replica after the other."""
        while True:
            node = self._random.choice(self._caller.nodes)
            if node.serving:
                await self._watch(node)
            self.picture.reconnect()
            await asyncio.sleep(AGAIN_S)

    async def _watch(self, node: SimNode) -> None:
        counts = self._caller.judge.counts
        lasts_s = self._random.uniform(*LASTS_S)
        stalls = not self.is_calm and self._random.random() < STALLS
        if stalls:
            self.reads_on_s = self._caller.now_s() + lasts_s * 0.6

        client = Client(self.picture)

        async def inside(replica: ReplicaPort) -> str:
            assert isinstance(replica, DutyReplica)
            deadline_s = node.now_s() + REQUEST_S
            try:
                await replica.discovery.reach(PLAIN, deadline_s=deadline_s)
                reset, at = await replica.feed.resume(
                    self.picture.last_id, deadline_s=deadline_s
                )
            except RegistryError as error:
                return type(error).__name__
            if stalls:
                loop = asyncio.get_running_loop()
                loop.call_later(lasts_s * 0.3, client.stall)
                loop.call_later(lasts_s * 0.6, client.read_on)
            stream = Stream(client, frozenset(self.names), at, wants_policies=True)
            async with stream.lasting(lasts_s):
                stream.end(await replica.feed.follow(stream, reset))
            return stream.reason

        try:
            async with asyncio.timeout(lasts_s + 2 * REQUEST_S):  # it may be paused
                counts[f"watched:{await node.call(inside)}"] += 1
        except (ClusterError, NodeDown, TimeoutError) as error:
            counts[f"watched:{type(error).__name__}"] += 1
        finally:
            client.hang_up()


class Watchers:
    """All of one run."""

    def __init__(self, caller: Caller, truth: WatchTruth, names: Sequence[str]) -> None:
        self._judge = caller.judge
        self._nodes = caller.nodes
        # From random numbers of its own, so that other parts of a seed do not change.
        random = Random(f"watchers/{caller.conditions}")
        self.all = [
            Watcher(
                caller,
                truth,
                tuple(random.sample(names, random.randint(1, len(names)))),
                Random(random.getrandbits(64)),
            )
            for _ in range(WATCHERS)
        ]

    def calm_down(self) -> None:
        """Read all that comes from now on."""
        for watcher in self.all:
            watcher.is_calm = True

    async def check(self) -> None:
        """In the end everybody knows what a read would tell."""
        loop = asyncio.get_running_loop()
        ends_s = max(loop.time(), *[w.reads_on_s for w in self.all]) + TRUE_WITHIN_S
        while wrong := self._wrong():
            if loop.time() > ends_s:
                self._judge.violated(wrong)
                return
            await asyncio.sleep(AGAIN_S)

    def _wrong(self) -> str:
        for watcher in self.all:
            for name in watcher.names:
                known = watcher.picture.facts(name)
                sent = watcher.picture.policies.get(name)
                policy = msgspec.convert(sent, Policy | None)
                for node in self._nodes:
                    assert isinstance(node.replica, DutyReplica)
                    if known != facts_of(node.replica.catalog, name):
                        return f"{node.node_id} has another {name} than {known}"
                    if policy != for_picks(
                        node.replica.discovery.policy_in_force(name)
                    ):
                        return f"{name} at {node.node_id} has not the policy {sent}"
        return ""
