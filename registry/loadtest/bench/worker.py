"""The parent's interface to one load generator process (``worker_main.py``).

Each second, the parent sends an ``Order`` with the number of instances to run. The
worker replies with its measurements since the previous message. When these messages
stop, the worker removes its instances. That also happens if the parent is killed or
suspended, so no load ever runs without supervision.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

import msgspec

from registry.loadtest.bench.mix import Share
from registry.loadtest.bench.tally import Tally
from registry.loadtest.connection import Failed, Target

TICK_S = 1.0
# Parent and worker each give up if the other is silent for this long.
SILENCE_S = 15.0
# How long a worker may take to remove its instances. Any instances that are left after
# that time expire by themselves.
CLEANUP_S = 300.0
MAX_LINE_BYTES = 1024 * 1024
STALLED = "a process of the load generator has ended or stalled"
MODULE = "registry.loadtest.bench.worker_main"


class Order(msgspec.Struct):
    """A message from the parent: the total number of instances, and current tokens."""

    size: int
    share: Share
    logins: dict[str, str]
    ca_file: str


class Worker:
    """The parent's handle of one process."""

    def __init__(self, process: asyncio.subprocess.Process, share: Share) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        self._process, self._share = process, share
        self._orders, self._results = process.stdin, process.stdout

    @classmethod
    async def start(cls, command: Sequence[str], share: Share) -> Worker:
        """Start ``MODULE`` in a new process session.

        That way, Ctrl-C cannot make the worker skip its cleanup.
        """
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            limit=MAX_LINE_BYTES,
            start_new_session=True,
        )
        return cls(process, share)

    async def tick(self, size: int, target: Target) -> Tally:
        """Send the total number of instances, and return the worker's new measurements.

        Raises Failed.
        """
        order = Order(size, self._share, dict(target.logins), target.ca_file)
        try:
            self._orders.write(msgspec.json.encode(order) + b"\n")
            line = await asyncio.wait_for(self._results.readline(), SILENCE_S)
            return msgspec.json.decode(line, type=Tally)
        except OSError, RuntimeError, msgspec.DecodeError:
            self._kill()
            raise Failed(STALLED) from None

    async def stop(self) -> bool:
        """Wait for the worker's cleanup. Return True if it left no instance behind."""
        self._orders.close()
        with suppress(TimeoutError):
            await asyncio.wait_for(self._process.wait(), CLEANUP_S)
        self._kill()
        return await self._process.wait() == 0

    def _kill(self) -> None:
        with suppress(ProcessLookupError):
            self._process.kill()
