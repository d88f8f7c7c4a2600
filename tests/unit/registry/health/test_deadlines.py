"""Time-outs that share timers behave like those of asyncio."""

import asyncio
from contextlib import asynccontextmanager
from itertools import product

from registry.health.deadlines import Deadline, Deadlines
from tests.support.simulation.virtual import virtually


async def outcome(within, outer_s, inner_s, work_s, cancel_s):
    loop, seen = asyncio.get_running_loop(), []
    began_s = loop.time()
    loop.call_later(cancel_s, asyncio.current_task().cancel)
    try:
        async with within(outer_s):
            try:
                async with within(inner_s):
                    await asyncio.sleep(work_s)
            except TimeoutError:
                seen.append("inner")
            await asyncio.sleep(1.25)
    except (TimeoutError, asyncio.CancelledError) as error:
        seen.append(type(error))
    return seen, round(loop.time() - began_s, 2)


@virtually
async def test_nested_and_cancelled_time_outs_end_like_those_of_asyncio():
    deadlines = Deadlines()

    @asynccontextmanager
    async def shared(after_s):
        with Deadline(deadlines, after_s):
            yield

    cases = list(product((1, 2, 9), (1, 2, 9), (0.5, 1.5, 5), (1, 2, 9)))
    ours = await asyncio.gather(*(outcome(shared, *case) for case in cases))

    assert ours == await asyncio.gather(*(outcome(asyncio.timeout, *c) for c in cases))
    assert not deadlines._due
