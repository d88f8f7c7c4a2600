"""Waiting for a condition on an event loop."""

import asyncio
from collections.abc import Callable

WAIT_S = 60.0
# A deadline against hanging for a step of milliseconds. A test that waits for the end
# of a connection must prolong the server's shorter timers, or they make it succeed.
STEP_DEADLINE_S = 15.0
LOOK_EVERY_S = 0.005


async def until(condition: Callable[[], bool]) -> None:
    """Return once the condition holds; TimeoutError after a minute."""
    async with asyncio.timeout(WAIT_S):
        while not condition():
            await asyncio.sleep(LOOK_EVERY_S)
