"""The least that uvloop needs for an http check: connect, send, receive, close.

It has no time-out and no parser. Its arguments are the port and the number of the fake
instances, the checks that begin together, and the interval. It begins at SIGUSR1.
"""

import asyncio
import gc
import signal
import sys
from itertools import cycle
from typing import cast

import uvloop

from bench.fakes.instances import host

REQUEST = b"GET /health HTTP/1.1\r\nHost: instance\r\nConnection: close\r\n\r\n"


class _Check(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.write(REQUEST)

    def data_received(self, data: bytes) -> None:
        self._transport.close()


async def _check(port: int, count: int, together: int, interval_s: float) -> None:
    loop = asyncio.get_running_loop()
    hosts = cycle([host(n) for n in range(count)])
    begin = asyncio.Event()
    loop.add_signal_handler(signal.SIGUSR1, begin.set)
    gc.freeze()
    print("ready", flush=True)
    await begin.wait()
    due_s = loop.time()
    async with asyncio.TaskGroup() as tasks:
        while True:
            for _ in range(together):
                tasks.create_task(loop.create_connection(_Check, next(hosts), port))
            due_s += interval_s * together / count
            await asyncio.sleep(due_s - loop.time())


if __name__ == "__main__":
    port, count, together = map(int, sys.argv[1:4])
    uvloop.run(_check(port, count, together, float(sys.argv[4])))
