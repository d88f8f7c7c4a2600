"""Read replicas: the faults that befall them and their feeders, and a graceful stop.

These faults come beside those of the profile. Its partitions cut only the links between
members, so they leave a feeder that answers from an old state.
"""

import asyncio
from collections.abc import Callable
from itertools import product

from tests.programs.simulation.clients import Caller, Workload
from tests.programs.simulation.means import STOP_WITHIN_S, Means
from tests.programs.simulation.versions import NEW
from tests.support.simulation.node import SimNode

READER_IDS = "rstuvwxy"
FAULTS = {
    "kill_reader": 1.0,
    "restart_reader": 1.0,
    "pause_reader": 2.0,
    "isolate_reader": 2.0,
    "congest_reader": 1.0,
    "kill_feeder": 3.0,
    "restart_feeder": 2.0,
    "pause_feeder": 2.0,
    "isolate_feeder": 2.0,
    "isolate_both": 2.0,
    "congest_feeder": 1.0,
    "cut_feed": 2.0,
    "reset_feed": 3.0,
    "promote_feeder": 2.0,
}
GAPS_S = ((0.5, 3.0), (2.0, 6.0))
POLL_S = 0.05
# Writes go on for so long before and after a feeder stops.
AROUND_STOP_S = 0.5
WRITERS = 3


class ReaderFaults(Means):
    """Each fault is a method that takes the read replica which it is aimed at."""

    async def trouble_readers(self, *, ends_s: float) -> None:
        """Let one fault follow the other. As in the profiles, some are switched off."""
        random, conditions = self._random, self._conditions
        if not self._readers or not conditions.faults:
            return
        for reader in self._readers if conditions.upgrades else ():
            within_s = conditions.upgraded_within * conditions.seconds
            self._later(random.uniform(0.0, within_s), self._change, reader, NEW)
        faults = {n: w for n, w in FAULTS.items() if random.random() < 0.6} or FAULTS
        gaps_s = random.choice(GAPS_S)
        while self._net.sim.time() + (gap_s := random.uniform(*gaps_s)) < ends_s:
            await asyncio.sleep(gap_s)
            name = random.choices(list(faults), list(faults.values()))[0]
            fault: Callable[[SimNode], bool] = getattr(self, name)
            if fault(random.choice(self._readers)):
                self._judge.counts[f"fault:{name}"] += 1

    def kill_reader(self, reader: SimNode) -> bool:
        """SIGKILL it, or cut its power."""
        return self._end(reader, power=self._random.random() < 0.5)

    def restart_reader(self, reader: SimNode) -> bool:
        """SIGTERM it, and start it again."""
        return self._restart(reader)

    def pause_reader(self, reader: SimNode) -> bool:
        """SIGSTOP it for a while."""
        return self._pause(reader)

    def isolate_reader(self, reader: SimNode) -> bool:
        """Cut it off from all members."""
        pairs = [(reader.node_id, node.node_id) for node in self._nodes]
        self._cut([*pairs, *(pair[::-1] for pair in pairs)])
        return True

    def congest_reader(self, reader: SimNode) -> bool:
        """Let it get all frames, but later and later."""
        return self._congest(reader)

    def kill_feeder(self, reader: SimNode) -> bool:
        """SIGKILL its feeder, or cut that one's power."""
        feeder = feeder_of(reader, self._nodes)
        return self._end(feeder, power=self._random.random() < 0.5)

    def restart_feeder(self, reader: SimNode) -> bool:
        """SIGTERM its feeder."""
        return self._restart(feeder_of(reader, self._nodes))

    def pause_feeder(self, reader: SimNode) -> bool:
        """SIGSTOP its feeder for a while."""
        return self._pause(feeder_of(reader, self._nodes))

    def isolate_feeder(self, reader: SimNode) -> bool:
        """Cut its feeder off from the other members."""
        feeder = feeder_of(reader, self._nodes)
        return feeder is not None and self._partition({feeder.node_id})

    def isolate_both(self, reader: SimNode) -> bool:
        """Cut it off together with its feeder, so that it finds no better one."""
        if (feeder := feeder_of(reader, self._nodes)) is None:
            return False
        others = [node.node_id for node in self._nodes if node is not feeder]
        pairs = list(product((reader.node_id, feeder.node_id), others))
        self._cut([*pairs, *(pair[::-1] for pair in pairs)])
        return True

    def congest_feeder(self, reader: SimNode) -> bool:
        """Let its feeder lag more and more."""
        feeder = feeder_of(reader, self._nodes)
        return feeder is not None and self._congest(feeder)

    def cut_feed(self, reader: SimNode) -> bool:
        """Cut the link with its feeder, in one direction or both."""
        if (feeder := feeder_of(reader, self._nodes)) is None:
            return False
        pair = reader.node_id, feeder.node_id
        self._cut(self._random.sample([pair, pair[::-1]], self._random.randint(1, 2)))
        return True

    def reset_feed(self, reader: SimNode) -> bool:
        """Break the connection with its feeder."""
        if (feeder := feeder_of(reader, self._nodes)) is None:
            return False
        self._judge.say(f"the feed from {feeder.node_id} to {reader.node_id} breaks")
        self._net.reset(reader.node_id, feeder.node_id)
        return True

    def promote_feeder(self, reader: SimNode) -> bool:
        """SIGTERM the leader, so that the feeder may lead next."""
        leader = self._leader()
        return feeder_of(reader, self._nodes) is not leader and self._restart(leader)


def feeder_of(reader: SimNode, members: list[SimNode]) -> SimNode | None:
    """Return the member that feeds a read replica, if one does."""
    view = reader.status()
    return next((n for n in members if view and n.node_id == view.feeder), None)


async def stop_a_feeder(caller: Caller, workload: Workload) -> None:
    """In a healed cluster, the graceful stop of a feeder fails no write."""
    judge, is_over = caller.judge, False
    feeder = feeder_of(caller.random.choice(caller.readers), caller.members)
    if feeder is None:
        return

    async def write(reader: SimNode) -> None:
        while not is_over:
            if not await workload.probe(reader):
                judge.violated(
                    f"FAILED WRITE at {reader.node_id}, while {feeder.node_id} stops"
                )
            judge.counts["writes while a feeder stops"] += 1
            await asyncio.sleep(caller.random.uniform(0.0, POLL_S))

    caller.is_patient = True
    async with asyncio.TaskGroup() as group:
        for reader in caller.readers * WRITERS:
            group.create_task(write(reader))
        await asyncio.sleep(AROUND_STOP_S)
        await feeder.stop(within_s=STOP_WITHIN_S)
        await asyncio.sleep(AROUND_STOP_S)
        is_over = True
    caller.is_patient = False
    feeder.start()
