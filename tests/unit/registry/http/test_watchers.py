"""The order in which a change wakes the requests that wait for it."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, cast

from registry.http.answers import Held
from registry.http.watchers import HEAD_START_S, Watchers
from tests.support.simulation.virtual import virtually

CROWD = 10


class Crowd:
    def __init__(self) -> None:
        self.watchers = Watchers(cast(Any, None))
        self.woken: list[int] = []
        self.change = asyncio.Future[None]()

    def park(self, number: int, *, is_race: bool = True) -> Callable[[], None]:
        held = Held("lock", lambda: self.change, 60, is_race)
        wake = partial(self.woken.append, number)
        return self.watchers.park(cast(Any, {}), held, wake)

    async def announce(self) -> None:
        self.change.set_result(None)
        self.change = asyncio.Future()
        await asyncio.sleep(HEAD_START_S / 2)


@virtually
async def test_change_wakes_all_requests_at_once() -> None:
    crowd = Crowd()
    for number in range(CROWD):
        crowd.park(number, is_race=False)
    await crowd.announce()
    assert crowd.woken == [*range(CROWD)]


@virtually
async def test_race_wakes_one_at_once_and_all_that_still_wait_later() -> None:
    crowd = Crowd()
    leave = [crowd.park(number) for number in range(CROWD)]
    await crowd.announce()
    assert len(crowd.woken) == 1

    gone = min({*range(CROWD)} - {*crowd.woken})
    leave[gone]()
    crowd.park(CROWD)
    await asyncio.sleep(HEAD_START_S)
    assert sorted([*crowd.woken, gone]) == [*range(CROWD + 1)]
    assert crowd.watchers.count == 0


@virtually
async def test_race_of_two_wakes_both_at_once() -> None:
    crowd = Crowd()
    for number in range(2):
        crowd.park(number)
    await crowd.announce()
    assert crowd.woken == [0, 1]


@virtually
async def test_every_client_gets_a_head_start_in_some_race() -> None:
    crowd, first = Crowd(), set()
    for _ in range(10 * CROWD):
        crowd.woken.clear()
        for number in range(CROWD):
            crowd.park(number)
        await crowd.announce()
        first.update(crowd.woken)
        await asyncio.sleep(HEAD_START_S)
    assert first == {*range(CROWD)}
