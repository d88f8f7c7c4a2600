"""Keeps a background task running: logs an unexpected exception and starts it again."""

import asyncio
from collections.abc import Awaitable, Callable

import structlog

from registry.ports import TaskObserver

RESTART_S = 1.0

log = structlog.get_logger()


async def supervise(
    duty: Callable[[], Awaitable[None]], *, name: str, observer: TaskObserver
) -> None:
    """Run ``duty``, which never returns by itself, until cancelled.

    ``observer`` hears of each failure, since one that repeats stops the duty for good.
    """
    own = asyncio.current_task()
    while True:
        # In a task of its own: if a child fails while a task group only waits for its
        # children, Python 3.11 leaves the group's task marked as cancelled.
        running = asyncio.ensure_future(duty())
        try:
            await running
        except* Exception:
            log.exception("Background task failed and starts again", duty=name)
            observer.observe_task_failure(name)
        if own is not None and own.cancelling():
            # A task group that raises other errors swallows the cancellation.
            raise asyncio.CancelledError
        await asyncio.sleep(RESTART_S)
