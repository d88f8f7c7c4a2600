"""All long work shares one budget in each turn, and every job gets its share."""

import asyncio
from collections import Counter
from itertools import pairwise

from registry.limits.budgets.pacer import GRACE_S, MAX_WOKEN, TURN_S, Pacer
from tests.support.simulation.virtual import virtually

STEPS_PER_TURN = 20
STEP_S = TURN_S / STEPS_PER_TURN
FREE_STEPS = round(GRACE_S / STEP_S)


class Jobs:
    """Time passes only by the steps of jobs."""

    def __init__(self) -> None:
        # The turn of each step, and the name of its job.
        self.steps: list[tuple[int, str]] = []
        self.turn = 0
        self.pacer = Pacer(lambda: 1 + len(self.steps) * STEP_S)
        self._counting = asyncio.create_task(self._count_turns())

    async def _count_turns(self) -> None:
        while True:
            self.turn += 1
            await asyncio.sleep(0)

    async def work(self, lane: str, steps: int, name: str = "") -> None:
        async for _ in self.pacer.lane(lane).paced(range(steps)):
            self.steps.append((self.turn, name or lane))

    def start(self, lane: str, steps: int, name: str = "") -> asyncio.Task[None]:
        return asyncio.create_task(self.work(lane, steps, name))

    def turns_of(self, name: str) -> list[int]:
        return sorted({turn for turn, job in self.steps if job == name})

    def longest_wait(self, name: str) -> int:
        turns = self.turns_of(name)
        return max(after - before for before, after in pairwise(turns))


@virtually
async def test_many_jobs_make_a_turn_no_longer_than_one_does() -> None:
    jobs = Jobs()
    await asyncio.gather(*(jobs.start(lane, 200) for lane in "abcde" * 10))

    first, *others = Counter(turn for turn, _ in jobs.steps).values()
    assert max(others) <= STEPS_PER_TURN + 1
    # One grace for each lane, and the first step of each job.
    assert first <= STEPS_PER_TURN + 5 * FREE_STEPS + 50


@virtually
async def test_a_job_alone_works_in_every_turn() -> None:
    jobs = Jobs()
    await jobs.work("a", 10 * STEPS_PER_TURN)

    assert jobs.turn <= 11


@virtually
async def test_a_job_does_not_yield_while_the_budget_lasts() -> None:
    jobs = Jobs()
    await jobs.work("a", STEPS_PER_TURN)

    assert jobs.turn == 0


@virtually
async def test_a_short_job_does_not_wait_behind_long_ones() -> None:
    jobs = Jobs()
    jobs.start("long", 1_000)
    await asyncio.sleep(0)
    assert not jobs.pacer.has_time()
    before = jobs.turn
    await jobs.work("short", FREE_STEPS)

    assert jobs.turn == before


@virtually
async def test_a_crowd_in_other_lanes_does_not_hold_up_a_duty() -> None:
    jobs = Jobs()
    for lane in "ab" * 100:
        jobs.start(lane, 1_000)
    await jobs.start("duty", 200)

    assert jobs.longest_wait("duty") <= 4


@virtually
async def test_all_jobs_of_a_crowded_lane_take_turns() -> None:
    jobs, names = Jobs(), [str(number) for number in range(2 * MAX_WOKEN)]
    await asyncio.gather(*(jobs.start("a", 100, name) for name in names))

    assert max(map(jobs.longest_wait, names)) <= len(names) + 1


@virtually
async def test_cancelled_jobs_block_no_others() -> None:
    jobs = Jobs()
    crowd = [jobs.start("a", 1_000) for _ in range(2 * MAX_WOKEN)]
    last = jobs.start("a", 100, "last")
    for task in crowd:  # Some wait, and some were just woken.
        await asyncio.sleep(0)
        task.cancel()
    await last

    assert not jobs.pacer.lane("a").waiting


@virtually
async def test_slices_have_all_items_in_order() -> None:
    slices = Jobs().pacer.lane("a").slices(range(5), 2)

    assert [part async for part in slices] == [[0, 1], [2, 3], [4]]
