"""The workload of tokens: the clients and the judge of `programs/tokens/`.

It also looks into the replicas, and demands more:

1. A token never works where its removal is applied, confirmed or not. Once the removal
   is on that replica's disk, this holds after a restart, too.
2. A replica that has restarted without a leader, and has applied its whole log, lets
   known tokens read.
3. Wrong tokens make no replica propose anything, with or without a majority.
4. Once a fast network is healed, a new token works everywhere without a second try.
5. A confirmation covers each connected read replica, unless it names that one.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from random import Random

from cluster.errors import ClusterError
from registry.errors import RegistryError, TokensNotReady, UpgradePending
from registry.http.access.entries import CLUSTER_PREFIX
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.tokens.store import UNMARKED_ANNOUNCED
from tests.programs.simulation import profiles
from tests.programs.simulation.clients import Ask, Caller
from tests.programs.simulation.lease_calm import replica_of
from tests.programs.simulation.lease_clients import WALL_STEPS_S, LeaseWorkload
from tests.programs.simulation.profiles import Conditions, Majority
from tests.programs.simulation.token_replica import CONNECTED, TokenReplica, entry_of
from tests.programs.tokens.clients import Order, TokenClients
from tests.programs.tokens.judge import OPS, Answer, Op, Result, Token, TokenJudge
from tests.support.simulation.host import NodeDown
from tests.support.simulation.node import SimNode

GIVES_UP_S = 8.0
# After this time, no command of the clients is under way any more.
QUIET_S = 5.0


def draw_for_tokens(
    profile: str, random: Random, *, nodes: int | None, seconds: float
) -> Conditions:
    """Draw the conditions of one seed, some with new members or old disks."""
    others = profiles.draw_for_members, profiles.draw_for_images
    draw = random.choice((*[profiles.draw] * 4, *others))
    if profile in ("upgrade", "restored"):
        draw = profiles.draw
    drawn = draw(profile, random, nodes=nodes, seconds=seconds)
    if drawn.upgrades:
        faults = {**drawn.faults, "roll_back": 1.0, "finalize": 20.0}
        drawn = replace(drawn, old_schema=SchemaOf.tokens - 1, faults=faults)
    return replace(
        drawn, clients=2, client_gap_s=0.5, upgraded_within=0.3, majority=Majority.STAYS
    )


class TokenWorkload(LeaseWorkload):
    """It has the duties of the leases workload, but no services."""

    def __init__(self, caller: Caller) -> None:
        super().__init__(caller, count=0, also_watched=("none",))
        self._nodes = {node.node_id: node for node in caller.nodes}
        self.node_ids = list(self._nodes)
        self._first_disks = [node.files for node in caller.nodes]
        self._judge = judge = caller.judge
        self._ends_s = 0.0
        # The hosts that were no members at some time.
        self._outsiders: set[str] = set()
        # By read replica: its life and the newest index, when it last confirmed.
        self._confirmed: dict[str, tuple[int, int]] = {}
        # The share of the removals after which a replica loses its power.
        self._trapped = self._random.choice((0.0, 0.1, 0.4))
        if has_wrong_clocks := self._random.random() < 0.2:
            for node_id in self.node_ids:
                offset_s = self._random.uniform(-WALL_STEPS_S, WALL_STEPS_S)
                self._wall_offsets_s[node_id] = offset_s
        self._clients = TokenClients(
            self,
            TokenJudge(caller.now_s, judge.violated, judge.counts),
            self._random,
            with_expiry=not has_wrong_clocks,
        )

    @property
    def kinds(self) -> Mapping[Ask, float]:
        """See Workload."""
        return {self._canary: 1.0}

    async def live(self, *, ends_s: float) -> None:
        """See Workload."""
        self._ends_s = ends_s
        await self._clients.run(lambda: self.caller.now_s() >= ends_s)

    async def calm(self, nodes: list[SimNode]) -> None:
        """Send wrong tokens to all replicas, and then to one that is left alone."""

        def batches() -> float:
            return sum(replica_of(node).counters()["batches"] for node in nodes)

        await asyncio.sleep(QUIET_S)
        conditions = self.caller.conditions
        if conditions.profile != "wan" and not conditions.weather.spike:
            await self._clients.try_new_tokens()
        before = batches()
        await asyncio.gather(*(self._clients.flood(n.node_id, 5) for n in nodes))
        for node in nodes[1:]:
            node.pause()
        await self._clients.flood(nodes[0].node_id, 5)
        for node in nodes:
            node.resume()
        if added := batches() - before:
            self._judge.violated(f"WRONG TOKENS WRITE: {added} log entries")

    async def manage(self, replica: str, order: Order) -> list[str] | None:
        """See Cluster."""

        async def inside(own: TokenReplica) -> list[str] | None:
            before = own.status()
            try:
                unconfirmed = (await own.manage(order)).unconfirmed
            except TokensNotReady, UpgradePending:
                return None
            except RegistryError as error:
                if error.status <= 500:
                    raise
                return None
            finally:
                for view in (before, own.status()):
                    ids = {one.node_id for one in (*view.members, *view.readers)}
                    self._outsiders |= self._nodes.keys() - ids
            # The answer says nothing about hosts that are no members.
            members = before.members if own.status().epoch == before.epoch else ()
            told = (*(one.node_id for one in members), *CONNECTED.get())
            return [node_id for node_id in told if node_id not in unconfirmed]

        victim = self._random.choice(self.caller.nodes)
        is_trap = order.verb == "remove" and self._random.random() < self._trapped
        if is_trap and self._random.random() < 0.3:
            victim.stall_disk(0.5)
        lives = {node: node.lives for node in self.caller.readers}
        done = await self._call(replica, inside)
        if done is not None:
            self._judge.say(f"{order.verb} {order.token.name}: confirmed by {done}")
            for node in self.caller.readers:
                if node.node_id in done:
                    self._confirmed[node.node_id] = (
                        lives[node],
                        self._judge.highest_acknowledged,
                    )
            if is_trap:
                self._go_on(self._restart(victim, order.token))
        return done

    async def _restart(self, node: SimNode, removed: Token) -> None:
        """Cut the power, and use the token before the replica can hear a leader."""
        if not node.serving or self.caller.now_s() >= self._ends_s:
            return
        self._judge.counts["fault:restart after a removal"] += 1
        node.power_cut()
        node.start()
        while node.up and not node.serving:
            await asyncio.sleep(0.001)
        await asyncio.gather(
            *(self._clients.use(node.node_id, removed, op) for op in OPS)
        )

    async def use(self, replica: str, token: Token, op: Op) -> Answer | None:
        """See Cluster."""
        node, identity = self._nodes[replica], entry_of(token).identity

        async def inside(own: TokenReplica) -> Answer | None:
            is_starting = not own.glance().caught_up
            life, index = self._confirmed.get(replica, (0, 0))
            is_behind = node.lives != life and own.applied_index < index
            is_first_disk = node.files in self._first_disks
            stored = own.catalog.tokens.by_identity.get(identity)
            is_known = is_first_disk and stored and not stored.expires_ms
            must_read = is_starting and is_known and own.waits_with_whole_log
            result = await own.use(token, op)
            if must_read and op == "read":
                self._judge.counts["tokens:read after a restart"] += 1
                if result is Result.TRY_AGAIN:
                    self._judge.violated(f"NEEDS A LEADER: {token.name} at {replica}")
            if identity in own.catalog.tokens.removed:
                if result is Result.ADMITTED:
                    self._judge.violated(f"STILL WORKS: {token.name} at {replica}")
                if own.is_synced:
                    token.ended.note([replica], self.caller.now_s())
            # Only its peers can tell a replica that its disk is an old image.
            may_be_image = self.caller.conditions.images and not is_first_disk
            if may_be_image and stored and is_starting and op != "write":
                return None
            # A new life of a read replica may begin with a member that did not confirm.
            if is_behind and not is_starting:
                return None
            # The first import or certificate waits only for the members.
            is_told = UNMARKED_ANNOUNCED in own.catalog.tokens.marks
            is_left_out = replica in self._outsiders and not (is_starting or is_told)
            if is_left_out and not token.secret.startswith(CLUSTER_PREFIX):
                return None
            return Answer(result, node.lives)

        return await self._call(replica, inside)

    async def _call[T](
        self, replica: str, ask: Callable[[TokenReplica], Awaitable[T]]
    ) -> T | None:
        async def inside(own: TokenReplica) -> T:
            try:
                return await ask(own)
            except Exception as error:
                self._judge.violated(f"{replica} answers {error!r}")
                raise

        try:
            async with asyncio.timeout(GIVES_UP_S):
                return await self._nodes[replica].call(inside)
        except ClusterError, NodeDown, TimeoutError:
            return None
