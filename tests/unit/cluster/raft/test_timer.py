"""The alarm rings when something is due, and earlier if that comes nearer."""

import asyncio

from cluster.raft.node import MAX_WAIT_S, Timer
from tests.support.simulation.virtual import virtually


class _Clock:
    """Notes when an alarm rings, in the loop's time."""

    def __init__(self) -> None:
        self.rang_s: list[float] = []
        self.alarm = Timer(lambda: self.rang_s.append(self.now_s()), tick_s=0.01)

    def now_s(self) -> float:
        """Return the loop's time."""
        return asyncio.get_running_loop().time()


@virtually
async def test_a_timer_rings_once_at_its_time() -> None:
    clock = _Clock()
    began_s = clock.now_s()
    clock.alarm.set(began_s + 0.03, now_s=began_s)
    await asyncio.sleep(1.0)

    assert [round(at_s - began_s, 6) for at_s in clock.rang_s] == [0.03]


@virtually
async def test_a_timer_never_waits_for_long() -> None:
    clock = _Clock()
    began_s = clock.now_s()
    clock.alarm.set(began_s + 100.0, now_s=began_s)
    await asyncio.sleep(1.0)

    assert [round(at_s - began_s, 6) for at_s in clock.rang_s] == [MAX_WAIT_S]


@virtually
async def test_a_timer_can_be_moved_forward_by_at_least_a_tick() -> None:
    clock = _Clock()
    began_s = clock.now_s()
    clock.alarm.set(began_s + 0.04, now_s=began_s)
    clock.alarm.advance(began_s + 0.035, now_s=began_s)
    clock.alarm.advance(began_s + 0.02, now_s=began_s)
    clock.alarm.advance(began_s + 0.03, now_s=began_s)
    await asyncio.sleep(1.0)

    assert [round(at_s - began_s, 6) for at_s in clock.rang_s] == [0.02]


@virtually
async def test_a_stopped_timer_does_not_ring() -> None:
    clock = _Clock()
    clock.alarm.advance(clock.now_s(), now_s=clock.now_s())
    await asyncio.sleep(1.0)
    clock.alarm.set(clock.now_s(), now_s=clock.now_s())
    clock.alarm.stop()
    await asyncio.sleep(1.0)

    assert clock.rang_s == []
