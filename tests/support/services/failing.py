"""Real HTTP services in a process of their own, which fail on demand.

Run as a module it serves so many until its standard input ends, which it does with the
test however that ends. Each line that it reads sets a mood, or none, and is answered by
one line of counts. Its calls are thus neither slowed nor hidden by the test's own work.
"""

import asyncio
import contextlib
import socket
import subprocess
import sys
from enum import StrEnum
from typing import Self

import msgspec

from bench.launchers.ports import LOOPBACK
from bench.launchers.replica import TOP

END_S = 30.0
# How long a slow one thinks.
SLOW_S = 0.3
# What is asked here is a probe, everything else a call.
HEALTH = "/health"


class Mood(StrEnum):
    """How calls and probes are answered."""

    FINE = "fine"
    # By a 500.
    FAILING = "failing"
    # Not at all, until the client gives up.
    HANGING = "hanging"
    SLOW = "slow"
    # It does not listen: connections are refused, at a port that stays ours.
    REFUSING = "refusing"


class Counted(msgspec.Struct, frozen=True):
    """What a service has seen since it began."""

    calls: int
    probes: int
    # Calls, since its mood was set last.
    max_at_once: int


class _Order(msgspec.Struct, frozen=True):
    """A line that the process reads."""

    number: int
    mood: Mood | None = None


class FailingService:
    """One of them, as the test sees it; to be used from one thread."""

    def __init__(self, of: FailingServices, number: int, port: int) -> None:
        self.host = LOOPBACK
        self.port = port
        self._of = of
        self._number = number

    @property
    def address(self) -> str:
        """``host:port``."""
        return f"{self.host}:{self.port}"

    def become(self, mood: Mood) -> None:
        """Set the mood; returns when whatever comes next finds it so."""
        self._of.order(_Order(self._number, mood))

    @property
    def counted(self) -> Counted:
        """What it has seen up to now."""
        return self._of.order(_Order(self._number))


class FailingServices:
    """Runs so many while the `with` lasts; all are fine as it begins."""

    def __init__(self, count: int) -> None:
        self.services: list[FailingService] = []
        self._count = count
        self._process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        self._process = subprocess.Popen(
            [sys.executable, "-m", __name__, str(self._count)],
            cwd=TOP,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        ports = msgspec.json.decode(self._line(), type=list[int])
        self.services = [FailingService(self, n, port) for n, port in enumerate(ports)]
        return self

    def __exit__(self, *_: object) -> None:
        assert self._process is not None
        self._process.kill()
        self._process.wait(END_S)
        for stream in (self._process.stdin, self._process.stdout):
            assert stream is not None
            with contextlib.suppress(BrokenPipeError):
                stream.close()

    def __getitem__(self, number: int) -> FailingService:
        """Return one of them."""
        return self.services[number]

    def order(self, order: _Order) -> Counted:
        """Have the process do something; return the counts of the service meant."""
        assert self._process is not None
        assert self._process.stdin is not None
        self._process.stdin.write(msgspec.json.encode(order) + b"\n")
        self._process.stdin.flush()
        return msgspec.json.decode(self._line(), type=Counted)

    def _line(self) -> bytes:
        assert self._process is not None
        assert self._process.stdout is not None
        return self._process.stdout.readline()


class _Served:
    """One service, inside of the process."""

    def __init__(self) -> None:
        # Bound and never listening: so the number stays ours while it refuses.
        self._reserved = self._socket(0)
        self.port: int = self._reserved.getsockname()[1]
        self._mood = Mood.FINE
        self._server: asyncio.Server | None = None
        self._open: set[asyncio.StreamWriter] = set()
        self._calls = self._probes = self._at_once = self._max_at_once = 0

    @property
    def counted(self) -> Counted:
        return Counted(self._calls, self._probes, self._max_at_once)

    async def become(self, mood: Mood) -> None:
        """Listen, or stop; what is connected already is broken by a refusal."""
        self._mood, self._max_at_once = mood, self._at_once
        if mood is not Mood.REFUSING:
            if self._server is None:
                listening = self._socket(self.port)
                self._server = await asyncio.start_server(self._serve, sock=listening)
        elif self._server is not None:
            self._server.close()
            self._server = None
            for writer in self._open:
                writer.transport.abort()

    @staticmethod
    def _socket(port: int) -> socket.socket:
        sock = socket.socket()
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind((LOOPBACK, port))
        return sock

    async def _serve(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        self._open.add(writer)
        try:
            while True:
                head = await reader.readuntil(b"\r\n\r\n")
                if head.split(b" ", 2)[1] == HEALTH.encode():
                    self._probes += 1
                    await self._answer(reader, writer)
                else:
                    await self._call(reader, writer)
        except asyncio.IncompleteReadError, ConnectionError:
            return  # It was asked no more.
        finally:
            self._open.discard(writer)
            writer.close()
            with contextlib.suppress(ConnectionError):
                await writer.wait_closed()

    async def _call(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        self._calls += 1
        self._at_once += 1
        self._max_at_once = max(self._max_at_once, self._at_once)
        try:
            await self._answer(reader, writer)
        finally:
            self._at_once -= 1

    async def _answer(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        mood = self._mood
        if mood is Mood.HANGING:
            await reader.readexactly(1)  # The client sends nothing more, and gives up.
        if mood is Mood.SLOW:
            await asyncio.sleep(SLOW_S)
        status = 500 if mood is Mood.FAILING else 200
        writer.write(f"HTTP/1.1 {status} x\r\nContent-Length: 2\r\n\r\nok".encode())
        await writer.drain()


async def _main(count: int) -> None:
    served = [_Served() for _ in range(count)]
    for one in served:
        await one.become(Mood.FINE)
    _say(msgspec.json.encode([one.port for one in served]))
    while line := await asyncio.to_thread(sys.stdin.readline):
        order = msgspec.json.decode(line, type=_Order)
        if order.mood is not None:
            await served[order.number].become(order.mood)
        _say(msgspec.json.encode(served[order.number].counted))


def _say(line: bytes) -> None:
    sys.stdout.buffer.write(line + b"\n")
    sys.stdout.buffer.flush()


if __name__ == "__main__":
    asyncio.run(_main(int(sys.argv[1])))
