"""A client that routes by the registry: pick, call, report; in an open loop.

Each call counts from the moment at which it should have begun until the instance has
answered: what the pick took is in it, and what it waited for because too many were
under way. The report comes after that, as no client waits for it. Fixed requests, as
`bench.load` sends them, cannot do it: the address to call is in the answer to the pick.

Timers of uvloop have whole milliseconds, so a call may begin one late, and counts it.
"""

import asyncio
import time
from array import array
from collections import Counter, deque
from collections.abc import Sequence

import msgspec
import orjson

from bench.load.answers import HEAD_END, finished
from bench.load.histogram import percentiles
from bench.load.open import Schedule
from bench.load.spec import Result
from bench.load.stream import request
from bench.load.tally import Tally

STEP_S = 0.001
# For one exchange; longer is an error.
CALL_S = 30.0
# For what is under way at the end: a queue of the weak instance is part of it.
DRAIN_S = 20.0
# What comes beyond waits, and counts its wait.
MAX_UNDER_WAY = 1_000
CALL = request("GET", "/")

Address = tuple[str, int]


class Called(msgspec.Struct, frozen=True):
    """What became of all calls."""

    result: Result
    # How many calls each port got.
    by_instance: dict[int, int]
    # How many calls failed, by what was refused or lost.
    failed: dict[str, int]


class _Wire(asyncio.Protocol):
    """One connection, one exchange at a time."""

    def __init__(self) -> None:
        self._transport: asyncio.Transport | None = None
        self._answer: asyncio.Future[tuple[bool, bytes]] | None = None
        self._data = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport  # type: ignore[assignment]  # uvloop's own class

    def data_received(self, data: bytes) -> None:
        self._data += data
        is_success = finished(self._data)
        waiting = self._answer
        if is_success is not None and waiting is not None and not waiting.done():
            waiting.set_result((is_success, self._data.partition(HEAD_END)[2]))

    def connection_lost(self, exc: Exception | None) -> None:
        waiting = self._answer
        if waiting is not None and not waiting.done():
            waiting.set_exception(ConnectionError(f"the connection ended: {exc}"))

    async def ask(self, data: bytes) -> tuple[bool, bytes]:
        """Send a request; return whether it succeeded, and the body."""
        assert self._transport is not None
        self._data = b""
        self._answer = asyncio.get_running_loop().create_future()
        self._transport.write(data)
        return await self._answer

    def close(self) -> None:
        """End it."""
        assert self._transport is not None
        self._transport.close()


class _Wires:
    """Connections by address, kept for the next exchange. At most as many as calls."""

    def __init__(self) -> None:
        self._idle: dict[Address, list[_Wire]] = {}

    async def ask(self, address: Address, data: bytes) -> tuple[bool, bytes]:
        """Exchange over an idle connection, or a new one."""
        idle = self._idle.setdefault(address, [])
        async with asyncio.timeout(CALL_S):
            wire = idle.pop() if idle else await self._open(address)
            try:
                answer = await wire.ask(data)
            except BaseException:
                wire.close()
                raise
        idle.append(wire)
        return answer

    async def _open(self, address: Address) -> _Wire:
        loop = asyncio.get_running_loop()
        return (await loop.create_connection(_Wire, *address))[1]

    def close(self) -> None:
        """End all of them."""
        for idle in self._idle.values():
            for wire in idle:
                wire.close()


class Caller:
    """Calls at a rate for some time, then waits for what is under way."""

    def __init__(
        self,
        registry: Address,
        pick: bytes,
        *,
        rate_per_s: float,
        seconds: float,
        are_made: bool = True,
    ) -> None:
        """``pick``: the request for a pick with a lease. Inside a running loop.

        ``are_made``: whether instances are called; otherwise nothing listens there, and
        each pick is reported as a success at once.
        """
        self._registry = registry
        self._pick = pick
        self._rate_per_s = rate_per_s
        self._seconds = seconds
        self._are_made = are_made
        self._wires = _Wires()
        self._tasks: set[asyncio.Task[None]] = set()
        self._took_s = array("d")
        self._by_instance: Counter[int] = Counter()
        self._failed: Counter[str] = Counter()
        self._reports_failed = 0

    async def run(self) -> Called:
        """Send all calls. What has no answer at the end is an error, as long as that.

        Raises:
            RuntimeError: A report was refused.
        """
        clock = time.perf_counter
        began_s = clock()
        schedule = Schedule(began_s, rate_per_s=self._rate_per_s, seconds=self._seconds)
        tally = Tally(began_s, self._seconds)
        waiting: deque[float] = deque()
        while schedule.next_s is not None or waiting:
            waiting.extend(schedule.due(clock()))
            while waiting and len(self._tasks) < MAX_UNDER_WAY:
                self._begin(waiting.popleft(), tally)
            await asyncio.sleep(STEP_S)
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=DRAIN_S)
        left = list(self._tasks)
        for task in left:
            task.cancel()
        await asyncio.gather(*left, return_exceptions=True)
        self._wires.close()
        if self._reports_failed:
            raise RuntimeError(f"{self._reports_failed} reports failed")
        return Called(
            Result(
                requests=tally.requests,
                errors=tally.errors,
                seconds=self._seconds,
                latency_us=percentiles(self._took_s),
                rate_by_second=tally.rate_by_second(self._seconds),
                generator="ours",
            ),
            dict(self._by_instance),
            dict(self._failed),
        )

    def _begin(self, intended_s: float, tally: Tally) -> None:
        task = asyncio.ensure_future(self._call(intended_s, tally))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _call(self, intended_s: float, tally: Tally) -> None:
        is_success, pick, stage = False, "", "pick"
        called_s = intended_s
        try:
            is_picked, body = await self._wires.ask(self._registry, self._pick)
            if is_picked:
                document = orjson.loads(body)
                stage = "call"
                instance, pick = document["instance"], document["pick"]
                self._by_instance[instance["port"]] += 1
                address = (instance["host"], instance["port"])
                is_success, called_s = True, time.perf_counter()
                if self._are_made:
                    is_success, _ = await self._wires.ask(address, CALL)
        except OSError, TimeoutError:
            is_success = False
        finally:
            now_s = time.perf_counter()
            self._failed[stage] += not is_success
            self._took_s.append(now_s - intended_s)
            tally.count(is_success=is_success, now_s=now_s)
        if pick:
            await self._report(pick, now_s - called_s, is_success=is_success)

    async def _report(self, pick: str, took_s: float, *, is_success: bool) -> None:
        """Tell how the call went; ``took_s`` is the instance's time alone."""
        outcome = "success" if is_success else "error"
        told = {"pick": pick, "outcome": outcome, "latency_ms": took_s * 1000}
        data = request("POST", "/report", orjson.dumps(told))
        try:
            is_taken, _ = await self._wires.ask(self._registry, data)
        except OSError, TimeoutError:
            is_taken = False
        self._reports_failed += not is_taken


def share_of(calls: Sequence[dict[int, int]], port: int) -> list[float]:
    """Return how many per cent of the calls of each turn one instance got."""
    return [100.0 * one.get(port, 0) / sum(one.values()) for one in calls]
