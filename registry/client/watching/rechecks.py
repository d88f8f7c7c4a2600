"""Reads a service's instance list again when calls to it fail or are overdue.

The list may be outdated in that case. The event stream is not enough: the client
notices a frozen replica only after the stream has been silent for 40 s. A read, in
contrast, switches to another replica after a second.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress

from registry.client.background import in_background
from registry.client.errors import RegistryError

# A client begins at most one recheck in this time, however many calls fail.
EVERY_S = 3.0

_log = logging.getLogger("registry.client")


class Rechecks:
    """Re-reads a service's list in a background task when calls to the service fail.

    Invariant: the task runs from the first ``start`` to ``close``.
    """

    def __init__(self, recheck: Callable[[str], Awaitable[None]]) -> None:
        self._recheck = recheck
        # The services to read again, oldest first. Threads add entries without a lock.
        self._pending: dict[str, None] = {}
        self._added = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start on the running loop."""
        if self._task is None:
            self._task = in_background(self._run(), name="registry rechecks")

    def add(self, name: str) -> None:
        """Request a recheck of a service, without blocking. Any thread may call it."""
        if self._task and name not in self._pending:
            self._pending[name] = None
            with suppress(RuntimeError):  # The loop is closed.
                self._task.get_loop().call_soon_threadsafe(self._added.set)

    async def close(self) -> None:
        """End the task."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            while not self._pending:
                await self._added.wait()
                self._added.clear()
            name, next_s = next(iter(self._pending.copy())), loop.time() + EVERY_S
            del self._pending[name]
            try:
                async with asyncio.timeout_at(next_s):
                    await self._recheck(name)
            except (RegistryError, TimeoutError) as error:
                _log.debug("%s could not be read again: %r", name, error)
            except Exception:
                # A bug must not end this task, or no list would be checked again.
                _log.exception("Reading a service again failed unexpectedly")
            await asyncio.sleep(next_s - loop.time())
