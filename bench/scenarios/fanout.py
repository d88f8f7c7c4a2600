"""How long one turn holds the loop while thousands of streams get a change.

Each callback writes to a slice of the streams, and its CPU time is measured. There are
no sockets, because the kernel does its work between the callbacks.
"""

import asyncio

from bench.fakes.catalog import AgreedMachine
from bench.fakes.watching import WatchedCatalog
from bench.scenarios import large_catalog
from bench.scenarios.stall import Stopwatch
from registry.protocols.native.stream.client_stream import Stream
from registry.protocols.native.stream.event_text import Block

CHANGES = 10


class _Counting:
    """A wire that is never full."""

    is_full = False

    def __init__(self) -> None:
        self.blocks = 0

    def write(self, block: Block) -> None:
        self.blocks += 1

    async def drained(self) -> None:
        pass


def longest_callback_ms(streams: int) -> float:
    """Send some changes to this many streams; return the longest callback."""
    watch = Stopwatch()
    with watch.watching():
        return asyncio.run(_tell(streams, watch))


async def _tell(streams: int, watch: Stopwatch) -> float:
    replica = WatchedCatalog(AgreedMachine())
    await _register(replica, port=8500)
    wires = [_Counting() for _ in range(streams)]
    following = [
        asyncio.create_task(replica.feed.follow(Stream(wire, frozenset({"web"}), 1)))
        for wire in wires
    ]
    await _until(wires, 1)
    watch.take_ms()
    for number in range(CHANGES):
        await _register(replica, port=9000 + number)
        await _until(wires, 2 + number)
    longest_ms = watch.take_ms()
    for task in following:
        task.cancel()
    await asyncio.wait(following)
    return longest_ms


async def _register(replica: WatchedCatalog, port: int) -> None:
    command = large_catalog.command(0, name="web", port=port, metadata={})
    deadline_s = asyncio.get_running_loop().time() + 5.0
    await replica.consensus.propose(command, deadline_s=deadline_s)


async def _until(wires: list[_Counting], blocks: int) -> None:
    """Wait until each wire has got this many blocks, without a long callback."""
    for wire in wires:
        while wire.blocks < blocks:
            await asyncio.sleep(0)
