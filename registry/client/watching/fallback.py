"""Decides when to stop waiting for a service's first read, and use the disk cache.

If the read gets no response within PATIENCE_S, and the cache has a list, all replicas
are probed concurrently:

- If no replica is ready within PROBE_S, the cached list is used.
- If a replica is ready, the read gets LAST_WAIT_S more before the cached list is used.

Without the probe, the read would need seconds to find out that all replicas hang.
"""

import asyncio
import math
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

from registry.client.asking.asker import URGENT_TRY_S, Asker, now_s
from registry.client.asking.transport import FAILURES, Transport
from registry.client.errors import ClientClosed, Refused, Unavailable
from registry.client.watching.disk_cache import DiskCache
from registry.client.watching.list_files import SavedList

PATIENCE_S = 0.1
PROBE_S = 0.7
# If the read is slow but a replica responds to ``GET /ready``, the read gets this much
# more time before the list on disk is used. The read needs that time to give up on a
# frozen replica, and to ask the next replica.
LAST_WAIT_S = URGENT_TRY_S + 0.4
# To find out whether all replicas are down, the client sends ``GET /ready`` to each of
# them. It remembers the result for this long, and reuses it for other services.
REMEMBERED_S = 3.0


class Fallback:
    """Uses a list from disk if the first read of a service fails or takes too long."""

    def __init__(self, asker: Asker, transport: Transport, cache: DiskCache) -> None:
        self._asker, self._transport, self._cache = asker, transport, cache
        self._probing = asyncio.Lock()
        self._is_down, self._probed_s = False, -math.inf

    async def race[T](
        self,
        read: Callable[[], Coroutine[Any, Any, T]],
        name: str,
        *,
        is_in_url: bool = False,
    ) -> T | SavedList:
        """Return the result of ``read``.

        If no replica responds, return the saved list.
        """
        if not self._cache.is_on:
            return await read()
        reading = asyncio.create_task(read(), name=f"read {name}")
        waiting = asyncio.create_task(self._saved(reading, name, is_in_url))
        try:
            await asyncio.wait([reading, waiting], return_when=asyncio.FIRST_COMPLETED)
            if not _is_answered(reading):
                saved = await waiting
                if saved and not _is_answered(reading):
                    return saved
            return await reading
        finally:
            for task in (reading, waiting):
                task.cancel()
            await asyncio.gather(reading, waiting, return_exceptions=True)

    async def _saved(
        self, reading: asyncio.Task[Any], name: str, is_in_url: bool
    ) -> SavedList | None:
        await asyncio.wait([reading], timeout=PATIENCE_S)
        saved = await self._cache.load(name, is_in_url=is_in_url)
        if isinstance(saved, str):
            is_needed = reading.done() or await self._finds_all_down()
            if is_needed and not _is_answered(reading):
                self._cache.explain(name, saved)
            return None
        if not reading.done() and not await self._finds_all_down():
            await asyncio.wait([reading], timeout=LAST_WAIT_S)
            if not reading.done():
                self._is_down, self._probed_s = True, now_s()
        return saved

    async def _finds_all_down(self) -> bool:
        async with self._probing:
            if now_s() >= self._probed_s + REMEMBERED_S:
                urls = self._asker.replicas.urls
                are_ready = await asyncio.gather(*map(self._is_ready, urls))
                self._is_down, self._probed_s = not any(are_ready), now_s()
            return self._is_down

    async def _is_ready(self, url: str) -> bool:
        with suppress(*FAILURES, ClientClosed):
            answer = await self._transport.exchange(
                url, "GET", "/ready", None, within_s=PROBE_S
            )
            return answer.status < 500
        self._asker.replicas.mark_silent(url, now_s())
        return False


def _is_answered(reading: asyncio.Task[Any]) -> bool:
    """True if the read has ended with a list, or with the registry's refusal.

    An error page from a load balancer does not count as a response of the registry.
    """
    if not reading.done():
        return False
    error = reading.exception()
    if isinstance(error, Refused):
        return error.status in (401, 403) or (bool(error.code) and error.status < 500)
    return not isinstance(error, Unavailable)
