"""Starts background tasks, which outlive the call that started them."""

import asyncio
from collections.abc import Coroutine
from contextvars import Context
from typing import Any


def in_background[T](work: Coroutine[Any, Any, T], *, name: str) -> asyncio.Task[T]:
    """Start a task without the caller's context variables.

    These variables hold the application's current trace and log fields. If the task
    inherited them, every later report or heartbeat would be attributed to the one
    request that started the task.
    """
    return asyncio.create_task(work, name=name, context=Context())
