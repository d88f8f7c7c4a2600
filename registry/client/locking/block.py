"""The ``async with`` block of a lock, which is cancelled at a loss."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from registry.client.locking.contender import Contender
from registry.client.locking.lock import Lock

# Makes the contender, with this ``on_change``.
NewContender = Callable[[Callable[[Lock], None]], Contender]


@asynccontextmanager
async def holding(new: NewContender, wait_s: float | None) -> AsyncIterator[Lock]:
    """Wait for a lock, and release it when the block has ended.

    Raises LockLost if the lock was lost before that, also if the block did not notice.
    """
    scope = asyncio.timeout(None)

    def cancel_at_loss(lock: Lock) -> None:
        if not lock.is_held and not scope.expired():
            scope.reschedule(0)

    contender = new(cancel_at_loss)
    try:
        lock = await contender.acquire(wait_s)
        try:
            async with scope:
                yield lock
        except TimeoutError:
            if not scope.expired():
                raise
        lock.check()
    finally:
        await asyncio.shield(contender.release())
