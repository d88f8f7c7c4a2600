"""A read replica whose members are played by the test, in virtual time."""

import asyncio
from dataclasses import replace
from random import Random

from cluster.config import ClusterConfig
from cluster.describe import before_start
from cluster.ports import Surroundings
from cluster.readers import messages
from cluster.readers.reader import OTHER_CLUSTER_S, TICK_S, Reader
from tests.scenarios.support_hands import HandLinks, HandWorker, Notebook, Wires, die
from tests.support.simulation.files import SimFiles
from tests.support.simulation.virtual import virtually


@virtually
async def test_it_starts_over_for_another_cluster_but_waits_for_its_first() -> None:
    reasons: list[str] = []
    surroundings = Surroundings(
        files=SimFiles(),
        log_worker=HandWorker(),
        bulk_worker=HandWorker(),
        links=HandLinks(Wires(), "reader"),
        random=Random(0),
        fatal=die,
        retire=reasons.append,
    )
    reader = Reader(ClusterConfig("reader", ("a",)), Notebook(), surroundings)
    await reader.start()
    reader.on_connected("a")

    async def hear(cluster_id: str, *, caught_up: bool) -> None:
        view = before_start(ClusterConfig("a", ("a", "b")), stopping=False)
        view = replace(view, cluster_id=cluster_id, leader="b", caught_up=caught_up)
        for _ in range(round(2 * OTHER_CLUSTER_S / TICK_S)):
            status = messages.Status(asyncio.get_running_loop().time(), view, 0.0)
            reader.on_frame("a", messages.encode(status))
            await asyncio.sleep(TICK_S)

    await hear("first", caught_up=False)
    await hear("first", caught_up=True)
    assert (reasons, reader.status().feeder) == ([], "a")

    await hear("second", caught_up=True)
    (reason,) = reasons
    assert "another cluster" in reason
    await reader.stop()
