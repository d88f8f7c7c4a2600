"""Runs a coroutine test in virtual time: a second costs nothing, no clock is real."""

import asyncio
import functools
from collections.abc import Callable, Coroutine
from typing import Any

from tests.support.simulation.loop import SimLoop


def virtually(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Make ``test`` an ordinary function that runs on a loop in virtual time."""

    @functools.wraps(test)
    def run(**parameters: Any) -> None:
        loop = SimLoop()
        try:
            loop.run_until_complete(test(**parameters))
        finally:
            loop.run_until_complete(_end_all())
            loop.close()

    return run


async def _end_all() -> None:
    """End what the test has left running: the loop is not to be run again."""
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
