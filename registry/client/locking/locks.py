"""The locks of one client."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from registry.client.asking.asker import Asker
from registry.client.locking.contender import Contender, Group
from registry.client.locking.lock import Lock, steady_s
from registry.client.locking.requests import LockRequests

# Runs a coroutine on the loop of a blocking client, and returns its result.
Run = Callable[[Coroutine[Any, Any, Any]], Any]


class Locks:
    """Creates lock holders and waiters, and stops them when the client closes."""

    def __init__(self, asker: Asker, clock: Callable[[], float] = steady_s) -> None:
        # For the blocking client: its event loop, and the function that runs a
        # coroutine on that loop. None for the asyncio client. If this is set, locks
        # need ``with``, not ``async with``.
        self.blocking: tuple[asyncio.AbstractEventLoop, Run] | None = None
        self._requests = LockRequests(asker, clock)
        self._all = Group()

    def contender(
        self,
        name: str,
        *,
        ttl_s: float,
        holder: str = "",
        service_id: str = "",
        address: Callable[[], str] = str,
        on_change: Callable[[Lock], None],
        group: Group | None = None,
    ) -> Contender:
        """Create a contender that stops when the client closes or ``group`` ends.

        Raises InvalidRequest.
        """
        return Contender(
            self._requests,
            name,
            ttl_s=ttl_s,
            holder=holder,
            service_id=service_id,
            address=address,
            on_change=on_change,
            groups=[self._all] if group is None else [group, self._all],
        )

    async def close(self) -> None:
        """Stop all holders and waiters, and give them STOP_S to release their locks."""
        try:
            if stopping := self._all.end("the client was closed"):
                await asyncio.wait(stopping)
        finally:
            for contender in tuple(self._all.members):
                await contender.close()
