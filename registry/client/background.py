"""Starts the work that goes on after the call that needed it first."""

import asyncio
from collections.abc import Coroutine
from contextvars import Context
from typing import Any


def in_background[T](work: Coroutine[Any, Any, T], *, name: str) -> asyncio.Task[T]:
    """Start a task without the caller's context variables.

    They hold the application's current trace and log fields. With them, every later
    report or heartbeat would belong to the one request that started the task.
    """
    return asyncio.create_task(work, name=name, context=Context())
