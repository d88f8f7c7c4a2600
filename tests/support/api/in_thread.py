"""A server in a thread, for commands that run in the test's own thread."""

import asyncio
import threading
from concurrent.futures import Future
from contextlib import contextmanager

from structlog.testing import capture_logs

from bench.launchers.waiting import MAX_WAIT_S
from tests.support.api.harness import running


@contextmanager
def in_thread(**options):
    """Yield the harness, and a function that runs a coroutine in its thread."""
    started, over = Future(), threading.Event()

    async def serve():
        async with running(**options) as harness:
            started.set_result((harness, asyncio.get_running_loop()))
            await asyncio.to_thread(over.wait)

    def do(work):
        return asyncio.run_coroutine_threadsafe(work, loop).result(MAX_WAIT_S)

    thread = threading.Thread(target=lambda: asyncio.run(serve()))
    with capture_logs():
        thread.start()
        try:
            harness, loop = started.result(MAX_WAIT_S)
            yield harness, do
        finally:
            over.set()
            thread.join()
