"""Busy readers come to share one barrier, and a lone reader never waits for others."""

import asyncio
from typing import Any, cast

import pytest

from registry.coordination.keys.barriers import SharedBarriers
from tests.support.simulation.virtual import virtually

ENTRY_S = 0.004


class OneAtATime:
    """Like the batcher: the barriers that wait during an entry share the next one."""

    def __init__(self) -> None:
        self.entries = 0
        self._lock = asyncio.Lock()

    async def read_barrier(self, **_: float) -> None:
        needed = self.entries + 1
        async with self._lock:
            if self.entries < needed:
                self.entries += 1
                await asyncio.sleep(ENTRY_S)


async def _read(barriers: SharedBarriers, times: int, pause_s: float) -> None:
    for _ in range(times):
        await asyncio.sleep(pause_s)
        await barriers.barrier(float("inf"))


@virtually
async def test_busy_readers_do_not_split_into_halves() -> None:
    log = OneAtATime()
    barriers = SharedBarriers(cast(Any, log))

    await asyncio.gather(*[_read(barriers, 20, (1 + n) * 1e-4) for n in range(9)])

    assert log.entries < 25


@virtually
async def test_a_lone_reader_does_not_wait_once_the_crowd_has_gone() -> None:
    barriers = SharedBarriers(cast(Any, OneAtATime()))
    now_s = asyncio.get_running_loop().time
    await asyncio.gather(*[_read(barriers, 1, 0.0) for _ in range(20)])
    await _read(barriers, 1, 0.0)
    began_s = now_s()

    await _read(barriers, 10, 0.0)

    assert now_s() - began_s == pytest.approx(10 * ENTRY_S, rel=0.05)
