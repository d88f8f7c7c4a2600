"""One process of the load generator. The module ``worker`` controls it."""

import asyncio
import gc
import os
import resource
import sys
import time
from contextlib import suppress

import msgspec
import uvloop

from registry.loadtest.bench.platform import Platform
from registry.loadtest.bench.tally import Series, Tally
from registry.loadtest.bench.worker import SILENCE_S, TICK_S, Order
from registry.loadtest.connection import Target
from registry.support.private_apis.uvloop_repair import RepairedUvloop

LOOK_S = 0.01
# The number of open files that macOS allows if the hard limit is infinite.
_MACOS_FILES = 10_240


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
                meter = _DelayMeter(platform)
                delays = asyncio.create_task(meter.run())
            else:
                busy = (time.process_time() - cpu_s) / (time.monotonic() - at_s)
                platform.tally.record(Series.CPU, 100 * busy)
            cpu_s, at_s = time.process_time(), time.monotonic()
            # Record how long this process was delayed, before we send the measurements.
            # After a pause of this process, the meter's own timer may not have fired
            # yet. The parent would then see slow responses without the delay that
            # explains them, and would blame the cluster.
            meter.look()
            platform.target.logins = order.logins
            tally, platform.tally = platform.tally, Tally()
            os.write(sys.stdout.fileno(), msgspec.json.encode(tally) + b"\n")
            await platform.grow(order.size, TICK_S)
    if platform is None:
        return 0
    delays.cancel()
    return 1 if await platform.stop() else 0


class _DelayMeter:
    """Records how long this process waits for a core."""

    def __init__(self, platform: Platform) -> None:
        self._platform, self._due_s = platform, time.monotonic()

    async def run(self) -> None:
        while True:
            await asyncio.sleep(self._due_s - time.monotonic())
            self.look()

    def look(self) -> None:
        # After this process was paused, record a delay for every timer tick that it
        # missed. That makes the delays comparable with the latencies, because one pause
        # also produces many high latencies: one for each request that it delays.
        while (late_s := time.monotonic() - self._due_s) >= 0:
            self._platform.tally.record(Series.DELAY, 1_000 * late_s)
            self._due_s += LOOK_S


if __name__ == "__main__":
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    for files in (_MACOS_FILES, most):
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (files, most))
    # Make full garbage collections rare: with many clients, such a collection would
    # look like a stall of the cluster.
    gc.set_threshold(700, 10, 1_000)
    sys.exit(uvloop.run(_work(), loop_factory=RepairedUvloop))
