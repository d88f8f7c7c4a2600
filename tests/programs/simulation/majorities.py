"""Most hosts are restored from old images at once, and the rest has the newest log.

What is promised then depends on that rest:

- If it runs (or restarts) and all reach each other, nothing is lost that is on any
  disk. All promises hold as ever.
- If it is away, the others may go on without what they have forgotten. Then there are
  two histories. When the rest returns, it says so, and its disks still hold all that
  was acknowledged before. The others keep what they have acknowledged since.

If the others did not go on, all are one cluster in the end, which has lost nothing.

Read replicas may follow either history, but never mix them. In the end, they have the
one that was chosen.
"""

import asyncio
from collections.abc import Callable
from itertools import product
from random import Random

from cluster import offline
from cluster.errors import StartRefused
from cluster.ledger import Ledger
from cluster.status import OTHER_HISTORY, ClusterView, Role
from tests.programs.simulation.clients import Caller, Workload
from tests.programs.simulation.images import Album
from tests.programs.simulation.judge import Judge, place
from tests.programs.simulation.list_machine import ListCommand, ListMachine
from tests.programs.simulation.timeline import Timeline
from tests.programs.simulation.verdict import check_end, converge, describe
from tests.programs.simulation.watched_machine import WatchedMachine
from tests.support.simulation.files import SimFiles
from tests.support.simulation.network import SimNetwork
from tests.support.simulation.node import SimNode

# For how long clients call around the loss, and after it.
BEFORE_S = 1.5
AFTER_S = 10.0
WAIT_S = 5.0
POLL_S = 0.05
MOMENT_S = 0.005

Clients = tuple[Caller, Workload]


class LostMajority:
    """One loss of a majority. ``judges`` has the judge of each replica."""

    def __init__(
        self,
        nodes: list[SimNode],
        net: SimNetwork,
        album: Album,
        random: Random,
        judges: dict[str, Judge],
        clients: Clients,
        make_clients: Callable[[str, Judge], Clients],
    ) -> None:
        self._nodes = [node for node in nodes if not node.is_reader]
        self._readers = [node for node in nodes if node.is_reader]
        self._net = net
        self._album = album
        self._random = random
        self._judges = judges
        self._clients = clients
        self._make_clients = make_clients
        self._judge = clients[0].judge
        self._settle_s = clients[0].conditions.settle_s
        self._restored: list[SimNode] = []
        self._rest: list[SimNode] = []
        # What clients were told before the loss: values that are in the lists.
        self._acknowledged: set[int] = set()

    async def meet_the_rest(self) -> None:
        """Restore most hosts while clients call, and let them meet the rest."""
        known_s = self._album.known_after_s
        async with asyncio.TaskGroup() as group:
            group.create_task(self._call(self._clients, known_s + AFTER_S))
            await asyncio.sleep(known_s + self._random.random())
            if await self._go_back():
                self._judge.counts["majorities that met the rest"] += 1
                await self._start_with_the_rest()

    async def go_on_alone(self) -> None:
        """Restore most hosts while the rest is away; judge what follows."""
        async with asyncio.TaskGroup() as group:
            known_s = self._album.known_after_s
            group.create_task(self._call(self._clients, known_s + BEFORE_S))
            await asyncio.sleep(known_s + self._random.random())
            if not await self._go_back():
                return
            self._send_the_rest_away()
        later = self._judge.successor()
        self._judge.outdate_readers()
        for node in self._readers:  # Its next life may follow either history.
            self._judges[node.node_id] = Judge(Timeline(lambda: 0.0), lambda: None)
        for node in self._restored:
            self._judges[node.node_id] = later
            node.start()
        clients = self._make_clients("later clients", later)
        async with asyncio.TaskGroup() as group:
            group.create_task(self._call(clients, AFTER_S))
            await asyncio.sleep(self._random.uniform(0.0, AFTER_S))
            self._bring_the_rest_back()
        await self._settle(clients[1], later)
        if self._random.random() < 0.5:
            await self._restart_all()
            await self._settle(clients[1], later)
        self._check_the_rest(later)
        if self._is_one():
            later.counts["majorities that lost nothing"] += 1
            self._check_one_log(later)
        else:
            later.counts["second histories"] += 1
            check_end(self._restored, clients[1], later)
            await self._choose_the_second(clients[1], later)
        check_end(self._nodes, clients[1], later)
        if self._readers:
            await self._check_readers(clients[1], later)

    async def _check_readers(self, workload: Workload, later: Judge) -> None:
        nodes = [*self._nodes, *self._readers]
        await converge(nodes, workload, later, within_s=self._settle_s)
        check_end(nodes, workload, later)

    @staticmethod
    async def _call(clients: Clients, lasts_s: float) -> None:
        caller, workload = clients
        await caller.run(workload, ends_s=caller.now_s() + lasts_s)

    # -- going back

    async def _go_back(self) -> bool:
        """Give most hosts an old image of their disk, and leave them off.

        At that moment one of the rest has all that was acknowledged on its disk.
        """
        nodes = self._random.sample(self._nodes, len(self._nodes))
        most = self._random.randint(len(nodes) // 2 + 1, len(nodes) - 1)
        restored, rest = nodes[:most], nodes[most:]
        images = self._album.old_images(restored)
        if images is None or not await self._has_everything(rest[0]):
            self._judge.say("no majority can be restored")
            return False
        for node, image in zip(restored, images, strict=True):
            self._judge.say(f"{node.node_id} gets back {image}")
            node.put_back(image.files)
        self._restored, self._rest = restored, rest
        return True

    async def _has_everything(self, node: SimNode) -> bool:
        """Wait for a moment at which a disk holds all that was acknowledged."""
        loop = asyncio.get_running_loop()
        ends_s = loop.time() + WAIT_S
        while loop.time() < ends_s:
            view = node.status()
            if view and view.last_index >= self._judge.highest_acknowledged:
                self._acknowledged = appended(self._judge)
                if self._acknowledged <= values_on(node.files):
                    return True
            await asyncio.sleep(MOMENT_S)
        return False

    # -- the rest is there

    async def _start_with_the_rest(self) -> None:
        """Start the restored hosts; the rest runs, or restarts before or after."""
        way = self._random.choice(("runs", "restarts before", "restarts after"))
        self._judge.say(f"the rest {way}")
        if way == "restarts before":
            for node in self._rest:
                node.power_cut()
                node.start()
            await _until(lambda: all(node.serving for node in self._rest))
        apart_s = self._random.choice((0.0, 0.0, 0.5))
        for node in self._restored:
            await asyncio.sleep(self._random.uniform(0.0, apart_s))
            node.start()
        if way == "restarts after":
            await _until(self._have_met)
            await asyncio.sleep(self._random.uniform(0.0, 3.0))
            for node in self._rest:
                node.kill()
                await asyncio.sleep(self._random.uniform(0.0, 3.0))
                node.start()

    def _have_met(self) -> bool:
        views = [node.status() for node in self._nodes]
        return all(v and all(m.connected for m in v.members) for v in views)

    # -- the rest is away

    def _send_the_rest_away(self) -> None:
        """End the rest, or cut it off."""
        if self._random.random() < 0.5:
            self._judge.say("the rest is cut off")
            for pair in self._borders():
                self._net.cut(*pair)
            return
        for node in self._rest:
            node.power_cut()

    def _bring_the_rest_back(self) -> None:
        """Let the rest return, with all that the others have forgotten."""
        self._judge.say("the rest returns")
        for pair in self._borders():
            self._net.heal(*pair)
        for node in self._rest:
            node.start()

    def _borders(self) -> list[tuple[str, str]]:
        inside = [node.node_id for node in self._rest]
        outside = [node.node_id for node in self._restored]
        return [*product(inside, outside), *product(outside, inside)]

    async def _settle(self, workload: Workload, later: Judge) -> None:
        """Wait for one cluster, or for two histories that say so, and for writes."""
        try:
            async with asyncio.timeout(self._settle_s):
                await self._wait_for_clusters()
                for node in self._nodes if self._is_one() else self._restored:
                    while not await workload.probe(node):
                        await asyncio.sleep(POLL_S)
                await self._wait_for_clusters()
        except TimeoutError:
            for node in self._nodes:
                later.say(f"{node.node_id}: {describe(node.status())}")
            later.violated("neither one cluster nor two histories that say so")

    async def _wait_for_clusters(self) -> None:
        while not (self._is_one() or self._are_two()):
            await asyncio.sleep(POLL_S)

    def _is_one(self) -> bool:
        return self._have_met() and _agree([node.status() for node in self._nodes])

    def _are_two(self) -> bool:
        rest = [node.status() for node in self._rest]
        return _agree([node.status() for node in self._restored]) and all(
            view is not None and OTHER_HISTORY in view.degraded for view in rest
        )

    async def _restart_all(self) -> None:
        """Cut the power of all; they return in any order."""
        for node in self._nodes:
            node.power_cut()
        for node in self._random.sample(self._nodes, len(self._nodes)):
            await asyncio.sleep(self._random.uniform(0.0, 2.0))
            node.start()

    async def _choose_the_second(self, workload: Workload, later: Judge) -> None:
        """Give the rest empty disks, as an operator may decide: then it joins."""
        for node in self._rest:
            node.wipe()
            self._judges[node.node_id] = later
            node.start()
        await converge(self._nodes, workload, later, within_s=self._settle_s)

    def _check_the_rest(self, later: Judge) -> None:
        """Demand that the disks of the rest still hold what was acknowledged."""
        held = set[int]().union(*(values_on(node.files) for node in self._rest))
        if lost := self._acknowledged - held:
            names = ", ".join(node.node_id for node in self._rest)
            later.violated(f"LOST from the disks of {names}: {sorted(lost)[:10]}")

    def _check_one_log(self, later: Judge) -> None:
        """Demand that the log of the time since the loss continues the former one."""
        for position, applying in later.log.items():
            known = self._judge.log.get(position)
            if known is not None and known != applying:
                later.violated(f"another history took the place of {place(position)}")


async def _until(is_so: Callable[[], bool]) -> None:
    """Wait; if it never becomes so, the cluster is not one again, which is judged."""
    loop = asyncio.get_running_loop()
    ends_s = loop.time() + WAIT_S
    while not is_so() and loop.time() < ends_s:
        await asyncio.sleep(MOMENT_S)


def _agree(views: list[ClusterView | None]) -> bool:
    known = [view for view in views if view is not None and view.caught_up]
    return (
        len(known) == len(views)
        and [view.role for view in known].count(Role.LEADER) == 1
        and len({(v.term, v.leader, v.applied_index, v.last_index) for v in known}) == 1
    )


def appended(judge: Judge) -> set[int]:
    """Return the values of all acknowledged appends."""
    asked = [ListCommand.decode(write.command) for write in judge.acknowledged]
    return {command.value for command in asked if command.op == "append"}


def values_on(files: SimFiles) -> set[int]:
    """Return the values in the lists on a disk, up to the end of its synced log."""
    lists = ListMachine()
    reader = Judge(Timeline(lambda: 0.0), lambda: None)
    try:
        offline.read(files.image(), Ledger(WatchedMachine(lists, "reader", reader)))
    except StartRefused:
        return set()
    return {value for _, values in lists.content() for value in values}
