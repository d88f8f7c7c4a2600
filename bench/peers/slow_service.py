"""Instances of a service, of which the first serves a single call at a time.

    python -m bench.peers.slow_service COUNT HOLD_MS

Each call takes the same time everywhere, and none of it is CPU time: it is held back
and then answered. The first instance has a queue with one worker; the others take as
many calls at a time as come. It says its ports as JSON, in order.
"""

import asyncio
import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import uvloop

from bench.launchers.ports import LOOPBACK
from bench.load.cores import pin

HEAD_END = b"\r\n\r\n"
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
FULL = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n"
# A call that would wait for longer is refused at once.
MAX_WAITING_S = 30.0
END_S = 15.0


@contextmanager
def slow_services(count: int, hold_ms: float, core: int) -> Iterator[list[int]]:
    """Run so many in one process on a core; give their ports, the slow one's first."""
    command = [sys.executable, "-m", __name__, str(count), str(hold_ms)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout is not None
            found: list[int] = json.loads(process.stdout.readline())
            pin([process.pid], [core])
            yield found
        finally:
            process.terminate()
            process.wait(END_S)


class Queue:
    """When calls are answered that come to one worker, or to as many as wanted. Pure.

    A worker begins a call when it has finished the one before.
    """

    def __init__(self, hold_s: float, *, is_single: bool) -> None:
        self._hold_s = hold_s
        self._is_single = is_single
        self._free_s = 0.0

    def take(self, now_s: float) -> float | None:
        """Return when a call that comes now is answered; None: it is refused."""
        if not self._is_single:
            return now_s + self._hold_s
        begun_s = max(now_s, self._free_s)
        if begun_s - now_s > MAX_WAITING_S:
            return None
        self._free_s = begun_s + self._hold_s
        return self._free_s


class _Calls(asyncio.Protocol):
    """One connection; requests without bodies, one under way at a time."""

    def __init__(self, queue: Queue) -> None:
        self._queue = queue
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._data = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport  # type: ignore[assignment]  # uvloop's own class

    def data_received(self, data: bytes) -> None:
        self._data += data
        if not self._data.endswith(HEAD_END):
            return
        self._data = b""
        at_s = self._queue.take(self._loop.time())
        if at_s is None:
            self._answer(FULL)
        else:
            self._loop.call_at(at_s, self._answer, OK)

    def _answer(self, data: bytes) -> None:
        assert self._transport is not None
        if not self._transport.is_closing():
            self._transport.write(data)


async def _serve(count: int, hold_s: float) -> None:
    loop = asyncio.get_running_loop()
    queues = [Queue(hold_s, is_single=number == 0) for number in range(count)]
    servers = [
        await loop.create_server(partial(_Calls, queue), LOOPBACK, 0)
        for queue in queues
    ]
    ports = [server.sockets[0].getsockname()[1] for server in servers]
    sys.stdout.write(json.dumps(ports) + "\n")
    sys.stdout.flush()
    await asyncio.Event().wait()


if __name__ == "__main__":
    uvloop.run(_serve(int(sys.argv[1]), float(sys.argv[2]) / 1000))
