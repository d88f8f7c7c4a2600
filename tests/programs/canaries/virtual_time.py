"""Runs replicas and the library in virtual time, with seeded chance."""

import asyncio
import logging
import random as shared_random
import time
from logging.handlers import BufferingHandler
from random import Random
from unittest.mock import patch

from structlog.testing import capture_logs

from registry.client.calling import reporter, trials
from tests.support.simulation.loop import SimLoop


def simulate(main, seed):
    """Return the result of ``await main(spawn)``. Spawned tasks end with it."""
    loop, random = SimLoop(), Random(seed)
    # Background tasks survive their defects, and only log them.
    defects = BufferingHandler(capacity=1_000_000)
    defects.setLevel(logging.ERROR)
    # The library's hot path has no clock and no generator to inject.
    with (
        patch.object(time, "monotonic", loop.time),
        patch.object(shared_random, "random", random.random),
        patch.object(reporter, "_random", random),
        patch.object(trials, "_random", random),
        patch.object(logging.root, "handlers", [defects]),
        capture_logs() as logged,
        asyncio.Runner(loop_factory=lambda: loop) as runner,
    ):
        result = runner.run(_run(main))
    errors = [line for line in logged if line["log_level"] in ("error", "exception")]
    assert not errors, errors[0]
    assert not defects.buffer, defects.format(defects.buffer[0])
    return result


async def _run(main):
    async with asyncio.TaskGroup() as tasks:
        result = await main(tasks.create_task)
        for task in asyncio.all_tasks() - {asyncio.current_task()}:
            task.cancel()
    return result
