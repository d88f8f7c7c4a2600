"""Tells the registry that the client needed a service, and found no instance.

Such a failed lookup is called a miss. The registry cannot see lookups that the client
answers from its in-memory list. So the client repeats the lookup as a read request to
the registry. That request needs no extra permission, and does no harm if the service
has an instance again.
"""

import asyncio
import logging
from contextlib import suppress

from registry.client.asking.asker import Asker
from registry.client.asking.queries import service_path
from registry.client.background import in_background
from registry.client.errors import RegistryError

# The pause before each read request that reports a failed lookup to the registry. It
# has two purposes. First, these requests count against the client's retry budget, and
# spacing them out leaves most of that budget to other requests. Second, it gives a
# starting program time to register, so that the request can name the program's service
# as the caller.
BEFORE_READ_S = 0.5
# The pause after each batch of reports. A batch has one read request for each service
# that had no instance.
PAUSE_S = 5.0
MAX_PENDING = 1_000
# The timeout for sending the queued reports when the client closes.
CLOSE_S = 1.0

_log = logging.getLogger("registry.client")


class Misses:
    """Reports lookups that found no instance, from a background task.

    Invariant: the task runs from the first ``start`` to ``close``.
    """

    def __init__(self, asker: Asker) -> None:
        self._asker = asker
        # Maps each service without an instance to the tags and the zone of the failed
        # lookup. Threads add entries without a lock, so the task iterates over a copy.
        self._pending: dict[str, tuple[tuple[str, ...], str]] = {}
        self._added = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start sending, on the running loop."""
        if self._task is None:
            self._task = in_background(self._run(), name="registry misses")

    def add(self, name: str, tags: tuple[str, ...] = (), zone: str = "") -> None:
        """Queue a report that a lookup found no instance. Any thread may call this."""
        pending = self._pending
        if self._task and name not in pending and len(pending) < MAX_PENDING:
            pending[name] = tags, zone
            # RuntimeError means that the event loop is closed.
            with suppress(RuntimeError):
                self._task.get_loop().call_soon_threadsafe(self._added.set)

    async def close(self) -> None:
        """Send the queued reports, since a script often exits after a failed lookup."""
        if self._task is None:
            return
        self._task.cancel()
        await asyncio.wait([self._task])
        with suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_S):
                await self._send(wait_s=0.0)

    async def _run(self) -> None:
        while True:
            await self._added.wait()
            self._added.clear()
            await self._send(wait_s=BEFORE_READ_S)
            await asyncio.sleep(PAUSE_S)

    async def _send(self, *, wait_s: float) -> None:
        for name, (tags, zone) in self._pending.copy().items():
            await asyncio.sleep(wait_s)
            try:
                await self._asker.read_extra(service_path(name, tag=tags, zone=zone))
            except RegistryError as error:
                _log.debug("The miss of %s was not reported: %s", name, error)
            except Exception:
                # A bug must not end this task, or no more failed lookups would be
                # reported.
                _log.exception("The report of a miss failed unexpectedly")
            self._pending.pop(name, None)
