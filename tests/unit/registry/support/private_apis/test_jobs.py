"""A handler can do in a job what it does in a task."""

import asyncio

import pytest
import uvloop

from registry.support.private_apis.jobs import MAX_RUN_S, Job, Jobs


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_time_outs_and_cancelling_work_as_in_a_task(run):
    seen = []

    async def spin():
        while True:
            await asyncio.sleep(0)

    async def handle(steps):
        seen.append(await asyncio.gather(asyncio.sleep(0, "a"), asyncio.sleep(0, "b")))
        for endless in (asyncio.Event().wait, spin):
            try:
                async with asyncio.timeout(0.001):
                    await endless()
            except TimeoutError:
                seen.append("time-out")
        steps.put_nowait("waits")
        try:
            async with asyncio.timeout(60):
                await asyncio.Event().wait()
        except asyncio.CancelledError:
            steps.put_nowait("cancelled")

    async def scenario():
        steps = asyncio.Queue()
        job = Job(handle(steps).__await__())
        Jobs(lambda: 0.0, after=lambda: None).add(job)
        async with asyncio.timeout(10):
            await steps.get()
            job.cancel()
            seen.append(await steps.get())

    run(scenario())
    assert seen == [["a", "b"], "time-out", "time-out", "cancelled"]


async def test_slow_jobs_take_several_turns_in_their_order():
    done, turns = [], []

    async def work(number):
        done.append(number)

    jobs = Jobs(lambda: len(done) * 0.6 * MAX_RUN_S, lambda: turns.append(done[:]))
    for number in range(3):
        jobs.add(Job(work(number).__await__()))
    for _ in range(2):
        await asyncio.sleep(0)

    assert turns == [[0, 1], [0, 1, 2]]
