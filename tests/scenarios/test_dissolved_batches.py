"""A command that was answered with "refused" never appears in the log later.

B has no leader. Two callers share its batch, and the first one's deadline passes before
there is a leader.
"""

import asyncio
from functools import partial

import pytest

from cluster.batcher import RETRY_S, Batcher, BatchInFlight
from cluster.config import Limits, Timing
from cluster.errors import NoLeader, Refused
from cluster.raft import proposals
from cluster.state_machine import Applied
from tests.scenarios.support_stage import Stage
from tests.support.simulation.virtual import virtually


class KeepsTheBatch(Batcher):
    """Without the repair: what was refused is proposed again as it is."""

    def _dissolve(self, _: BatchInFlight) -> None:
        self._cancel_timer()
        self._timer = self._loop.call_later(RETRY_S, self._attempt)

    def _expire(self, now_s: float, *, waiting: Refused, in_flight: Refused) -> None:
        if self._flight is not None and not self._flight.maybe_logged:
            for waiter in self._flight.waiters:
                waiter.expire(now_s, waiting)
        super()._expire(now_s, waiting=waiting, in_flight=in_flight)


async def _play(kind: type[Batcher]) -> tuple[Stage, asyncio.Future[Applied]]:
    stage = await Stage.open("abc")
    node = stage["b"].node
    batcher = kind(
        "b",
        b"b0000001",
        partial(proposals.submit, node),
        timing=Timing(),
        limits=Limits(),
    )
    now_s = asyncio.get_running_loop().time()
    early = batcher.propose(b"early", now_s + 0.2)
    late = batcher.propose(b"late", now_s + 5.0)
    while not early.done():
        await asyncio.sleep(0.01)
        stage["b"].tick()
    with pytest.raises(NoLeader):
        early.result()
    stage.elect("a", "b", "c")
    for _ in range(20):
        await asyncio.sleep(0.01)
        stage.run(1)
    return stage, late


@virtually
async def test_a_refused_command_is_not_in_the_log() -> None:
    stage, late = await _play(Batcher)

    assert late.result().outcome == b"late"
    assert stage.states() == {"a": [b"late"], "b": [b"late"], "c": [b"late"]}


@virtually
async def test_without_the_repair_a_refused_command_takes_effect() -> None:
    stage, late = await _play(KeepsTheBatch)
    both = [b"early", b"late"]

    assert late.result().outcome == b"late"
    assert stage.states() == {"a": both, "b": both, "c": both}
