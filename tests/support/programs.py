"""Short programs beside a scripted replica, on the test's own event loop."""

import asyncio
import os
import signal
from asyncio.subprocess import DEVNULL, PIPE, STDOUT, Process
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from bench.launchers.replica import TOP, environment

# Only what hangs meets it.
END_S = 100.0


@asynccontextmanager
async def program(*command: str, **settings: str) -> AsyncIterator[Process]:
    """Run a command; what it says comes by ``line``. It ends with the ``with``."""
    async with asyncio.timeout(END_S):
        process = await asyncio.create_subprocess_exec(
            *command,
            cwd=TOP,
            env=environment(settings),
            stdin=DEVNULL,
            stdout=PIPE,
            stderr=STDOUT,
            start_new_session=True,
        )
        try:
            yield process
        finally:
            # All that it has begun: nothing may hold its end of the pipe.
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.wait()
            # The wait can end before the pipe does, and no public method closes that.
            process._transport.close()
            await asyncio.sleep(0)


async def line(process: Process) -> str:
    """Return the next line that it says."""
    assert process.stdout is not None
    return (await process.stdout.readline()).decode().strip()
