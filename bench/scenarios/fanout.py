"""How long one turn holds the loop while thousands of streams get a change.

In CPU time of each callback, without sockets: a slice of the streams is written to in
each, and what the kernel takes for it comes after, between the callbacks.
"""

import asyncio

from bench.scenarios.stall import Stopwatch
from registry.protocols.native.stream.client_stream import Stream
from registry.protocols.native.stream.event_text import Block
from tests.support.watching import Replica

CHANGES = 10


class _Counting:
    """A wire that is never full."""

    is_full = False

    def __init__(self) -> None:
        self.blocks = 0

    def write(self, block: Block) -> None:
        """Count."""
        self.blocks += 1

    async def drained(self) -> None:
        """It is."""


def longest_callback_ms(streams: int) -> float:
    """Tell so many streams of some changes; return the longest callback."""
    watch = Stopwatch()
    with watch.watching():
        return asyncio.run(_tell(streams, watch))


async def _tell(streams: int, watch: Stopwatch) -> float:
    replica = Replica()
    replica.log.register("a")
    wires = [_Counting() for _ in range(streams)]
    following = [
        asyncio.create_task(replica.feed.follow(Stream(wire, frozenset({"web"}), 1)))
        for wire in wires
    ]
    await _until(wires, 1)
    watch.take_ms()
    for number in range(CHANGES):
        replica.log.register("a", port=9000 + number)
        await _until(wires, 2 + number)
    longest_ms = watch.take_ms()
    for task in following:
        task.cancel()
    await asyncio.wait(following)
    return longest_ms


async def _until(wires: list[_Counting], blocks: int) -> None:
    """Wait until everybody was told so often, without a long look at all of them."""
    for wire in wires:
        while wire.blocks < blocks:
            await asyncio.sleep(0)
