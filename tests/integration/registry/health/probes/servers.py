"""Small servers on loopback that misbehave, and a prober for them."""

import asyncio
import socket
import struct
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from bench.launchers.ports import ReservedPorts
from registry.health.networks import NetworkRules
from registry.health.probes.prober import TableProber, tls_context
from registry.ports import ProbeTarget

Reader = asyncio.StreamReader
Writer = asyncio.StreamWriter
Handler = Callable[[Reader, Writer], Awaitable[None]]

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
TURNS_FROM_ACCEPT_TO_HANDLER = 3


def target(port: int, kind: str = "http", **changes: object) -> ProbeTarget:
    """Return a target on loopback; names of fields change it."""
    wanted: dict[str, object] = {
        "kind": kind,
        "host": "127.0.0.1",
        "port": port,
        "path": "/health" if kind == "http" else "",
        "timeout_s": 5.0,
    }
    return ProbeTarget(**{**wanted, **changes})  # type: ignore[arg-type]


@asynccontextmanager
async def prober(
    *,
    deny: Sequence[str] = (),
    nameservers: Sequence[str] = (),
    ca_file: Path | str = "",
    max_kept: int = 100,
    keep_body_from: Sequence[str] = (),
    has_trials: bool = False,
) -> AsyncIterator[TableProber]:
    """Run one. Without trials, a scripted server gets only the checks' requests."""
    made = TableProber(
        NetworkRules(allow=(), deny=deny),
        tls=tls_context(verify=True, ca_file=str(ca_file)),
        nameservers=nameservers,
        max_kept=max_kept,
        keep_body_from=keep_body_from,
    )
    if not has_trials:
        pass_all_trials(made)
    try:
        yield made
    finally:
        await made.close()


def pass_all_trials(made: TableProber) -> None:
    made.trials.begin = lambda _peer, first, _ask: made.kept.give_back(first)


class Serving:
    """A running server, with what it received."""

    # If it is closed, new connections are refused; open ones stay.
    listener: asyncio.Server

    def __init__(self) -> None:
        self.port = 0
        self.connections = 0
        self.requests: list[bytes] = []


@asynccontextmanager
async def serving(handler: Handler, **options: object) -> AsyncIterator[Serving]:
    """Run a server on loopback that calls the handler for each connection."""
    running = Serving()
    tasks: set[asyncio.Task[None]] = set()

    async def connected(reader: Reader, writer: Writer) -> None:
        task = asyncio.current_task()
        assert task is not None
        tasks.add(task)
        running.connections += 1
        with suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            await handler(reader, writer)
        tasks.discard(task)
        writer.close()

    ports = ReservedPorts()
    server = await asyncio.start_server(
        connected,
        "127.0.0.1",
        ports.take(),
        **options,  # type: ignore[arg-type]
    )
    running.listener = server
    running.port = server.sockets[0].getsockname()[1]
    try:
        yield running
    finally:
        # asyncio leaks a socket that it has just accepted if the listener closes.
        for listening in server.sockets:
            asyncio.get_running_loop().remove_reader(listening.fileno())
        for _ in range(TURNS_FROM_ACCEPT_TO_HANDLER):
            await asyncio.sleep(0)
        server.close()
        ports.close()
        for task in list(tasks):
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


@asynccontextmanager
async def answering(
    *answers: bytes, then_close: bool = False
) -> AsyncIterator[Serving]:
    """Serve the answers in turn on kept connections, and repeat the last one."""
    left = list(answers)
    places: list[Serving] = []

    async def handle(reader: Reader, writer: Writer) -> None:
        while True:
            request = await reader.readuntil(b"\r\n\r\n")
            places[0].requests.append(request)
            writer.write(left.pop(0) if len(left) > 1 else left[0])
            await writer.drain()
            if then_close:
                return

    async with serving(handle) as running:
        places.append(running)
        yield running


def reset(writer: Writer) -> None:
    """Break the connection as a crashed peer's machine does."""
    connection = writer.get_extra_info("socket")
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    writer.transport.abort()
