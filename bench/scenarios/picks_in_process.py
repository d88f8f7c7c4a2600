"""What picks cost from the bytes received to the bytes sent, beside a read.

Without a socket, by the CPU time of this thread, in turns, as `fast_path` does
for reads. Plain picks and reads are answered within the call; what is leased or
reported goes through aiohttp, and takes turns of the loop.
"""

import asyncio
import gc
import time

import orjson
import uvloop
from aiohttp import web
from structlog.testing import capture_logs

from bench.load.stream import request
from bench.runs.results import Figure, figure, ratio
from bench.scenarios.fast_path import CountingTransport, at_once_us
from registry.http.connections.connection import ConnectionSettings
from registry.http.fast.protocol import FastProtocol
from tests.support.api.surface import Api, context_of
from tests.support.api.use_cases import UseCases
from tests.support.fakes.clock import LoopClock

SERVICE = "web"
INSTANCES = 5
TURNS, QUICK_TURNS = 7, 1
AT_ONCE, IN_TURNS = 4_000, 400
DEADLINE_S = 30.0
# Of a pick over a read: what half the rate is at the same CPU.
FLOOR = 2.0

READ = request("GET", f"/services/{SERVICE}")
PICK = request("GET", f"/route/{SERVICE}")
LEASED = request("GET", f"/route/{SERVICE}?lease=1")
REPORT = {"outcome": "success", "latency_ms": 12}
MANY = 100


def measure(*, is_quick: bool) -> list[Figure]:
    """Return what a plain pick costs beside a read, and what the others cost."""
    with capture_logs():  # a line for each registration
        return uvloop.run(_measure(QUICK_TURNS if is_quick else TURNS))


class _Connection:
    """One connection of a replica, over a transport that only counts."""

    def __init__(self, protocol: asyncio.Protocol) -> None:
        self._protocol = protocol
        self._transport = CountingTransport()
        protocol.connection_made(self._transport)

    async def start(self, *sent: bytes) -> None:
        """Have each answered once, so that what it asks for is known."""
        await asyncio.sleep(0)
        async with asyncio.timeout(DEADLINE_S):
            for data in sent:
                await self._answered(data)
                status = bytes(self._transport.last).split(b" ", 2)[1]
                assert status.startswith(b"2"), bytes(self._transport.last)

    async def at_once_us(self, data: bytes) -> float:
        """Return the CPU time of each request that is answered within the call."""
        chunks = [bytes(bytearray(data)) for _ in range(AT_ONCE)]
        return await at_once_us(self._protocol, self._transport, chunks)

    async def in_turns_us(self, data: bytes, count: int = IN_TURNS) -> float:
        """Return the CPU time of each request whose answer takes turns of the loop."""
        began_s = time.thread_time()
        async with asyncio.timeout(DEADLINE_S):
            for _ in range(count):
                await self._answered(data)
        return (time.thread_time() - began_s) / count * 1e6

    async def pairs_us(self, pick: bytes, count: int = IN_TURNS) -> float:
        """Return the CPU time of a pick and its report, by its id."""
        used_s = 0.0
        async with asyncio.timeout(DEADLINE_S):
            for _ in range(count):
                began_s = time.thread_time()
                await self._answered(pick)
                used_s += time.thread_time() - began_s
                body = bytes(self._transport.last).partition(b"\r\n\r\n")[2]
                told = REPORT | {"pick": orjson.loads(body)["pick"]}
                report = request("POST", "/report", orjson.dumps(told))
                began_s = time.thread_time()
                await self._answered(report)
                used_s += time.thread_time() - began_s
        return used_s / count * 1e6

    async def _answered(self, data: bytes) -> None:
        before = self._transport.writes
        self._protocol.data_received(data)
        while self._transport.writes == before:
            await asyncio.sleep(0)
        # aiohttp needs two turns more before it waits for the next request.
        await asyncio.sleep(0)
        await asyncio.sleep(0)


async def _measure(turns: int) -> list[Figure]:
    connection, report, many = await _opened()
    read_us, pick_us, leased_us = [], [], []
    report_us, many_us, pair_us = [], [], []
    gc.collect()
    gc.freeze()
    try:
        for _ in range(turns):
            await asyncio.sleep(0)
            read_us.append(await connection.at_once_us(READ))
            pick_us.append(await connection.at_once_us(PICK))
            leased_us.append(await connection.in_turns_us(LEASED))
            pair_us.append(await connection.pairs_us(LEASED))
            report_us.append(await connection.in_turns_us(report))
            many_us.append(await connection.in_turns_us(many, IN_TURNS // 10) / MANY)
    finally:
        gc.unfreeze()
    told = {
        "plain pick of the fast path": pick_us,
        "pick with lease=1": leased_us,
        "pick with lease=1 and its report": pair_us,
        "report of a healthy call": report_us,
        f"each of {MANY} reports in one request": many_us,
    }
    return [
        ratio(
            "in process: plain pick / discovery read",
            pick_us,
            read_us,
            floor=FLOOR,
            better="lower",
        ),
        *(
            figure(f"in process: {name}", values, "us", better="lower")
            for name, values in told.items()
        ),
    ]


async def _opened() -> tuple[_Connection, bytes, bytes]:
    """Return a connection, and two bodies of reports as requests: of one, of many."""
    cases = UseCases(clock=LoopClock(), gathers=True)
    for number in range(INSTANCES):
        await cases.register(SERVICE, 8080 + number)
    api = Api(context_of(cases))
    runner = web.AppRunner(api.app, access_log=None)
    await runner.setup()
    assert runner.server is not None
    settings = ConnectionSettings(
        node_id="a",
        observer=cases.metrics,
        keep_alive_s=75.0,
        on_closed=lambda _: None,
        now_s=cases.clock.now_s,
        has_leader=cases.registrar.has_leader,
    )
    connection = _Connection(
        FastProtocol(
            runner.server,
            loop=asyncio.get_running_loop(),
            settings=settings,
            fast_path=api.fast_path,
        )
    )
    await connection.start(READ, PICK, LEASED)
    view = cases.machine.catalog.service(SERVICE)
    assert view is not None
    one = view.instances[0].registration
    body = orjson.dumps(
        REPORT | {"service": SERVICE, "instance": f"{one.host}:{one.port}"}
    )
    report = request("POST", "/report", body)
    lines = request("POST", "/report", b"\n".join([body] * MANY))
    many = lines.replace(b"application/json", b"application/x-ndjson", 1)
    await connection.start(report, many)
    return connection, report, many
