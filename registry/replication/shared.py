"""The answer to writes that travel together."""

import asyncio
from collections.abc import Coroutine
from typing import Any


class Shared[T](asyncio.Future[T]):
    """A future that no caller can cancel, since others wait for it.

    A caller that is cancelled ends when this future does.
    """

    def cancel(self, msg: object = None) -> bool:
        return False

    def begin(
        self, work: Coroutine[Any, Any, None], tasks: set[asyncio.Task[None]]
    ) -> None:
        """Start the work that answers. If that is cancelled, so are the callers."""

        def end(task: asyncio.Task[None]) -> None:
            tasks.discard(task)
            asyncio.Future.cancel(self)

        task = self.get_loop().create_task(work)
        tasks.add(task)
        task.add_done_callback(end)

    def fail(self, error: Exception) -> None:
        """Answer with an error."""
        self.set_exception(error)
        self.exception()  # Marks it as read, as its callers may be gone.
