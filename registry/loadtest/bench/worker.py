"""A process of the load generator, and its handle.

The parent sends an order each second, and gets the tally since the last one. When the
orders end, the process removes its instances. So it also does that if its parent is
killed or suspended, and no load ever runs without supervision.
"""

import asyncio
import gc
import os
import resource
import sys
import time
from collections.abc import Sequence
from contextlib import suppress

import msgspec

from registry.loadtest.bench.platform import Platform, Share
from registry.loadtest.bench.tally import Series, Tally
from registry.loadtest.connection import Failed, Target

TICK_S = 1.0
# Either side gives the other up after this time.
SILENCE_S = 15.0
LOOK_S = 0.01
MAX_LINE_BYTES = 1024 * 1024
STALLED = "a process of the load generator has ended or stalled"
# If the hard limit of open files is infinite, macOS allows this many.
_MACOS_FILES = 10_240


class Order(msgspec.Struct):
    """The size of the whole platform, and the present token."""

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
    async def start(cls, command: Sequence[str], share: Share) -> "Worker":
        """Run this module. It gets no Ctrl-C, as it must clean up."""
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            limit=MAX_LINE_BYTES,
            start_new_session=True,
        )
        return cls(process, share)

    async def tick(self, size: int, target: Target) -> Tally:
        """Let it grow to this size. Raises Failed."""
        order = Order(size, self._share, dict(target.logins), target.ca_file)
        try:
            self._orders.write(msgspec.json.encode(order) + b"\n")
            line = await asyncio.wait_for(self._results.readline(), SILENCE_S)
            return msgspec.json.decode(line, type=Tally)
        except (OSError, RuntimeError, msgspec.DecodeError):
            raise Failed(STALLED) from None

    async def stop(self) -> bool:
        """Wait for its cleanup, which has its own deadline. True if nothing is left."""
        self._orders.close()
        return await self._process.wait() == 0


async def _work() -> int:
    orders, loop = asyncio.StreamReader(), asyncio.get_running_loop()
    await loop.connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(orders), sys.stdin
    )
    platform, cpu_s, at_s = None, time.process_time(), time.monotonic()
    with suppress(TimeoutError, BrokenPipeError):
        while line := await asyncio.wait_for(orders.readline(), SILENCE_S):
            order = msgspec.json.decode(line, type=Order)
            if platform is None:
                platform = Platform(Target(order.logins, order.ca_file), order.share)
                delays = asyncio.create_task(_measure_delay(platform))
            else:
                busy = (time.process_time() - cpu_s) / (time.monotonic() - at_s)
                platform.tally.record(Series.CPU, 100 * busy)
            cpu_s, at_s = time.process_time(), time.monotonic()
            platform.target.logins = order.logins
            tally, platform.tally = platform.tally, Tally()
            os.write(sys.stdout.fileno(), msgspec.json.encode(tally) + b"\n")
            await platform.grow(order.size, TICK_S)
    if platform is None:
        return 0
    delays.cancel()
    return 1 if await platform.stop() else 0


async def _measure_delay(platform: Platform) -> None:
    due_s = time.monotonic()
    while True:
        # After a pause, each look that was missed counts, as each request does.
        await asyncio.sleep((due_s := due_s + LOOK_S) - time.monotonic())
        platform.tally.record(Series.DELAY, 1_000 * (time.monotonic() - due_s))


if __name__ == "__main__":
    import uvloop

    from registry.support.private_apis.uvloop_repair import RepairedUvloop

    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    for files in (_MACOS_FILES, most):
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (files, most))
    # A full collection of many clients would look like a pause of the cluster.
    gc.set_threshold(700, 10, 1_000)
    sys.exit(uvloop.run(_work(), loop_factory=RepairedUvloop))
