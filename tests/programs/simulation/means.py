"""The means of the nemesis: how a fault is done to nodes and links, and how it ends."""

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import replace
from itertools import permutations
from random import Random
from typing import Any

from cluster.status import Role
from tests.programs.simulation.images import Album
from tests.programs.simulation.judge import Judge
from tests.programs.simulation.profiles import Conditions
from tests.programs.simulation.versions import NEW
from tests.support.simulation.network import SimNetwork
from tests.support.simulation.node import SimNode, with_peers

STOP_WITHIN_S = 10.0
# Of the disks that are lost in a run with images.
EMPTY_SHARE = 0.2
PLENTY_BYTES = 1 << 40
PLENTY_INODES = 1 << 20
# No disk stalls as long as that.
SURELY_SYNCED_S = 4.0


class Means:
    """What all faults are made of. Once not ``_active``, no fault ends by itself."""

    def __init__(
        self,
        conditions: Conditions,
        nodes: list[SimNode],
        net: SimNetwork,
        random: Random,
        judge: Judge,
    ) -> None:
        self._conditions = conditions
        self._nodes = [node for node in nodes if not node.is_reader]
        self._readers = [node for node in nodes if node.is_reader]
        self._net = net
        self._random = random
        self._judge = judge
        self._active = True
        # The replicas whose disks were lost last,
        self._lost: list[SimNode] = []
        # where the newest log ended then,
        self._lost_index = 0
        # and in which of its lives, and when, each was seen to hold that again.
        self._recovered: dict[str, tuple[int, float]] = {}
        self.album = (
            Album(self._nodes, conditions.timing, Random(random.getrandbits(64)))
            if conditions.images
            else None
        )
        # Hosts that were surely removed from the cluster,
        self._out: set[str] = set()
        # and those that are being added or removed now.
        self._changing: set[str] = set()
        self._stopping: set[str] = set()
        self._tasks: set[asyncio.Task[None]] = set()

    def _later(
        self, delay_s: float, action: Callable[..., object], *args: object
    ) -> None:
        self._net.sim.call_later(delay_s, self._if_active, action, args)

    def _if_active(
        self, action: Callable[..., object], args: tuple[object, ...]
    ) -> None:
        if self._active:
            action(*args)

    def _some(self) -> SimNode:
        return self._random.choice(self._nodes)

    def _leader(self) -> SimNode | None:
        for node in self._nodes:
            status = node.status()
            if status is not None and status.role is Role.LEADER:
                return node
        return None

    def _may_wipe(self) -> bool:
        """Whether a disk may be lost: no other one's content is still missing.

        The replicas that lost theirs last must hold, synced, what any had by then.
        """
        now_s = self._net.sim.time()
        views = [node.status() for node in self._nodes if not node.paused]
        known = [view for view in views if view is not None and view.caught_up]
        if len(known) < len(self._nodes):
            return False
        return all(self._has_recovered(node, now_s) for node in self._lost)

    def _has_recovered(self, node: SimNode, now_s: float) -> bool:
        view = node.status()
        if view is None or view.applied_index < self._lost_index:
            return False
        life, since_s = self._recovered.get(node.node_id, (0, 0.0))
        if life != node.lives:
            since_s = now_s
            self._recovered[node.node_id] = node.lives, now_s
        # A replica answers reads one round trip before it votes again.
        return now_s - since_s >= SURELY_SYNCED_S and "joining" not in view.degraded

    def _wipe(self, node: SimNode, away_s: float) -> None:
        """Replace a disk by an empty one, or, in a run with images, mostly by an old
        one.
        """
        if not self._may_wipe():
            return
        if self.album is None or self._random.random() < EMPTY_SHARE:
            self._note_loss([node])
            node.wipe()
            self._correct_peers(node)
            self._judge.on_wiped(node.node_id)
            self._later(away_s, self._up, node)
        else:
            self._restore([node], away_s)

    def _correct_peers(self, node: SimNode) -> None:
        """List all hosts in the settings of one, as an empty disk needs."""
        node.config = with_peers(node.config, (one.node_id for one in self._nodes))

    def _restore(self, nodes: list[SimNode], away_s: float) -> bool:
        """Restore hosts from images, if all others know how old these are."""
        assert self.album is not None
        images = self.album.old_images(nodes)
        if images is None:
            return False
        self._note_loss(nodes)
        for node, image in zip(nodes, images, strict=True):
            self._judge.say(f"{node.node_id} gets back {image}")
            self._judge.counts["disks that went back"] += 1
            node.put_back(image.files)
            self._later(away_s, self._up, node)
        return True

    def _note_loss(self, nodes: list[SimNode]) -> None:
        views = [n.status() for n in self._nodes]
        self._lost_index = max(view.last_index for view in views if view is not None)
        self._lost, self._recovered = nodes, {}
        if self.album is not None:
            for node in nodes:
                self.album.lost(node)

    def _up(self, node: SimNode) -> None:
        node.crash_in = None
        if node.node_id not in self._stopping:
            node.start()

    def _end(
        self, node: SimNode | None, *, power: bool = False, away_s: float = 4.0
    ) -> bool:
        if node is None or not node.up:
            return False
        if power:
            node.power_cut()
        else:
            node.kill()
        self._later(self._random.uniform(0.05, away_s), self._up, node)
        return True

    def _crash(self, *, power: bool) -> bool:
        node = self._some()
        if not node.up:
            return False
        node.power_fails_then = power
        node.crash_in = self._random.choice((0, 1, 2, 3, 5, 8, 13, 30))
        self._later(self._random.uniform(1.0, 5.0), self._up, node)
        return True

    def _pause(self, node: SimNode | None) -> bool:
        if node is None or not node.up or node.paused:
            return False
        node.pause()
        self._later(self._random.uniform(*self._conditions.pause_s), node.resume)
        return True

    def _congest(self, node: SimNode) -> bool:
        self._judge.say(f"the way to {node.node_id} is congested")
        self._net.congest(node.node_id)
        self._later(self._random.uniform(2.0, 12.0), self._net.relieve, node.node_id)
        return True

    def _make_room(self, node: SimNode) -> None:
        node.files.free, node.files.inodes = PLENTY_BYTES, PLENTY_INODES
        self._up(node)

    def _restart(self, node: SimNode | None) -> bool:
        if node is None or not node.serving:
            return False
        return self._change(node, node.config.schema)

    def _change(self, node: SimNode, schema: int) -> bool:
        """Stop a replica, and start the version of ``schema``."""
        if node.node_id in self._stopping:
            return False
        self._stopping.add(node.node_id)
        self._go_on(self._stop_and_start(node, schema))
        return True

    def _go_on(self, story: Coroutine[Any, Any, None]) -> None:
        """Let a fault of several steps take its time."""
        task = asyncio.get_running_loop().create_task(story)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _stop_and_start(self, node: SimNode, schema: int) -> None:
        if not await node.stop(within_s=STOP_WITHIN_S):
            self._judge.counts["slow stops"] += 1
        await asyncio.sleep(self._random.uniform(0.05, 1.0))
        self._stopping.discard(node.node_id)
        node.kill("there is another version")
        if not self._active and self._conditions.upgrades:
            schema = NEW
        node.config = replace(node.config, schema=schema)
        node.start()

    def _partition(self, group: set[str]) -> bool:
        ids = [node.node_id for node in self._nodes]
        self._cut(
            [p for p in permutations(ids, 2) if (p[0] in group) != (p[1] in group)]
        )
        return True

    def _cut(self, pairs: list[tuple[str, str]]) -> None:
        self._judge.say("cut " + ", ".join(f"{a}->{b}" for a, b in pairs))
        for pair in pairs:
            self._net.cut(*pair)
            if (
                self._random.random() < 0.5
            ):  # the kernel gives up on unacknowledged data
                self._later(self._random.uniform(1.0, 5.0), self._give_up, pair)
        self._later(self._random.uniform(0.3, 6.0), self._mend, pairs)

    def _give_up(self, pair: tuple[str, str]) -> None:
        if self._net.is_cut(*pair):
            self._net.reset(*pair)

    def _mend(self, pairs: list[tuple[str, str]]) -> None:
        self._judge.say("mended " + ", ".join(f"{a}->{b}" for a, b in pairs))
        for pair in pairs:
            self._net.heal(*pair)
