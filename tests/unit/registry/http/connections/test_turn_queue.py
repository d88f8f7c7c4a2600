"""Work that may use only a part of each turn of the event loop."""

import asyncio

from bench.fakes.clock import FakeClock
from registry.errors import Overloaded
from registry.http.connections.turn_queue import (
    MAX_REFUSED_PER_TURN,
    Share,
    TurnQueue,
)
from registry.limits.overload import LONG_WAIT_S
from tests.support.until import STEP_DEADLINE_S

MAX_WAIT_S = 2.0


class Crowd:
    """Numbered requests in one queue."""

    def __init__(self, share: Share) -> None:
        self.clock = FakeClock()
        self.counted = 0
        self.started: list[int] = []
        self.refused: list[int] = []
        self.queue = TurnQueue(share, self.clock, self._count)

    def _count(self) -> None:
        self.counted += 1

    def come(self, *numbers: int) -> list[asyncio.Task[None]]:
        return [asyncio.create_task(self._enter(number)) for number in numbers]

    async def _enter(self, number: int) -> None:
        try:
            if not self.queue.enter():
                await self.queue.wait()
        except Overloaded:
            self.refused.append(number)
        else:
            self.started.append(number)


async def turns(count: int) -> None:
    for _ in range(count):
        await asyncio.sleep(0)


async def test_requests_start_at_once_while_there_is_room() -> None:
    queue = Crowd(Share(2, 1, MAX_WAIT_S)).queue

    assert [queue.enter(), queue.enter(), queue.enter()] == [True, True, False]
    await turns(1)
    assert queue.enter()


async def test_a_few_requests_start_in_each_turn_in_their_order() -> None:
    crowd = Crowd(Share(3, 1, MAX_WAIT_S))
    requests = crowd.come(*range(20))
    seen = 0
    while len(crowd.started) < 20:
        await turns(1)
        assert len(crowd.started) - seen <= 3
        seen = len(crowd.started)
    await asyncio.gather(*requests)

    assert crowd.started == list(range(20))
    assert crowd.counted == 0


async def test_a_share_can_leave_most_turns_to_others() -> None:
    crowd = Crowd(Share(1, 8, MAX_WAIT_S))
    crowd.come(0, 1, 2)
    await turns(8)
    assert crowd.started == [0]
    await turns(2)
    assert crowd.started == [0, 1]
    await turns(8)
    assert crowd.started == [0, 1, 2]


async def test_a_request_that_waits_too_long_is_refused() -> None:
    crowd = Crowd(Share(1, 1, MAX_WAIT_S))
    many = 2 * MAX_REFUSED_PER_TURN
    requests = crowd.come(*range(many + 1))
    await turns(1)
    crowd.clock.advance(MAX_WAIT_S + 0.1)
    await turns(2)
    assert len(crowd.refused) <= MAX_REFUSED_PER_TURN
    await asyncio.gather(*requests)

    assert len(crowd.started) + len(crowd.refused) == many + 1
    assert crowd.counted == len(crowd.refused) >= many - 1


async def test_cancelled_requests_leave_the_queue() -> None:
    crowd = Crowd(Share(1, 1, MAX_WAIT_S))
    requests = crowd.come(*range(100))
    await turns(1)
    for task in requests[1:99]:
        task.cancel()
    await turns(2)

    assert len(crowd.queue) == 0
    assert crowd.started == [0, 99]


async def test_callbacks_continue_while_they_leave_room() -> None:
    queue = Crowd(Share(10, 1, MAX_WAIT_S)).queue
    called: list[int] = []

    def use(room: int) -> None:
        queue.room -= room
        called.append(room)

    queue.room = 0
    assert queue.renew()  # no period was scheduled
    queue.room = 0
    assert not queue.renew()
    for room in (6, 6, 1, 30, 2):
        queue.call(lambda room=room: use(room))  # type: ignore[misc]
    await turns(1)
    assert called == [6, 6]
    await turns(1)
    assert called == [6, 6, 1, 30]
    await turns(1)
    assert called == [6, 6, 1, 30, 2]


async def test_a_defect_in_one_callback_does_not_stop_the_others() -> None:
    queue = Crowd(Share(1, 1, MAX_WAIT_S)).queue
    called, reported = asyncio.Event(), list[object]()
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(lambda _, context: reported.append(context))

    def fail() -> None:
        raise RuntimeError("a defect")

    queue.call(fail)
    queue.call(called.set)
    async with asyncio.timeout(STEP_DEADLINE_S):
        await called.wait()

    assert len(reported) == 1


async def test_a_long_queue_serves_the_newest_first_but_also_the_oldest():
    crowd = Crowd(Share(1, 1, MAX_WAIT_S))
    assert crowd.queue.enter()
    for number in range(100):
        crowd.queue.wait().add_done_callback(
            lambda _, n=number: crowd.started.append(n)
        )
    crowd.clock.advance(LONG_WAIT_S + 0.1)
    while len(crowd.started) < 100:
        await turns(1)

    assert crowd.started[:8] == [99, 98, 97, 0, 96, 95, 94, 1]
