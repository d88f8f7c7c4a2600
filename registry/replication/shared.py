"""A future that is shared by all tasks whose writes are proposed together."""

import asyncio
from collections.abc import Coroutine
from typing import Any


class Shared[T](asyncio.Future[T]):
    """A future that no waiting task can cancel, since others wait for it too.

    A task that is cancelled keeps waiting until this future is done.
    """

    def cancel(self, msg: object = None) -> bool:
        return False

    def begin(
        self, work: Coroutine[Any, Any, None], tasks: set[asyncio.Task[None]]
    ) -> None:
        """Start the task that resolves this future.

        If the task is cancelled, so are the tasks that wait for the future.
        """

        def end(task: asyncio.Task[None]) -> None:
            tasks.discard(task)
            asyncio.Future.cancel(self)

        task = self.get_loop().create_task(work)
        tasks.add(task)
        task.add_done_callback(end)

    def fail(self, error: Exception) -> None:
        """Resolve this future with an error."""
        self.set_exception(error)
        self.exception()  # Marks the error as retrieved, in case no task waits.
