"""Keeps a background task running: logs any crash, and restarts the task."""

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

    Each failure is reported to ``observer``, since a failure that keeps recurring means
    that the task never does its work.
    """
    own = asyncio.current_task()
    while True:
        # Run ``duty`` in its own task, because of a Python 3.11 behaviour: if a child
        # task fails while its task group is only waiting for the children, the task
        # that runs the group stays marked as cancelled.
        running = asyncio.ensure_future(duty())
        try:
            await running
        except* Exception:
            log.exception("Background task failed and starts again", duty=name)
            observer.observe_task_failure(name)
        if own is not None and own.cancelling():
            # Raise the cancellation again: a task group swallows it if the group also
            # raises other errors.
            raise asyncio.CancelledError
        await asyncio.sleep(RESTART_S)
