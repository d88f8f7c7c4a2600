"""A thread for work that waits for the disk. Implements `cluster.ports.Worker`.

Each commit passes through this thread. So the worker uses only one C queue and one
``call_soon_threadsafe``, which take 14 to 20 microseconds per round trip. With an
executor and its futures, a round trip takes 50% longer. The thread is not a daemon, so
the interpreter does not exit during a write.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from threading import Thread

from cluster.errors import StartRefused

# The limit of the job queue. It is far above the usual length, since callers wait for
# their jobs before they submit more.
_WAITING_JOBS = 1024


class ThreadWorker:
    """One thread that runs jobs in the order of their submission.

    ``submit`` and ``close`` are called on the event loop. Raises StartRefused if the
    system allows no more threads.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        *,
        name: str = "storage",
        close_deadline_s: float = 30.0,
    ) -> None:
        self._loop = loop
        self._close_deadline_s = close_deadline_s
        self._jobs: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._closed = False
        self._ended: asyncio.Future[None] = loop.create_future()
        self._thread = Thread(target=self._run, name=name, daemon=False)
        try:
            self._thread.start()
        except RuntimeError as error:
            message = (
                "no thread can be started: allow more (ulimit -u, TasksMax= of systemd,"
                " the limit of processes of the container)"
            )
            raise StartRefused(message) from error

    def submit[T](
        self,
        job: Callable[[], T],
        done: Callable[[T], None],
        failed: Callable[[BaseException], None],
    ) -> None:
        """Run ``job`` in the thread, then ``done`` or ``failed`` on the event loop.

        Raises RuntimeError if the worker is closed, or too many jobs wait.
        """
        if self._closed:
            raise RuntimeError("the worker is closed")
        if self._jobs.qsize() >= _WAITING_JOBS:
            raise RuntimeError("too many jobs wait for the worker")

        def run() -> None:
            try:
                result = job()
            except BaseException as error:
                self._hand_back(failed, error)
            else:
                self._hand_back(done, result)

        self._jobs.put(run)

    async def close(self) -> None:
        """Finish all jobs and their callbacks, and end the thread.

        Raises TimeoutError if a job takes too long, for example on a hanging disk.
        """
        if not self._closed:
            self._closed = True
            self._jobs.put(None)
        async with asyncio.timeout(self._close_deadline_s):
            await asyncio.shield(self._ended)
        self._thread.join(self._close_deadline_s)

    def _run(self) -> None:
        while (run := self._jobs.get()) is not None:
            run()
            # Free the memory now: the job may hold a whole snapshot.
            del run
        self._hand_back(self._end, None)

    def _end(self, _: None) -> None:
        if not self._ended.done():
            self._ended.set_result(None)

    def _hand_back[T](self, callback: Callable[[T], None], value: T) -> None:
        # RuntimeError means that the event loop is closed, so nothing waits for the
        # result.
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(callback, value)
